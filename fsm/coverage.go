package fsm

import (
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// Suppose that node A checks in at 12:00:00, commits a new price of tea at 12:00:03, and crashes before it can
// invalidate the old one. Without this file, B and C would serve the old price until its TTL.
//
// Nobody knows which key has changed, only that A's check-ins have stopped, so Coverage.Through stays at 12:00:00. An
// older entry, such as one that was stored at 11:50, then falls into doubt at some time between 12:00:20 and 12:00:59,
// and the next GetOrLoad reloads it.
//
// If A restarts at 12:00:10, its old check-in becomes a gap of those ten seconds. Through advances again, but the
// entries from before the gap's end are still reloaded.

// StalenessBound is the longest time for which GetOrLoad returns a value whose invalidation was lost, unless its map
// sets a longer bound.
const StalenessBound = time.Minute

// boundMargin keeps the bound strict, although times are rounded and the clocks of the nodes differ slightly.
const boundMargin = time.Second

// maxBound keeps the sum of a time and a bound from overflowing.
const maxBound = time.Duration(command.MaxTime) / 2

// GracePeriod returns how long a check-in may be overdue before any entry is in doubt. It outlasts the interval between
// check-ins together with a brief network partition, an election and a reconnection.
func GracePeriod(bound time.Duration) time.Duration { return bound / 3 }

// Coverage tells up to which time the state includes all invalidations; see docs/design/freshness.md. It is part of the
// replicated state, and immutable. All its times are cluster times.
type Coverage struct {
	// Through is the earliest Through of CheckIns or, if there are none, the time at which the last one was removed.
	Through int64
	// GapEnd is the End of the last gap, or 0 if there is none.
	GapEnd int64
	// CheckIns has one element for each process that may make invalidations.
	CheckIns []CheckIn
	// Gaps is ordered by End.
	Gaps []Gap

	cluster uint64 // the cluster of the last check-in, or 0 before the first
}

// A CheckIn states that all invalidations that a process made before Through have been committed.
type CheckIn struct {
	command.Process
	Through int64
}

// A Gap is a period in which invalidations may have been lost. Any entry that was stored by its end may be stale.
type Gap struct {
	Start, End int64
	// Version is the version that the gap consumed when it ended.
	Version uint64
	// Process is the one that vanished, or that revealed the gap.
	Process command.Process
	Loss    command.Loss
}

// routinePrefix starts the member of a [RoutineProcess]. No node ID contains a space.
const routinePrefix = "end of "

// RoutineProcess returns the process that a ReportLoss names for a routine gap: nothing was lost, but subject, such as
// a release, has ended at the given time. Protocol version 1 has neither a [command.Loss] for that, nor a field for the
// time. So the process carries both, and only readers interpret it.
func RoutineProcess(subject string, end int64) command.Process {
	return command.Process{Member: routinePrefix + subject, Origin: uint64(end)}
}

// Routine returns the subject of a gap that names a [RoutineProcess], or false for any other gap.
func (g *Gap) Routine() (subject string, ok bool) {
	return strings.CutPrefix(g.Process.Member, routinePrefix)
}

// CheckInOf returns the check-in of the process with the given origin.
func (c *Coverage) CheckInOf(origin uint64) (CheckIn, bool) {
	i := slices.IndexFunc(c.CheckIns, func(in CheckIn) bool { return in.Origin == origin })
	if i < 0 {
		return CheckIn{}, false
	}
	return c.CheckIns[i], true
}

// IsCheckedIn reports whether a process of the member with the given node ID is checked in.
func (c *Coverage) IsCheckedIn(member string) bool {
	return slices.ContainsFunc(c.CheckIns, func(in CheckIn) bool { return in.Member == member })
}

// Covered returns the time before which no invalidation of an entry that was stored at the given time is missing.
func (c *Coverage) Covered(stored int64) int64 {
	covered := c.Through
	for i := len(c.Gaps) - 1; i >= 0 && stored <= c.Gaps[i].End; i-- {
		g := &c.Gaps[i]
		covered = min(covered, g.Start)
		if _, isRoutine := g.Routine(); isRoutine {
			covered = min(covered, int64(g.Process.Origin))
		}
	}
	return covered
}

// PrecedesGap reports whether an entry was stored by the end of a gap.
func (c *Coverage) PrecedesGap(stored int64) bool { return c.GapEnd != 0 && stored <= c.GapEnd }

// isEmpty reports whether no operation has changed the coverage.
func (c *Coverage) isEmpty() bool {
	return c.cluster == 0 && c.Through == 0 && len(c.CheckIns) == 0 && len(c.Gaps) == 0
}

// gapVersion returns the version of the last gap, or 0 if there is none.
func (c *Coverage) gapVersion() uint64 {
	if len(c.Gaps) == 0 {
		return 0
	}
	return c.Gaps[len(c.Gaps)-1].Version
}

// DoubtFrom returns the time from which the entry under key is in doubt, and must be reloaded. covered is the result of
// [Coverage.Covered].
//
// An invalidation that the entry lacks was made after both stored and covered. So it is enough to reload within bound
// of the later of the two. With the default bound, the keys become due evenly from 20 to 59 s after covered, to protect
// the source. Each becomes due at the same time on all nodes, so that one reload serves them all.
func DoubtFrom(key string, stored, covered int64, bound time.Duration) int64 {
	bound = min(bound, maxBound)
	earliest := int64(GracePeriod(bound))
	latest := int64(bound - boundMargin)
	offset := int64(xxhash.Sum64String(key) % uint64(latest-earliest))
	return max(TrustedUntil(stored, bound), covered+earliest+offset, 1)
}

// TrustedUntil returns the time before which an entry is too young to be in doubt, whatever its key and its coverage.
func TrustedUntil(stored int64, bound time.Duration) int64 {
	return stored + int64(min(bound, maxBound)-boundMargin)
}
