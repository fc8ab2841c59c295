package fsm

import (
	"slices"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
)

// Suppose that node A has crashed with an invalidation of tea unsent, and that its last check-in is from 12:00:00.
// While that check-in stays, B and C reload the keys in use every minute; see coverage.go. But if it were simply
// deleted when A restarts at 12:00:10, the remaining check-ins would vouch for every entry, and the old price would
// stay until its TTL.
//
// So the check-in of a process that has vanished becomes a gap, here from 12:00:00 to 12:00:10. The entries from before
// its end are reloaded once, and later ones are trusted. A process that closes its cache normally sends a final
// check-in instead, which leaves no gap.

const (
	// maxCheckIns is the maximum number of processes that are checked in.
	maxCheckIns = maxRegistrants
	// maxGaps is the number of gaps beyond which two are merged.
	maxGaps = 16
)

// A ledger applies the operations that change the state's [Coverage]. The machine's mutex guards it.
type ledger struct {
	state     *state
	published *atomic.Pointer[Coverage]
}

// checkIn applies a CheckIn operation.
func (l ledger) checkIn(claim command.Claim) command.Result {
	c := l.edit()
	now := l.state.clock
	switch {
	case c.cluster == 0: // the first check-in ever
	case c.cluster != claim.Cluster:
		// The state was recovered, perhaps from a replica that had missed the latest invalidations.
		l.addGap(c, c.Through, claim.Process, command.ClusterChanged)
	case len(c.CheckIns) == 0 && now-c.Through > int64(StalenessBound):
		// The state comes from disk after a long stop. A process may have run meanwhile without finding a cluster, and
		// so without checking in.
		l.addGap(c, c.Through, claim.Process, command.ClusterStopped)
	}
	c.cluster = claim.Cluster
	l.remove(c, func(p command.Process) bool { return p.Member == claim.Member && p.Origin != claim.Origin })

	// A process is covered from its first check-in. Its time never goes back, and is never in the future.
	next := CheckIn{Process: claim.Process, Through: now}
	if previous, ok := c.CheckInOf(claim.Origin); ok {
		next.Through = max(previous.Through, min(claim.Through, now))
	}
	c.CheckIns = slices.DeleteFunc(c.CheckIns, func(in CheckIn) bool { return in.Origin == claim.Origin })
	code := command.Applied
	switch {
	case claim.Final:
	case len(c.CheckIns) == maxCheckIns:
		code = command.TooLarge
	default:
		c.CheckIns = append(c.CheckIns, next)
	}
	l.commit(c)
	return command.Result{Code: code}
}

// reportLoss applies a ReportLoss operation.
func (l ledger) reportLoss(p command.Process, loss command.Loss) command.Result {
	if loss == command.ProcessVanished {
		l.retire(map[command.Process]bool{p: true})
		return command.Result{Code: command.Applied}
	}
	c := l.edit()
	start := l.state.clock
	if in, ok := c.CheckInOf(p.Origin); ok {
		start = in.Through
	}
	l.addGap(c, start, p, loss)
	l.publish(c)
	return command.Result{Code: command.Applied}
}

// retire turns the check-ins of the retired processes into gaps.
func (l ledger) retire(retired map[command.Process]bool) {
	c := l.edit()
	l.remove(c, func(p command.Process) bool { return retired[p] })
	if len(c.CheckIns) < len(l.state.coverage.CheckIns) {
		l.commit(c)
	}
}

// remove turns the check-ins of the processes that have vanished into gaps.
func (l ledger) remove(c *Coverage, hasVanished func(command.Process) bool) {
	for _, in := range c.CheckIns {
		if hasVanished(in.Process) {
			l.addGap(c, in.Through, in.Process, command.ProcessVanished)
		}
	}
	c.CheckIns = slices.DeleteFunc(c.CheckIns, func(in CheckIn) bool { return hasVanished(in.Process) })
}

// addGap adds a gap that ends now. A running load may have read its row before the lost invalidation, but its value
// would look newer than the gap. So the gap takes the next version, as a write does, and counts as a change of every
// key.
func (l ledger) addGap(c *Coverage, start int64, p command.Process, loss command.Loss) {
	now := l.state.clock
	c.GapEnd = gapEndAt(now)
	version := l.state.nextVersion().Version
	c.Gaps = append(c.Gaps, Gap{Start: start, End: c.GapEnd, Version: version, Process: p, Loss: loss})
	if len(c.Gaps) > maxGaps {
		i := cheapestMerge(c.Gaps, now)
		c.Gaps[i+1].Start = min(c.Gaps[i].Start, c.Gaps[i+1].Start)
		c.Gaps = slices.Delete(c.Gaps, i, i+1)
	}
}

// gapEndAt returns the End of a gap that ends now. An entry records the time of its store rounded up, as a
// [store.Birth], so the End is rounded in the same way.
func gapEndAt(now int64) int64 { return store.BirthAt(now).Time(now) }

// cheapestMerge returns the index of the gap to merge into its successor. A merge can only make entries due earlier.
// That is harmless once they are all due anyway, and otherwise least harmful where the result is shortest.
func cheapestMerge(gaps []Gap, now int64) (index int) {
	if gaps[1].End < now-int64(StalenessBound) {
		return 0
	}
	length := func(i int) int64 { return gaps[i+1].End - min(gaps[i].Start, gaps[i+1].Start) }
	for i := range len(gaps) - 1 {
		if length(i) < length(index) {
			index = i
		}
	}
	return index
}

// edit returns a copy of the coverage that may be modified.
func (l ledger) edit() *Coverage {
	c := *l.state.coverage
	c.CheckIns = slices.Clone(c.CheckIns)
	c.Gaps = slices.Clone(c.Gaps)
	return &c
}

// commit publishes a coverage whose check-ins have changed.
func (l ledger) commit(c *Coverage) {
	c.Through = l.state.clock
	for _, in := range c.CheckIns {
		c.Through = min(c.Through, in.Through)
	}
	l.publish(c)
}

func (l ledger) publish(c *Coverage) {
	l.state.coverage = c
	l.published.Store(c)
}
