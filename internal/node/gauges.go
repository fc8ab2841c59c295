package node

import (
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// Gauges holds a node's current values for a monitoring system.
type Gauges struct {
	Committed uint64 // the local commit index
	// SinceLeaderContact is the time since this node last heard from the leader. It is 0 on the leader.
	SinceLeaderContact time.Duration
	// LogLimit is the size at which the log is compacted, in bytes.
	LogLimit int64
	// Waiting is the number of local writes that await their outcome. Queued is the number of writes that
	// this node, as a leader, has yet to propose.
	Waiting, Queued int
	LeaderChanges   uint64 // number of leader changes that this node has observed
	Connections     transport.ConnStats
	Certificate     time.Time // when the TLS certificate expires; zero without one
	LostEntries     uint64    // cache entries discarded after the cluster lost data; see [Loss]
	// Abandoned and Recovered count the times that this node has left its cluster with a loss of writes, and that it
	// has recovered its cluster without the missing voters.
	Abandoned, Recovered uint64
}

// Gauges returns the current values of the node's gauges.
func (n *Node) Gauges() Gauges {
	g := Gauges{
		LogLimit:      n.metadata.Budget().LogLimit,
		LeaderChanges: n.leaderChanges.total(),
		Connections:   n.port.ConnStats(),
		Certificate:   n.port.CertificateExpiry(),
		LostEntries:   n.Loss().Total,
		Abandoned:     n.losses.abandoned.Load(),
		Recovered:     n.losses.recovered.Load(),
	}
	if r := n.metadata.Replica(); r != nil {
		g.Committed = r.Progress().Committed
		if !r.IsLeader() {
			g.SinceLeaderContact = r.SinceContact()
		}
	}
	for _, group := range n.Groups() {
		if r := group.Replica(); r != nil {
			g.Queued += r.Queued()
		}
	}
	g.Waiting = n.metadata.Writes.Waiting()
	for _, p := range n.partitions.All() {
		g.Waiting += p.Writes.Waiting()
	}
	return g
}

// leaderCounter counts the leader changes in the metadata group.
type leaderCounter struct {
	mu    sync.Mutex            // guards the fields below
	last  transport.Incarnation // the most recently observed leader
	count uint64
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

// DiskError returns the error of a recently failed write to the on-disk log, or nil.
func (n *Node) DiskError() error { return n.cfg.Metrics.Disk.Err() }

// HandshakeFailures returns the reasons for failed handshakes with other nodes, by address.
func (n *Node) HandshakeFailures() map[string]string { return n.port.HandshakeFailures() }
