package workload

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

const (
	// minTimeout is a timeout within which GetOrLoad must return a value, whatever the faults. Its second half
	// is longer than maxQueryTime.
	minTimeout = 200 * time.Millisecond
	// maxInvalidateLatency is the maximum duration of an Invalidate call.
	maxInvalidateLatency = time.Second
	// maxOpenTime is how long opening a map may wait for its first read lease.
	maxOpenTime = 100 * time.Millisecond
	// localModeDelay is the time from the start of an outage until a node acts as a local cache, with a
	// margin.
	localModeDelay = 1100 * time.Millisecond
	// maxOutageWait is how long a load may wait for earlier loads once localModeDelay has passed.
	maxOutageWait = 100 * time.Millisecond
	// maxPartitionWait is how long a load waits for the response of a partition.
	maxPartitionWait = time.Second
	// localTTL is how long a node at least keeps a value that the cluster has not taken.
	localTTL = 30 * time.Second
)

// query is a [call.Query] for one key.
type query struct {
	process
	from, to time.Duration // start and end, relative to the start of the run
	batch    []string      // all keys of the query
	timeout  time.Duration // see call.Query.Timeout
}

// queriesOf returns the queries that the calls report.
func queriesOf(run *Run, calls []*Event) map[mapKey][]query {
	all := map[mapKey][]query{}
	for _, e := range calls {
		for _, req := range e.Result.Queries {
			from := time.Unix(0, req.Version).Sub(run.Start)
			for _, key := range req.Keys {
				k := mapKey{req.Map, key}
				all[k] = append(all[k], query{e.process(), from, from + req.Delay, req.Keys, req.Timeout})
			}
		}
	}
	return all
}

// checkNothingPending checks the last count of pending invalidations on each node.
func checkNothingPending(calls []*Event) *Violation {
	seen := map[string]bool{}
	for _, e := range slices.Backward(calls) {
		if e.Call.Kind != call.Pending || e.Call.Timeout != finalTimeout || seen[e.Node] {
			continue
		}
		seen[e.Node] = true
		if isPending(e) {
			return violation(fmt.Sprintf("invalidations are still pending %v after the last fault", maxPendingTime), e)
		}
	}
	return nil
}

// checkLatency checks that invalidations and loads succeed in time.
func checkLatency(run *Run, calls []*Event, queries map[mapKey][]query) *Violation {
	for _, e := range calls {
		// Excuse: up to maxOpenTime of a call may be spent in OpenMap, which waits for a read lease; see
		// docs/limits.md#reads. Harness: it opens maps within its calls.
		took := e.To - e.From - min(e.Result.OpenTime, maxOpenTime)
		switch {
		case e.Call.Kind == call.Rewrite: // it needs a leader
		// Excuse: a load may fail or be late while a failpoint blocks the reads on its node. Harness: it causes that
		// delay itself.
		case e.Result.Halted && isLoad(e):
		case e.Result.Stopped && e.failedWith(imdgo.ErrClosed):
		case isInvalidation(e) && (e.Result.Outcome != call.Done || took > maxInvalidateLatency):
			return violation(fmt.Sprintf("%v did not succeed within %v", e.Call.Kind, maxInvalidateLatency), e)
		case e.Result.Outcome != call.Done && mustSucceed(e, queries) && !awaitedBackOff(run, e, calls):
			return violation(fmt.Sprintf("%v returned no value, although its node's database is healthy",
				e.Call.Kind), e)
		// Excuse: a load in an outage may wait for a query that hangs on its own node; see
		// docs/limits.md#shared-loads.
		case waitedInOutage(run, e) && !mayHang(e, queries, 0):
			return violation(fmt.Sprintf("%v waited for the cluster during an outage", e.Call.Kind), e)
		}
	}
	return nil
}

// waitedInOutage reports whether a call on a node without a leader took longer than its query explains.
func waitedInOutage(run *Run, e *Event) bool {
	var limit time.Duration
	// Excuse: a node may wait for a leader until localModeDelay after it was cut off, and a partitioned load for
	// another maxPartitionWait. An outage starts after a second; see docs/limits.md#outages-and-reloads.
	delay := localModeDelay
	if isLoad(e) {
		// Excuse: a load may first wait for earlier loads on its node; see docs/limits.md#shared-loads.
		limit = maxQueryTime + maxOutageWait
	}
	if isLoad(e) && call.IsPartitioned(e.Call.Map) { // it may share a request from before the outage
		delay += maxPartitionWait
	}
	return e.To-e.From > limit && slices.ContainsFunc(run.Outages, func(o Outage) bool {
		from, to := o.after(run, delay)
		return slices.Contains(o.Nodes, e.Node) && from <= e.From && e.From+limit < to
	})
}

// mayHang reports whether a load may wait for a query that hangs on its own node, and started at since or later.
func mayHang(e *Event, queries map[mapKey][]query, since time.Duration) bool {
	hangs := func(q query) bool { return q.startedFor(e, since) && q.to-q.from > maxQueryTime && e.From <= q.to }
	hasHungQuery := func(k mapKey) bool { return slices.ContainsFunc(queries[k], hangs) }
	return isLoad(e) && slices.ContainsFunc(awaitedKeys(e, queries, since), hasHungQuery)
}

// startedFor reports whether q started in the process of e, between since and the end of e.
func (q query) startedFor(e *Event, since time.Duration) bool {
	return q.process == e.process() && since <= q.from && q.from <= e.To
}

// awaitedKeys returns the keys of a load, and the rows of all pages that are built in one batch with its own, by a
// query that started at since or later.
func awaitedKeys(e *Event, queries map[mapKey][]query, since time.Duration) (awaited []mapKey) {
	source, _ := call.SourceOf(e.Call.Map)
	for _, key := range e.Call.Keys {
		awaited = append(awaited, mapKey{e.Call.Map, key})
		if !call.NestsInCache(e.Call.Map) {
			continue
		}
		for _, q := range queries[mapKey{e.Call.Map, key}] {
			for i := 0; q.startedFor(e, since) && i < len(q.batch); i++ {
				awaited = append(awaited, mapKey{source, q.batch[i]})
			}
		}
	}
	return awaited
}

// mayAwaitNestedCall reports whether a load of pages may have joined the load of a more patient caller, which started
// after it arrived. The nested call of that load has the time of that caller, of which it may wait for half.
func mayAwaitNestedCall(e *Event, queries map[mapKey][]query) bool {
	if !call.NestsInCache(e.Call.Map) || e.Result.Loaded {
		return false
	}
	mayOutlast := func(q query) bool {
		return q.startedFor(e, e.From) && q.from+q.timeout/2+maxQueryTime >= e.To
	}
	return slices.ContainsFunc(e.Call.Keys, func(key string) bool {
		return slices.ContainsFunc(queries[mapKey{e.Call.Map, key}], mayOutlast)
	})
}

// mustSucceed reports whether a load must return a value. After half of its timeout, a caller runs its own
// function, whatever hangs elsewhere, unless its node has started a load of the key since it arrived. For the
// exception after several hung queries, see awaitedBackOff.
func mustSucceed(e *Event, queries map[mapKey][]query) bool {
	// Excuse: a query hangs that started on the caller's node during the call, for its key or for the row of a page in
	// the same batch. A caller relies on a load that started after it; see docs/limits.md#waiting-for-a-slow-load.
	//
	// Excuse: the call joins a more patient caller's load of a page, and half of that caller's time outlasts its own. A
	// nested call has the time of that caller; see docs/limits.md#loaded-values. Neither the page nor its row may be
	// partitioned.
	//
	// Excuse: the timeout is below minTimeout. Harness: its query may outlast what is left after half of that time.
	return e.Call.Timeout >= minTimeout && !mayHang(e, queries, e.From) && !mayAwaitNestedCall(e, queries)
}

// after returns the part of the outage that remains after delay, relative to the start of the run.
func (o Outage) after(run *Run, delay time.Duration) (from, to time.Duration) {
	return o.From.Sub(run.Start) + delay, o.To.Sub(run.Start)
}

// checkOutageQueries checks that a node without a leader queries the database no more often than a
// local cache would: once per lifetime of a value, and once per invalidation or write on that node. Each call whose
// query hangs adds one, because later callers must not depend on it.
func checkOutageQueries(run *Run, calls []*Event, queries map[mapKey][]query) *Violation {
	for _, o := range run.Outages {
		from, to := o.after(run, localModeDelay)
		counts := map[processMapKey]int{}
		for key, all := range queries {
			for _, req := range all {
				if from <= req.from && req.from < to && slices.Contains(o.Nodes, req.node) {
					counts[processMapKey{req.process, key}]++
				}
			}
		}
		during := slices.DeleteFunc(slices.Clone(calls), func(e *Event) bool { return e.To < from || e.From > to })
		for k, n := range counts {
			// Excuse: MaxEntries may evict the key, as a local cache would; see
			// docs/types.md#values-that-stay-in-the-process. Harness: it does not see evictions.
			if strings.HasSuffix(k.mapName, call.FewRows) {
				continue
			}
			// Excuse: a load that started before the outage does not cache its result, so it adds a query. So does each
			// of the node's own writes and invalidations, and each call whose query hangs; see
			// docs/limits.md#outages-and-reloads. So does each call that reaches its deadline while its own function
			// runs; see docs/limits.md#canceled-loads.
			limit := 2 + int((to-from)/localLifetime(k.mapName))
			own := slices.DeleteFunc(slices.Clone(during), func(e *Event) bool {
				rewrites := e.Call.Kind == call.Rewrite && k.mapKey == mapKey{e.Call.Map, e.Call.Keys[0]}
				if e.process() == k.process && (rewrites || slices.Contains(invalidatedBy(e), k.mapKey)) {
					limit++
					return false
				}
				source, _ := call.SourceOf(e.Call.Map)
				readsMap := e.Call.Map == k.mapName || (call.NestsInCache(e.Call.Map) && source == k.mapName)
				return e.process() != k.process || !readsMap || !slices.Contains(e.Call.Keys, k.key)
			})
			limit += len(only(own, func(e *Event) bool { return e.Call.Delay > maxQueryTime || timedOutLoading(e) }))
			if n > limit {
				return violation(fmt.Sprintf("a node without a leader queried one key %d times, want at most %d", n,
					limit), own...)
			}
		}
	}
	return nil
}

// timedOutLoading reports whether a call has run its function, and has then failed at its deadline.
func timedOutLoading(e *Event) bool {
	return e.Result.Loaded && e.failedWith(imdgo.ErrTimeout) && e.To-e.From >= e.Call.Timeout
}

// localLifetime returns how long a node without a leader serves a value that it has loaded, before it queries
// the database again.
func localLifetime(name string) time.Duration {
	switch {
	case strings.HasSuffix(name, call.BoundedRows):
		return call.MaxStaleness
	case strings.HasSuffix(name, call.RefreshedRows):
		return call.RowRefreshAfter
	}
	return localTTL
}
