package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/command"
	"github.com/inelpandzic/imdgo/internal/group"
)

const (
	// clockPollTimeout bounds the question of a new leader for the time of the others.
	clockPollTimeout = 200 * time.Millisecond
	// maxClockAhead is the maximum by which the clock of a new leader may be ahead of the others.
	maxClockAhead = time.Second
)

// BeginLeadership implements [group.Membership]. A new leader has applied all entries of former
// leaders, and has not proposed a batch yet. All nodes will go by its stamps, so it makes sure now
// that it knows the time.
func (m *Member) BeginLeadership(ctx context.Context) {
	switch clock, state := m.home.Clock(), m.home.State(); {
	case !clock.Known() && state.Clock() > 0:
		clock.Start(m.startTime(ctx))
	case state.HasDeadlines():
		m.compareWithVoters(ctx, m.home)
	}
	m.budgets.begin(m.home)
	m.cfg.Log.Info("this node leads the cluster", "event", "leader_elected", "term", m.home.Progress().Term)
}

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
func (m *Member) compareWithVoters(ctx context.Context, r *group.Replica) {
	own, applied := r.Clock().Now(), r.State().Clock()
	if time.Duration(own-applied)-2*maxClockAhead < r.SinceContact() { // stamps are up to a second apart
		return
	}
	ctx, cancel := context.WithTimeout(ctx, clockPollTimeout)
	defer cancel()
	agreed := max(lowerMedian(append(m.timesOfVoters(ctx, r), own)), applied)
	if ahead := time.Duration(own - agreed); ahead > maxClockAhead {
		r.Clock().Correct(agreed)
		m.logClockAhead(ahead)
	}
}

// timesOfVoters returns the time of a group as its other voters see it, if they know it.
func (m *Member) timesOfVoters(ctx context.Context, r *group.Replica) (times []int64) {
	voters := addresses(r, func(s raft.Server) bool { return s.Suffrage == raft.Voter })
	for _, r := range m.pollGroup(ctx, r, voters).responses {
		if r.Cluster == m.home.Cluster() && r.Time > 0 {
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

func (m *Member) firstVersion(state *fsm.Machine) uint64 {
	p := m.cfg.Process
	if v := state.Version(); v > 0 && v >= p.recovery.version.Load() {
		return 0
	}
	now := min(max(0, m.cfg.Now().UnixMicro()), command.MaxVersion/2) // a wrong clock must not use up the versions
	known := max(p.recovery.version.Load(), uint64(now), p.version.Load(), state.HighestVersion())
	return min(known+1, command.MaxVersion)
}

// Lead implements [group.Membership].
func (m *Member) Lead(ctx context.Context) { m.Roster.Lead(ctx, m.keepMembers) }

// startTime returns the first time of a leader that does not know the time. Other nodes may know
// it, because they went on running. If none does, the cluster comes back from disk. Then the wall
// clock, which each batch has recorded, says how long the cluster was away. Deadlines
// depend on wall clocks only here. A wrong one can only make that time 0, or too long.
func (m *Member) startTime(ctx context.Context) int64 {
	applied := m.home.State().Clock()
	if known := m.timesOfVoters(ctx, m.home); len(known) > 0 {
		return max(applied, lowerMedian(known))
	}
	least, _ := m.home.Clock().LowerBound()
	if !m.home.Resumed() {
		return max(applied, least)
	}
	away := max(0, m.cfg.Now().UnixNano()-m.home.State().Wall())
	m.cfg.Log.Info("the cluster has come back from disk", "event", "back_from_disk", "away", time.Duration(away))
	away = min(away, (command.MaxTime-applied)/2) // a wrong clock must not use up the time of the cluster
	return max(applied+away, least)
}
