package node

import (
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// Gauges are figures of one moment, for a monitoring system.
type Gauges struct {
	Committed uint64 // the last log entry that this node knows to be committed
	// Silent is how long this node has not heard from the leader. It is 0 on the leader itself.
	Silent time.Duration
	// LogLimit is the size at which the log is trimmed, in bytes.
	LogLimit int64
	// Waiting is the number of writes on this node that wait for their outcome, and Queued the
	// number of those that wait for this leader.
	Waiting, Queued int
	LeaderChanges   uint64 // that this node has seen
	Connections     transport.Connections
	Certificate     time.Time // when it expires; zero: there is none
	LostEntries     uint64    // see Loss
}

// Gauges returns the figures of this moment.
func (n *Node) Gauges() Gauges {
	g := Gauges{
		LogLimit:      n.home.Budget().LogLimit,
		LeaderChanges: n.leaders.seen(),
		Connections:   n.port.Connections(),
		Certificate:   n.port.CertificateExpiry(),
		LostEntries:   n.Loss().Total,
	}
	if r := n.home.Replica(); r != nil {
		g.Committed = r.Progress().Committed
		if !r.IsLeader() {
			g.Silent = r.SinceContact()
		}
	}
	for _, group := range n.Groups() {
		if r := group.Replica(); r != nil {
			g.Queued += r.Queued()
		}
	}
	g.Waiting = n.home.Writes.Waiting()
	for _, p := range n.parts.All() {
		g.Waiting += p.Writes.Waiting()
	}
	return g
}

// leaders counts the leaders of the home group.
type leaders struct {
	mu    sync.Mutex // guards the fields below
	last  transport.Incarnation
	count uint64
}

// leaderMayHaveChanged is [membership.Config.Changed].
func (n *Node) leaderMayHaveChanged() {
	n.parts.Wake()
	m := n.member.Load()
	if m == nil {
		return
	}
	if l, ok := m.Home().Leader(); ok {
		n.leaders.see(l.Incarnation)
	} else if n.quorumLost() {
		n.home.Writes.Interrupt()
		n.parts.Interrupt()
	}
}

// quorumLost reports whether calls fail fast. Before its first leader, a node waits: the other
// nodes of a cluster that restarts from disk may be about to start.
func (n *Node) quorumLost() bool {
	m := n.member.Load()
	return m != nil && m.LostQuorum() != nil && n.leaders.seen() > 0
}

func (l *leaders) see(leader transport.Incarnation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if leader != l.last {
		l.last = leader
		l.count++
	}
}

func (l *leaders) seen() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.count
}

// DiskError returns why this node could not write to its log on disk lately, nil if it could.
func (n *Node) DiskError() error { return n.cfg.Measure.Disk.Err() }

// Obstacles says, by address, why this node cannot talk to processes that run.
func (n *Node) Obstacles() map[string]string { return n.port.Obstacles() }
