// Package clocksync decides what the cluster time is when a node cannot trust its own estimate: at which time a new
// leader starts, whether its clock is ahead of the other voters' clocks, and when a follower knows the time.
// Package clock extrapolates the time between log entries.
package clocksync

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
)

const (
	// clockPollTimeout bounds a new leader's poll of the other voters' clocks.
	clockPollTimeout = 200 * time.Millisecond
	// maxClockAhead is how far a new leader's clock may be ahead of the other voters' clocks.
	maxClockAhead = time.Second
	// timestampRequestInterval is the minimum time between timestamp requests, each of which makes the
	// leader append a batch.
	timestampRequestInterval = 100 * time.Millisecond
)

// Peers requests the cluster time from other nodes.
type Peers interface {
	// VoterTimes returns the time according to each other voter that knows it.
	VoterTimes(ctx context.Context) []int64
	// LeaderTime returns the time according to the node at addr. It returns 0 unless that node responds, leads
	// and knows the time.
	LeaderTime(ctx context.Context, addr string) int64
	// RequestTimestamp requests that the node at addr append a timestamp to the log. It returns false unless
	// that node responds and leads.
	RequestTimestamp(ctx context.Context, addr string) (Timestamp, bool)
}

// A Timestamp holds the leader's progress and time when it received a request for a timestamp.
type Timestamp struct {
	Term, CommitIndex uint64
	Time              int64 // 0 if unknown
}

// A Syncer sets and corrects the clock of this node's replica of the metadata group.
type Syncer struct {
	metadata *group.Replica
	peers    Peers
	now      func() time.Time
	log      hclog.Logger

	lastTimestampRequest time.Time // only Await accesses it
}

// New returns a Syncer for metadata. now returns the wall clock time.
func New(metadata *group.Replica, peers Peers, now func() time.Time, log hclog.Logger) *Syncer {
	return &Syncer{metadata: metadata, peers: peers, now: now, log: log}
}

// PrepareLeadership starts or corrects the clock of a new leader, before it issues its first timestamp. It returns
// false if ctx was done before the clock could be started.
func (s *Syncer) PrepareLeadership(ctx context.Context) bool {
	clock := s.metadata.Clock()
	state := s.metadata.State()
	switch {
	case !clock.Known() && state.Clock() > 0:
		start := s.initialTime(ctx)
		if ctx.Err() != nil {
			return false // the other voters had no time to respond
		}
		clock.Start(start)
	case state.Planner.HasExpiringEntries():
		s.correctLeaderClock(ctx)
	}
	return true
}

// correctLeaderClock sets a new leader's cluster clock back if it is ahead of the other voters' clocks.
//
// Scenario: a follower's clock jumps ahead by an hour. Before the next timestamp arrives, the leader dies
// and that follower is elected. Its first timestamp would expire every cache entry with a TTL below one
// hour.
//
// The leader polls the voters only if its own clock looks wrong, that is, if it has advanced since the last
// timestamp by clearly more than the time that the cluster was leaderless. Polling after every election would
// do harm. In a cluster of three, only two clocks remain, and the leader would adopt the earlier one. If that
// belongs to a voter that applies log entries late, every expiry would be delayed by the duration of the
// election.
func (s *Syncer) correctLeaderClock(ctx context.Context) {
	r := s.metadata
	own := r.Clock().Now()
	applied := r.State().Clock()
	if time.Duration(own-applied)-2*maxClockAhead < r.SinceContact() { // timestamps are up to 1 s apart
		return
	}
	ctx, cancel := context.WithTimeout(ctx, clockPollTimeout)
	defer cancel()
	agreed := max(lowerMedian(append(s.peers.VoterTimes(ctx), own)), applied)
	if ahead := time.Duration(own - agreed); ahead > maxClockAhead {
		r.Clock().Correct(agreed)
		s.logCorrection(ahead)
	}
}

// lowerMedian returns the median of times, so one wrong clock among three has no effect. For an even count
// it returns the earlier value: too early a time only keeps entries a little longer, whereas too late a
// time would expire them.
func lowerMedian(times []int64) int64 {
	slices.Sort(times)
	return times[(len(times)-1)/2]
}

// initialTime returns the cluster time at which a new leader starts if it does not know the time itself.
// Voters that kept running may still know it. If none does, the whole cluster is restarting from disk, and
// the leader adds the downtime, which it computes from the wall clock time recorded in the last batch. This
// is the only place where expiry depends on a wall clock. The downtime is never negative, so a wrong clock
// cannot move cluster time backward.
func (s *Syncer) initialTime(ctx context.Context) int64 {
	applied := s.metadata.State().Clock()
	if known := s.peers.VoterTimes(ctx); len(known) > 0 {
		return max(applied, lowerMedian(known))
	}
	lowerBound, _ := s.metadata.Clock().LowerBound()
	if !s.metadata.Resumed() {
		return max(applied, lowerBound)
	}
	downtime := max(0, s.now().UnixNano()-s.metadata.State().WallTime())
	s.log.Info("resumed cluster from disk", "event", "cluster_resumed",
		"downtime", time.Duration(downtime))
	downtime = min(downtime, (command.MaxTime-applied)/2) // a wrong clock must not exhaust the cluster's time range
	return max(applied+downtime, lowerBound)
}

// Await reports whether this node knows the cluster time. A replica that has just started, or
// resumed from its data directory, does not, so Await requests that the leader append a timestamp. If
// the time is known but the local clock may be ahead, Await compares it with the leader's.
//
// The leader's response is used only if the leader knows the time itself. Scenario: a new leader responds
// before it issues its first timestamp, and a network partition isolates this node right afterwards.
// When the partition heals, the missed log entries arrive. They were all appended after the response, so
// this node would take their stale timestamps for the current time.
//
// Await must not be called concurrently.
func (s *Syncer) Await(ctx context.Context, leader transport.NodeID) bool {
	known := s.metadata.ClockKnown()
	if s.metadata.Leads(leader.Incarnation()) { // a leader knows the time from its first batch on
		return known
	}
	if known {
		if s.metadata.Clock().MayBeAhead() {
			s.checkClock(ctx, leader.Name())
		}
		return true
	}
	if time.Since(s.lastTimestampRequest) < timestampRequestInterval {
		return false
	}
	s.lastTimestampRequest = time.Now()
	r, ok := s.peers.RequestTimestamp(ctx, leader.Name())
	switch {
	case !ok:
	case r.Time == 0:
		s.lastTimestampRequest = time.Time{} // the leader's first timestamp is imminent
	default:
		s.metadata.LeaderCommitted(r.Term, r.CommitIndex)
		s.metadata.Clock().RaiseFloor(r.Time)
	}
	return false
}

// checkClock compares the clock, which may be ahead, with the leader's.
func (s *Syncer) checkClock(ctx context.Context, leader string) {
	clock := s.metadata.Clock()
	clock.SetMayBeAhead(false)
	sentAt := clock.Now()
	leaderTime := s.peers.LeaderTime(ctx, leader)
	if leaderTime == 0 {
		clock.SetMayBeAhead(true) // retry until a leader responds
		return
	}
	ahead := clock.CompareWithLeader(sentAt, leaderTime)
	if ahead > 0 {
		s.logCorrection(ahead)
	}
}

func (s *Syncer) logCorrection(ahead time.Duration) {
	s.log.Warn("local estimate of cluster time was ahead; corrected it", "event", "clock_corrected", "offset", ahead)
}
