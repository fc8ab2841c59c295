package membership

import (
	"slices"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/membership/clocksync"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/membership/lifecycle"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// core is the state that all parts of a [Member] share. Like the Member, it lasts for one incarnation, that
// is, until the node rejoins under a new identity.
type core struct {
	// Health tracks the health of all members.
	Health *health.Tracker

	cfg      Config
	metadata *group.Replica // this node's replica of the Raft group that spans all members
	seeds    *seedPolicy
	peers    *peers
	clock    *clocksync.Syncer
	machine  *machine
	// bootstrapProtocol is the highest protocol version that all initial members support. It is 0 unless this
	// node bootstrapped the cluster.
	bootstrapProtocol atomic.Uint32

	// mustCheckRole is set if [Member.CheckRole] must query the leader even though this node is a voter,
	// because the node just joined or the last check failed.
	mustCheckRole atomic.Bool
}

// status returns the status of this incarnation's state machine.
func (c *core) status() *lifecycle.Status { return c.machine.status.Load() }

// Pool returns this incarnation's connection pool.
func (c *core) Pool() *rpc.Pool { return c.cfg.Pool }

// Metadata returns this node's replica of the metadata group.
func (c *core) Metadata() *group.Replica { return c.metadata }

// IsMember reports whether a server is in the configuration.
func (c *core) IsMember(id raft.ServerID) bool {
	return slices.ContainsFunc(c.metadata.Servers(), func(s raft.Server) bool { return s.ID == id })
}

// server returns the server with the given ID from the configuration, or the zero value if there is none.
func (c *core) server(id string) raft.Server {
	servers := c.metadata.Servers()
	if i := slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.ID) == id }); i >= 0 {
		return servers[i]
	}
	return raft.Server{}
}

// countVotersExcept returns the number of voters other than except, which may be empty.
func (c *core) countVotersExcept(except raft.ServerID) (n int) {
	for _, s := range c.metadata.Servers() {
		if s.Suffrage == raft.Voter && s.ID != except {
			n++
		}
	}
	return n
}

func (c *core) isVoter(id raft.ServerID) bool {
	return c.countVotersExcept(id) < c.countVotersExcept("")
}

func (c *core) hasNonVoters() bool {
	return slices.ContainsFunc(c.metadata.Servers(), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
}

// HasEntries reports whether this node can serve cache entries: it holds its cluster's state and knows the
// cluster time. The time is learned only from a log entry that was appended after this incarnation started,
// so a node that knows it has also applied all earlier log entries.
func (c *core) HasEntries() bool { return c.metadata.HasState() && c.metadata.Clock().Known() }

// addresses returns the addresses of the servers in r's configuration that satisfy match.
func addresses(r *group.Replica, match func(raft.Server) bool) []string {
	var addrs []string
	for _, s := range r.Servers() {
		if addr, _, err := transport.SplitAddress(s.Address); err == nil && match(s) {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}
