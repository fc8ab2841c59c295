package workload

import (
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// The smallest buffer for changes holds about two large values, and drops its older half when it is full. A watcher
// that is never stalled therefore overflows only if its node applies this much at once.
const (
	minOverflowBytes  = 2 * maxPadding
	minOverflowWrites = 3
)

// maxResetDelay is how long after its empty batch a reset may be counted.
const maxResetDelay = 100 * time.Millisecond

// checkEmptyBatches checks that each empty batch but a watcher's first has one of the causes in docs/limits.md.
func (f *watchFacts) checkEmptyBatches(run *Run, segments []*segment, calls []*Event) *Violation {
	for _, s := range segments {
		if s.previous == nil {
			continue
		}
		at := s.empty.At.Sub(run.Start)
		base := s.baseline()
		seen := f.lastSeen(base)
		missed := only(calls, func(e *Event) bool { return e.From <= at && f.mayFollow(e, seen) })
		// Excuse: a Clear may have followed the last write that the watcher saw. Watch signals that as a gap; see
		// docs/limits.md#watch.
		wasCleared := slices.ContainsFunc(missed, func(e *Event) bool { return e.Call.Kind == call.Clear })
		if !wasCleared && !f.mayOverflow(s, missed) && !wasReset(base, at, calls) && !mayBeOutageGap(run, s, calls) {
			text := fmt.Sprintf("a watcher received an empty batch without a cause at %.3f s", at.Seconds())
			return violation(text, append(missed, seen, s.start)...)
		}
	}
	return nil
}

// baseline returns a segment whose observations predate the cause of the empty batch that starts s. A segment without
// changes does not qualify, because that cause may have preceded its reread.
func (s *segment) baseline() *segment {
	switch {
	case len(s.previous.changes) > 0:
		return s.previous
	// Excuse: after two empty batches in a row, a cause of the first counts for the second. The batch that directly
	// follows a watcher's first may have any earlier cause. Harness: it observes the causes late.
	case s.previous.previous != nil:
		return s.previous.previous
	}
	return &segment{start: s.start}
}

// wasReset reports whether a watcher's process may have had one of the [call.Resets] between the start of a segment and
// the given time.
func wasReset(s *segment, at time.Duration, calls []*Event) bool {
	i := slices.IndexFunc(calls, func(e *Event) bool {
		isCollection := e.Call.Kind == call.Watch && e.Result.Outcome == call.Done
		return isCollection && e.process() == s.start.process() && e.From >= at+maxResetDelay
	})
	// Excuse: since the previous empty batch, the node has received a snapshot, corrected its clock or changed its ID.
	// Watch signals those as gaps; see docs/limits.md#watch. Harness: the snapshot of a partition counts too, and so
	// does the lack of a later call that would show the cause.
	return i < 0 || calls[i].Result.Resets != s.empty.Resets
}

// mayOverflow reports whether the writes that the watcher of s may have missed explain an overflow of its buffer.
func (f *watchFacts) mayOverflow(s *segment, missed []*Event) bool {
	// Excuse: the buffer may have overflowed; see docs/limits.md#watch. That takes minOverflowWrites or
	// minOverflowBytes, or any write if the harness stalls the watcher. Harness: it does not see how full the buffer
	// is.
	if watchers[s.start.Call.Value].slow > 0 {
		return len(missed) > 0
	}
	var bytes, applied int
	for _, e := range missed {
		bytes += e.Call.Size
		if e.Result.Outcome == call.Done || f.versions[e.Call.Value] != 0 {
			applied++
		}
	}
	return bytes >= minOverflowBytes || applied >= minOverflowWrites
}

// lastSeen returns the latest write that a watcher has read or received in a segment, or nil.
func (f *watchFacts) lastSeen(s *segment) *Event {
	var values []int64
	for _, c := range s.changes {
		values = append(values, c.Value)
	}
	for _, value := range s.empty.Values {
		values = append(values, value)
	}
	var latest int64
	for _, value := range values {
		if f.versions[value] > f.versions[latest] {
			latest = value
		}
	}
	return f.writes[latest]
}

// mayFollow reports whether e is a write that may have been applied after another, which may be nil.
func (f *watchFacts) mayFollow(e, write *Event) bool {
	version := f.versions[e.Call.Value]
	switch {
	case e.Call.Kind == call.Watch || e.Call.Kind == call.Snapshot || e.Result.Outcome == call.Rejected:
		return false
	case write == nil:
		return true
	case version != 0:
		return version > f.versions[write.Call.Value]
	case e.Result.Outcome == call.Unknown:
		return e.From+CacheTimeout >= write.From
	}
	return e.To >= write.From
}
