package node

import (
	"sync"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// leaderCounter counts the leader changes in the metadata group.
type leaderCounter struct {
	mu    sync.Mutex            // guards the fields below
	last  transport.Incarnation // the most recently observed leader
	count uint64
}

func (l *leaderCounter) observe(leader transport.Incarnation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if leader != l.last {
		l.last = leader
		l.count++
	}
}

func (l *leaderCounter) total() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.count
}

// onConnectivityChange is called when the leader may have changed, a connection has broken, or the quorum
// is lost. It counts leader changes, and fails waiting calls if the quorum is lost.
func (n *Node) onConnectivityChange() {
	n.partitions.Wake()
	m := n.member.Load()
	if m == nil {
		return
	}
	if l, ok := m.Metadata().Leader(); ok {
		n.leaderChanges.observe(l.Incarnation)
	} else if n.quorumLost() {
		n.metadata.Writes.Interrupt()
		n.partitions.Interrupt()
	}
}

// quorumLost reports whether the cluster has lost its quorum, so that calls should fail immediately instead
// of waiting for a leader. It returns false until this node has seen its first leader: when a whole cluster
// restarts from disk, the missing nodes may be about to start.
func (n *Node) quorumLost() bool {
	m := n.member.Load()
	return m != nil && m.LostQuorum() != nil && n.leaderChanges.total() > 0
}
