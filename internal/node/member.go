package node

import (
	"cmp"
	"context"
	"net"
	"sync"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/confirm"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// currentMember holds the member of the node's current incarnation, and passes on the calls of the layers that outlive
// incarnations. It holds nil between incarnations, and after Close.
type currentMember struct {
	atomic.Pointer[membership.Member]
}

// clusterOf returns the cluster ID of m, or 0 if m is nil or has not joined a cluster.
func clusterOf(m *membership.Member) uint64 {
	if m == nil {
		return 0
	}
	return uint64(m.Metadata().Cluster())
}

// A clusterCounter counts the changes of a node's cluster. It must observe each cluster before the node leaves it.
type clusterCounter struct {
	mu      sync.Mutex
	last    uint64
	changes uint64
}

// observe records the ID of the current cluster, which is 0 between two, and returns the number of changes.
func (c *clusterCounter) observe(id uint64) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if id != 0 && c.last != 0 && id != c.last {
		c.changes++
	}
	c.last = cmp.Or(id, c.last)
	return c.changes
}

// incarnation returns the node's current incarnation (see [group.Identity]), or 0 if there is none.
func (c *currentMember) incarnation() transport.Incarnation {
	if m := c.Load(); m != nil {
		return m.Metadata().Incarnation
	}
	return 0
}

// local returns the parts of the current incarnation that confirmations need, or false if there is none.
func (c *currentMember) local() (confirm.Local, bool) {
	m := c.Load()
	if m == nil {
		return confirm.Local{}, false
	}
	return localOf(m), true
}

func localOf(m *membership.Member) confirm.Local {
	return confirm.Local{Replica: m.Metadata(), Pool: m.Pool(), Health: m.Health}
}

// serve handles a connection from another node. Each connection is bound to one incarnation of this node,
// and is closed if that is no longer the current one.
func (c *currentMember) serve(info transport.ConnInfo, conn net.Conn) {
	m := c.Load()
	switch {
	case m == nil || m.Metadata().Incarnation != info.Self:
		return // the peer sees the connection close
	case info.Purpose == transport.PurposeTransfer:
		m.ObserveAddressCheck(info.Peer)
		m.Pool().ServeTransfer(conn, info.Peer)
	default:
		m.Pool().Serve(conn, info.Peer)
	}
}

// admit reports whether to accept a Raft message from outside this node's cluster; see
// [group.Config.Admit].
func (c *currentMember) admit(id transport.ClusterID, sender transport.Incarnation) bool {
	m := c.Load()
	return m != nil && m.Admit(id, sender)
}

// isMember reports whether a node is in this node's configuration.
func (c *currentMember) isMember(id transport.NodeID) bool {
	m := c.Load()
	return m != nil && m.IsMember(id)
}

// isKnownServer reports whether server belongs to the cluster; see [group.Config.IsMember].
func (c *currentMember) isKnownServer(ctx context.Context, server transport.NodeID, mayQuery bool) bool {
	m := c.Load()
	return m != nil && m.IsKnownServer(ctx, server, mayQuery)
}

// disconnected reports a broken connection; see [rpc.Config.OnDisconnect].
func (c *currentMember) disconnected() {
	if m := c.Load(); m != nil {
		m.Disconnected()
	}
}

// observeDuplicateAddress reports another process with this node's address; see [rpc.Config.OnDuplicateAddress].
func (c *currentMember) observeDuplicateAddress() {
	if m := c.Load(); m != nil {
		m.ObserveDuplicateAddress()
	}
}

// observeContact reports a process that cannot send a request; see [rpc.Config.OnContact].
func (c *currentMember) observeContact(from rpc.Sender) {
	if m := c.Load(); m != nil {
		m.ObserveContact(from)
	}
}
