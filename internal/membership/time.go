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
	// clockPollTimeout bounds a new leader's poll of the other voters' clocks.
	clockPollTimeout = 200 * time.Millisecond
	// maxClockAhead is how far a new leader's clock may be ahead of the other voters' clocks.
	maxClockAhead = time.Second
)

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
func (l *leadership) correctLeaderClock(ctx context.Context, r *group.Replica) {
	own, applied := r.Clock().Now(), r.State().Clock()
	if time.Duration(own-applied)-2*maxClockAhead < r.SinceContact() { // timestamps are up to 1 s apart
		return
	}
	ctx, cancel := context.WithTimeout(ctx, clockPollTimeout)
	defer cancel()
	agreed := max(lowerMedian(append(l.voterTimes(ctx, r), own)), applied)
	if ahead := time.Duration(own - agreed); ahead > maxClockAhead {
		r.Clock().Correct(agreed)
		l.logClockCorrection(ahead)
	}
}

// voterTimes returns the group's time according to each other voter that knows it.
func (l *leadership) voterTimes(ctx context.Context, r *group.Replica) (times []int64) {
	voters := addresses(r, func(s raft.Server) bool { return s.Suffrage == raft.Voter })
	for _, r := range l.peers.pollGroup(ctx, r, voters).responses {
		if r.Cluster == l.metadata.Cluster() && r.Time > 0 {
			times = append(times, r.Time)
		}
	}
	return times
}

// lowerMedian returns the median of times, so one wrong clock among three has no effect. For an even count
// it returns the earlier value: too early a time only keeps entries a little longer, whereas too late a
// time would expire them.
func lowerMedian(times []int64) int64 {
	slices.Sort(times)
	return times[(len(times)-1)/2]
}

// FirstVersion implements [group.Membership]. A new cluster starts its cache entry versions above those of
// its predecessor, even if it recovers the predecessor's data; see [Process.Recovered]. Otherwise a version
// could be used twice, and a conditional write could overwrite a value that its caller has never seen.
//
// Versions start at the wall clock time in microseconds. A cluster performs fewer than a million writes per
// second, so its versions never catch up with the clock. In case the wall clock is wrong, they also start
// above every version known to this node.
func (m *Member) FirstVersion() uint64 { return m.firstVersion(m.metadata.State()) }

func (c *core) firstVersion(state *fsm.Machine) uint64 {
	p := c.cfg.Process
	if v := state.Version(); v > 0 && v >= p.recovery.minVersion.Load() {
		return 0
	}
	now := min(max(0, c.cfg.Now().UnixMicro()), command.MaxVersion/2) // a wrong clock must not exhaust the versions
	known := max(p.recovery.minVersion.Load(), uint64(now), p.highestVersion.Load(), state.HighestVersion())
	return min(known+1, command.MaxVersion)
}

// initialTime returns the cluster time at which a new leader starts if it does not know the time itself.
// Voters that kept running may still know it. If none does, the whole cluster is restarting from disk, and
// the leader adds the downtime, which it computes from the wall clock time recorded in the last batch. This
// is the only place where expiry depends on a wall clock. The downtime is never negative, so a wrong clock
// cannot move cluster time backward.
func (l *leadership) initialTime(ctx context.Context) int64 {
	applied := l.metadata.State().Clock()
	if known := l.voterTimes(ctx, l.metadata); len(known) > 0 {
		return max(applied, lowerMedian(known))
	}
	lowerBound, _ := l.metadata.Clock().LowerBound()
	if !l.metadata.Resumed() {
		return max(applied, lowerBound)
	}
	downtime := max(0, l.cfg.Now().UnixNano()-l.metadata.State().WallTime())
	l.cfg.Log.Info("resumed cluster from disk", "event", "cluster_resumed",
		"downtime", time.Duration(downtime))
	downtime = min(downtime, (command.MaxTime-applied)/2) // a wrong clock must not exhaust the cluster's time range
	return max(applied+downtime, lowerBound)
}

// awaitClock reports whether this node knows the group's cluster time. A replica that has just started, or
// resumed from its data directory, does not, so awaitClock requests that the leader append a timestamp. If
// the time is known but the local clock may be ahead, awaitClock compares it with the leader's.
//
// The leader's response is used only if the leader knows the time itself. Scenario: a new leader responds
// before it issues its first timestamp, and a network partition isolates this node right afterwards.
// When the partition heals, the missed log entries arrive. They were all appended after the response, so
// this node would take their stale timestamps for the current time.
func (js *joinedState) awaitClock(ctx context.Context, w *group.Replica, leader string,
	incarnation transport.Incarnation) bool {
	known := w.ClockKnown()
	if w.Leads(incarnation) { // a leader knows the time from its first batch on
		return known
	}
	if known {
		if w.Clock().MayBeAhead() {
			js.checkClock(ctx, w, leader)
		}
		return true
	}
	if time.Since(js.lastTimestampRequest) < timestampRequestInterval {
		return false
	}
	js.lastTimestampRequest = time.Now()
	r, err := call(ctx, js.peers, leader, methodTimestamp, TimestampRequest{Group: w.Number()})
	switch {
	case err != nil || !r.IsLeader:
	case r.Time == 0:
		js.lastTimestampRequest = time.Time{} // the leader's first timestamp is imminent
	default:
		w.LeaderCommitted(r.Term, r.CommitIndex)
		w.Clock().RaiseFloor(r.Time)
	}
	return false
}

// checkClock compares the group's clock, which may be ahead, with its leader's.
func (js *joinedState) checkClock(ctx context.Context, g *group.Replica, leader string) {
	clock := g.Clock()
	clock.SetMayBeAhead(false)
	sentAt := clock.Now()
	r, err := call(ctx, js.peers, leader, methodStatus, StatusRequest{Group: g.Number()})
	if err != nil || !r.IsLeader || r.Time == 0 {
		clock.SetMayBeAhead(true) // retry until a leader responds
		return
	}
	if ahead := clock.CompareWithLeader(sentAt, r.Time); ahead > 0 {
		js.logClockCorrection(ahead)
	}
}
