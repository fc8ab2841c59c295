package workload

import (
	"slices"
	"time"

	"github.com/inelpandzic/imdgo"
)

const (
	// immediateRetries is how many queries of a key may start beside a running one before further ones back off.
	immediateRetries = 3
	// maxBackOff is the longest time between two of those.
	maxBackOff = 5 * time.Second
)

// awaitedBackOff reports whether a load timed out while the retries of a key that it needs were backing off on its
// node. A back-off counts only if it left the call less than half of minTimeout, and if no query of the key both
// started and returned during the call.
func awaitedBackOff(run *Run, e *Event, calls []*Event) bool {
	hasTimedOut := e.failedWith(imdgo.ErrTimeout) && e.To-e.From >= e.Call.Timeout
	if !isLoad(e) || !hasTimedOut {
		return false
	}
	own := only(calls, func(other *Event) bool { return other.process() == e.process() })
	queries := queriesOf(run, own)
	answers := func(end queryEnd) bool { return !end.isCanceled && e.From < end.from && end.to < e.To }
	// Excuse: after four hung queries, retries back off; see docs/limits.md#loaded-values. Harness: it does not see if
	// a change of the key, an outage or a snapshot has ended the back-off.
	return slices.ContainsFunc(awaitedKeys(e, queries, e.From), func(k mapKey) bool {
		ends := endsOf(run, own, k)
		return !slices.ContainsFunc(ends, answers) && backsOff(queries[k], ends, period{e.To - minTimeout/2, e.To})
	})
}

// A queryEnd is a [call.QueryEnd], with times relative to the start of the run.
type queryEnd struct {
	period
	isCanceled bool
}

// endsOf returns the ends of the queries of k that the calls report.
func endsOf(run *Run, calls []*Event, k mapKey) (ends []queryEnd) {
	for _, e := range calls {
		for _, end := range e.Result.QueryEnds {
			if end.Map == k.mapName && slices.Contains(end.Keys, k.key) {
				from := time.Unix(0, end.Version).Sub(run.Start)
				ends = append(ends, queryEnd{period{from, from + end.Took}, end.Canceled})
			}
		}
	}
	return ends
}

// backsOff reports whether the queries of one key and process back off during p: one is running at its start,
// immediateRetries more have started since any returned, and it has not run twice as long as when the last one did.
func backsOff(queries []query, ends []queryEnd, p period) bool {
	var lastReturn time.Duration
	hasEnded := map[time.Duration]bool{} // by the start of the query
	for _, end := range ends {
		if end.to > p.from {
			continue
		}
		hasEnded[end.from] = true
		if !end.isCanceled {
			lastReturn = max(lastReturn, end.to)
		}
	}
	return slices.ContainsFunc(queries, func(first query) bool {
		retries := 0
		var latest time.Duration
		for _, q := range queries {
			if first.from < q.from && lastReturn <= q.from && q.from <= p.to {
				retries++
				latest = max(latest, q.from)
			}
		}
		nextRetry := latest + min(latest-first.from, maxBackOff)
		isRunning := first.from <= p.from && !hasEnded[first.from]
		return isRunning && retries >= immediateRetries && nextRetry > p.from
	})
}
