package node

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/membership/lifecycle"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// A Monitor describes the state of a node, for statistics, metrics and problems.
type Monitor struct {
	node   *Node
	losses lossRecord
}

// Stats describes the current state of a node.
type Stats struct {
	group.RaftStatus
	group.Usage
	// LostQuorum lists the missing voters if no leader can be elected without them, and is nil otherwise.
	LostQuorum *membership.LostQuorum
	// TLSRejections counts the connections that either side rejected in the TLS handshake.
	TLSRejections uint64
}

// IsVoter reports whether the node is a voter.
func (s Stats) IsVoter() bool { return s.Member && s.Suffrage == raft.Voter }

// IsLeader reports whether the node is the leader.
func (s Stats) IsLeader() bool { return s.State == raft.Leader }

// IsCandidate reports whether the node is a candidate.
func (s Stats) IsCandidate() bool { return s.State == raft.Candidate }

// Stats returns the node's current statistics. It retries if the role or the incarnation changes while it
// collects them.
func (m *Monitor) Stats() Stats {
	for {
		before := m.node.metadata.RaftStatus()
		usage := m.node.metadata.Usage()
		if m.node.metadata.RaftStatus() == before {
			s := Stats{RaftStatus: before, Usage: usage}
			if m.node.partitions.All() != nil {
				m.addPartitions(&s)
			}
			s.TLSRejections, _ = m.node.port.TLSRejections()
			if member := m.node.member.Load(); member != nil {
				s.LostQuorum = member.LostQuorum()
			}
			return s
		}
	}
}

// addPartitions adds the statistics of the local partition replicas to s.
func (m *Monitor) addPartitions(s *Stats) {
	s.Budget = m.node.metadata.Budget().Total // the partitions can use all memory that the replicated maps do not
	var reserve int64                         // shared by all partitions
	for _, p := range m.node.partitions.All() {
		usage := p.Usage()
		reserve = max(reserve, usage.Reserve)
		s.Entries += usage.Entries
		s.Accounted += usage.Accounted
		s.Log += usage.Log
		s.Decoded += usage.Decoded
		s.Evictions += usage.Evictions
		s.Expirations += usage.Expirations
	}
	s.Reserve += reserve
	s.Extend(s.Reserve)
}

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
func (m *Monitor) Gauges() Gauges {
	g := Gauges{
		LogLimit:      m.node.metadata.Budget().LogLimit,
		LeaderChanges: m.node.leaderChanges.total(),
		Connections:   m.node.port.ConnStats(),
		Certificate:   m.node.port.CertificateExpiry(),
		LostEntries:   m.Loss().Total,
		Abandoned:     m.losses.abandoned.Load(),
		Recovered:     m.losses.recovered.Load(),
	}
	if r := m.node.metadata.Replica(); r != nil {
		g.Committed = r.Progress().Committed
		if !r.IsLeader() {
			g.SinceLeaderContact = r.SinceContact()
		}
	}
	for _, local := range m.node.groups().local() {
		if r := local.Replica(); r != nil {
			g.Queued += r.Proposer.Queued()
		}
	}
	g.Waiting = m.node.metadata.Writes.Waiting()
	for _, p := range m.node.partitions.All() {
		g.Waiting += p.Writes.Waiting()
	}
	return g
}

// PinnedExcess returns the number of bytes by which the pinned (non-evictable) cache entries exceed the
// memory available to them: this node's budget minus the memory reserved for Raft logs. It is 0 unless that
// memory has shrunk since the entries were written.
func (m *Monitor) PinnedExcess() int64 {
	groups := m.Groups()
	excess := m.node.metadata.Budget().Log - m.node.metadata.Budget().Total
	if len(groups) > 1 {
		excess += groups[1].Budget().Log // all partitions share one log budget
	}
	for _, g := range groups {
		excess += g.State.Account().Pinned
	}
	return max(excess, 0)
}

// Groups returns the groups of which this node holds a replica, starting with the metadata group.
func (m *Monitor) Groups() []*group.Group { return m.node.groups().local() }

// Members returns the latest health reports of the cluster's members; see [health.Tracker.Table].
func (m *Monitor) Members() *health.Table {
	if member := m.node.member.Load(); member != nil {
		return member.Health.Table()
	}
	return new(health.Table)
}

// MembershipState returns the name of this node's membership state, or "" if it is active.
func (m *Monitor) MembershipState() string {
	if member := m.node.member.Load(); member != nil {
		return member.State()
	}
	return lifecycle.Stopped.String()
}

// Conflicts returns the inconsistencies that this node has detected between itself and other nodes.
func (m *Monitor) Conflicts() []membership.Conflict {
	if member := m.node.member.Load(); member != nil {
		return member.Conflicts()
	}
	return nil
}

// DiskError returns the error of a recently failed write to the on-disk log, or nil.
func (m *Monitor) DiskError() error { return m.node.cfg.Metrics.Disk.Err() }

// HandshakeFailures returns the reasons for failed handshakes with other nodes, by address.
func (m *Monitor) HandshakeFailures() map[string]string { return m.node.port.HandshakeFailures() }

// Loss describes the last time that this node discarded its cache entries because the cluster had lost
// data.
type Loss struct {
	At      time.Time // zero if there was no loss
	Entries int       // number of cache entries discarded
	Reason  string
	Total   uint64 // cache entries discarded in all losses since the process started
}

// lossRecord holds the latest Loss, and counts the changes of cluster that can lose writes. It is kept when the node
// rejoins the cluster.
type lossRecord struct {
	abandoned, recovered atomic.Uint64

	mu   sync.Mutex // guards last
	last Loss
}

// recordLoss is called with the reason why the node is about to rejoin its cluster. If that reason means
// that the local cache entries are lost, recordLoss records and logs the loss.
func (m *Monitor) recordLoss(reason error) {
	if !errors.As(reason, new(lifecycle.LossError)) {
		return
	}
	// Even a cluster without entries loses its invalidations in a merge, unless it has never committed anything.
	entries := m.Stats().Entries
	if r := m.node.metadata.Replica(); entries > 0 || (r != nil && mayHaveCommitted(r)) {
		m.losses.abandoned.Add(1)
	}
	if entries == 0 {
		return
	}
	m.node.cfg.Logger.Error("discarding local cache entries, because the cluster lost writes",
		"event", "entries_lost", "entries", entries, "reason", reason)
	m.losses.mu.Lock()
	defer m.losses.mu.Unlock()
	m.losses.last = Loss{time.Now(), entries, reason.Error(), m.losses.last.Total + uint64(entries)}
}

// mayHaveCommitted reports whether r's log can hold a committed entry. Raft does not store its commit index, so after a
// restart, every entry counts but the first, which the bootstrap has written.
func mayHaveCommitted(r *group.Replica) bool {
	p := r.Progress()
	return p.Committed > 0 || (r.Resumed() && p.Last > 1)
}

// Loss returns the latest loss, or the zero value if there was none.
func (m *Monitor) Loss() Loss {
	m.losses.mu.Lock()
	defer m.losses.mu.Unlock()
	return m.losses.last
}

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
