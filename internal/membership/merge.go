package membership

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// Two clusters of one service can only begin while the network is divided. When they meet, the
// younger one gives way: its nodes drop their entries, and join the older one. The ID of a cluster
// begins with the time of its founding, so all nodes agree which one is older.
//
// The schedule that requires this: two of three nodes close. The third one goes on alone, and is
// cut off. The first two start again, and found another cluster. The network heals.
//
// If a user had one of the clusters go on without the other one, see [Member.CheckRecovery], they
// stay apart, because a person has decided so.

// merge is this node's knowledge of an older cluster of the same service.
type merge struct {
	older atomic.Pointer[string] // the address of a member; nil: no older cluster is known
}

// found records that a node belongs to another cluster.
func (m *merge) found(cluster, own transport.ClusterID, name string) {
	if cluster < own {
		m.older.Store(&name)
	}
}

// giveWay returns an error if an older cluster of the same service takes writes.
func (f *following) giveWay(ctx context.Context) error {
	member := f.peers.merge.older.Swap(nil)
	if member == nil {
		return nil
	}
	r, err := call(ctx, f.peers, *member, methodStatus, StatusRequest{})
	leader, _, malformed := transport.SplitAddress(raft.ServerAddress(r.Leader))
	if err != nil || malformed != nil || r.Cluster == 0 || r.Cluster >= f.home.Cluster() {
		return nil
	}
	// A read index proves that the older cluster has a majority.
	proof, err := callGranted(ctx, f.peers, leader, methodReadIndex, ReadIndexRequest{})
	if err != nil || proof.Cluster >= f.home.Cluster() {
		return nil
	}
	// else the next incarnation might not find the older cluster, and found another one
	f.cfg.Process.callers.add(*member)
	return &lossError{fmt.Sprintf("the cluster %v of the same service is older than this node's cluster %v, which ends",
		proof.Cluster, f.home.Cluster())}
}

// callers are the nodes that have called this one while it belonged to no cluster, and those of an
// older cluster.
//
// The schedule that requires them: the only listed node restarts. The others have a cluster, and
// the node knows none of them.
type callers struct {
	mu    sync.Mutex // guards names
	names map[string]time.Time
}

const (
	// callerFor is how long a caller counts.
	callerFor = 2 * maxCall
	// maxCallers bounds the callers that a node asks back.
	maxCallers = 16
)

func (c *callers) add(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.names[name]; !known && len(c.names) >= maxCallers {
		return
	}
	if c.names == nil {
		c.names = make(map[string]time.Time)
	}
	c.names[name] = time.Now()
}

// recent returns the callers of the last seconds.
func (c *callers) recent() (names []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, at := range c.names {
		if time.Since(at) > callerFor {
			delete(c.names, name)
		} else {
			names = append(names, name)
		}
	}
	return names
}
