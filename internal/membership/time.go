package membership

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
)

const (
	// clockPollTimeout bounds the question of a new leader for the time of the others.
	clockPollTimeout = 200 * time.Millisecond
	// maxClockAhead is the maximum by which the clock of a new leader may be ahead of the others.
	maxClockAhead = time.Second
)

// compareWithVoters sets the clock of a new leader back if the clock is ahead of the others.
//
// The schedule that requires this: the clock of a follower jumps ahead by an hour. Before the next
// stamp arrives, the leader dies, and the follower is elected. With its first stamp, all entries
// that live for less than an hour would expire.
//
// Without the former leader, two of three clocks are left. If they differ, no node knows which one
// is right. So the new leader does not ask if its clock has advanced about as far since the last
// stamp as the cluster has been without a leader. Otherwise a voter whose clock is behind, because
// it applies entries late, would move all deadlines by the time of the election.
func (l *leading) compareWithVoters(ctx context.Context, r *group.Replica) {
	own, applied := r.Clock().Now(), r.State().Clock()
	if time.Duration(own-applied)-2*maxClockAhead < r.SinceContact() { // stamps are up to a second apart
		return
	}
	ctx, cancel := context.WithTimeout(ctx, clockPollTimeout)
	defer cancel()
	agreed := max(lowerMedian(append(l.timesOfVoters(ctx, r), own)), applied)
	if ahead := time.Duration(own - agreed); ahead > maxClockAhead {
		r.Clock().Correct(agreed)
		l.logClockAhead(ahead)
	}
}

// timesOfVoters returns the time of a group as its other voters see it, if they know it.
func (l *leading) timesOfVoters(ctx context.Context, r *group.Replica) (times []int64) {
	voters := addresses(r, func(s raft.Server) bool { return s.Suffrage == raft.Voter })
	for _, r := range l.peers.pollGroup(ctx, r, voters).responses {
		if r.Cluster == l.home.Cluster() && r.Time > 0 {
			times = append(times, r.Time)
		}
	}
	return times
}

// lowerMedian returns the middle of some times, the earlier one of two. One wrong clock among three
// has no influence. A time that is too early keeps entries a little longer. A time that is too late
// would expire them.
func lowerMedian(times []int64) int64 {
	slices.Sort(times)
	return times[(len(times)-1)/2]
}

// FirstVersion implements [group.Membership]. The versions of a new cluster begin above those of
// the former one, also if the new cluster goes on with the entries of the former one, see
// [Process.Recovered]. Otherwise a conditional write with an old version could overwrite a value
// that its caller has never seen.
//
// They begin with the wall clock in microseconds. A cluster makes fewer than a million writes a
// second, so its versions stay below the clock. If the wall clock is wrong, the versions that this
// node has seen or heard of still count.
func (m *Member) FirstVersion() uint64 { return m.firstVersion(m.home.State()) }

func (c *core) firstVersion(state *fsm.Machine) uint64 {
	p := c.cfg.Process
	if v := state.Version(); v > 0 && v >= p.recovery.version.Load() {
		return 0
	}
	now := min(max(0, c.cfg.Now().UnixMicro()), command.MaxVersion/2) // a wrong clock must not use up the versions
	known := max(p.recovery.version.Load(), uint64(now), p.version.Load(), state.HighestVersion())
	return min(known+1, command.MaxVersion)
}

// startTime returns the first time of a leader that does not know the time. Other nodes may know
// it, because they went on running. If none does, the cluster comes back from disk. Then the wall
// clock, which each batch has recorded, says how long the cluster was away. Deadlines
// depend on wall clocks only here. A wrong one can only make that time 0, or too long.
func (l *leading) startTime(ctx context.Context) int64 {
	applied := l.home.State().Clock()
	if known := l.timesOfVoters(ctx, l.home); len(known) > 0 {
		return max(applied, lowerMedian(known))
	}
	least, _ := l.home.Clock().LowerBound()
	if !l.home.Resumed() {
		return max(applied, least)
	}
	away := max(0, l.cfg.Now().UnixNano()-l.home.State().Wall())
	l.cfg.Log.Info("the cluster has come back from disk", "event", "cluster_resumed", "downtime", time.Duration(away))
	away = min(away, (command.MaxTime-applied)/2) // a wrong clock must not use up the time of the cluster
	return max(applied+away, least)
}

// awaitClock reports whether this node knows the time of a group. A node that has just begun a
// group, or goes on from its data directory, does not. It asks the leader for a stamp. If the clock
// may be ahead, awaitClock compares it with the leader's.
//
// An answer only counts if the leader knows the time. The schedule: a new leader answers before its
// first stamp. This node is cut off right then. When the network has healed, the log of the
// meantime arrives. Each of its old stamps was given after the answer, and nothing would say how
// old they are.
func (f *following) awaitClock(ctx context.Context, w *watched, leader string, incarnation transport.Incarnation) bool {
	known := w.ClockKnown()
	if w.Leads(incarnation) { // a leader knows the time from its first batch on
		return known
	}
	if known {
		if w.Clock().Doubtful() {
			f.checkClock(ctx, w.Replica, leader)
		}
		return true
	}
	if time.Since(w.clockAsked) < clockPause {
		return false
	}
	w.clockAsked = time.Now()
	r, err := call(ctx, f.peers, leader, methodTimestamp, TimestampRequest{Group: w.Number()})
	switch {
	case err != nil || !r.IsLeader:
	case r.Time == 0:
		w.clockAsked = time.Time{} // the leader is about to give its first stamp
	default:
		w.LeaderCommitted(r.Term, r.CommitIndex)
		w.Clock().RaiseFloor(r.Time)
	}
	return false
}

// checkClock compares the clock of a group, which may be ahead, with the clock of the group's
// leader.
func (f *following) checkClock(ctx context.Context, g *group.Replica, leader string) {
	clock := g.Clock()
	clock.SetDoubtful(false)
	asked := clock.Now()
	r, err := call(ctx, f.peers, leader, methodStatus, StatusRequest{Group: g.Number()})
	if err != nil || !r.IsLeader || r.Time == 0 {
		clock.SetDoubtful(true) // until a leader answers
		return
	}
	if ahead := clock.CompareWithLeader(asked, r.Time); ahead > 0 {
		f.logClockAhead(ahead)
	}
}
