package workload

import (
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// Without a leader, entries expire for reads, but nobody removes them, so watchers receive no change. They must receive
// empty batches instead, and only in a long outage.

const (
	// minOutageGap and maxOutageGap bound how long a node has had no leader when it sends the first empty batch.
	minOutageGap, maxOutageGap = 6 * time.Second, 11 * time.Second
	// outageGapInterval is the time between the later ones.
	outageGapInterval = 5 * time.Second
)

// JudgedOutageGap is the outcome of checkOutageGaps; see [Run.Judged].
const JudgedOutageGap = "judged by a watcher's empty batches in a long outage"

// mayBeOutageGap reports whether an outage of minOutageGap may have caused the empty batch that starts s. That takes a
// disruption, and no sign of a leader on the watcher's process: no write that both started and succeeded in that time.
// If the watcher was stalled, the outage may have ended that much earlier.
func mayBeOutageGap(run *Run, s *segment, calls []*Event) bool {
	at := s.empty.At.Sub(run.Start)
	outage := period{at - minOutageGap, at - watchers[s.start.Call.Value].slow}
	reachedLeader := func(e *Event) bool {
		isWrite := e.Call.Kind != call.Watch && e.Call.Kind != call.Snapshot
		isWithin := outage.from < e.From && e.To < outage.to
		return isWrite && isWithin && e.Result.Outcome == call.Done && e.process() == s.start.process()
	}
	// Excuse: a long outage causes gaps; see docs/limits.md#watch. Harness: it infers the outage from the writes.
	return run.Faults.lingeringEffect(outage) >= Disruption && !slices.ContainsFunc(calls, reachedLeader)
}

// checkOutageGaps checks that the watchers of a readable node without a leader receive their empty batches in time. It
// skips real runs, where a busy machine can delay those.
func checkOutageGaps(run *Run, segments []*segment, calls []*Event) *Violation {
	for _, o := range run.Outages {
		from, to := o.after(run, 0)
		for _, e := range calls {
			isCollection := e.Call.Kind == call.Watch && e.Result.Outcome == call.Done && !e.Result.Unreadable
			isCutOff := slices.Contains(o.Nodes, e.Node) && from <= e.To && e.To <= to
			// Excuse: a node that is not Readable owes no empty batches, because gaps wait for local reads; see
			// docs/limits.md#watch. Harness: it checks only the outages in which it cuts all links of a simulated node.
			if !isCollection || !isCutOff || !run.InProcess {
				continue
			}
			if v := checkOutageGap(run, from, emptyBatchesUntil(run, e, segments), e); v != nil {
				return v
			}
		}
	}
	return nil
}

// checkOutageGap checks one collection during an outage that began at the given time. received lists when its watcher
// had received empty batches.
func checkOutageGap(run *Run, outageStart time.Duration, received []time.Duration, collection *Event) *Violation {
	if len(received) == 0 {
		return nil
	}
	// Excuse: a batch may be late, because messages that were on their way may still arrive, and the watcher may be
	// stalled. A new watcher gets maxOutageGap from its own start; see docs/limits.md#watch.
	delay := MaxDelay + watchers[collection.Call.Value].slow
	start := max(outageStart, received[0])
	if collection.To <= start+maxOutageGap+delay {
		return nil
	}
	run.count(JudgedOutageGap)
	silence := collection.To - received[len(received)-1]
	if silence <= outageGapInterval+delay {
		return nil
	}
	return violation(fmt.Sprintf("a watcher received no empty batch for %.1f s, although its node had no leader "+
		"from %.3f s", silence.Seconds(), outageStart.Seconds()), collection)
}

// emptyBatchesUntil returns when the watcher of a collection had received empty batches, in order.
func emptyBatchesUntil(run *Run, collection *Event, segments []*segment) (times []time.Duration) {
	for _, s := range segments {
		isOwn := s.start.process() == collection.process() && s.start.Call.Value == collection.Call.Value
		if isOwn && s.start.StartSeq <= collection.StartSeq {
			times = append(times, s.empty.At.Sub(run.Start))
		}
	}
	return times
}
