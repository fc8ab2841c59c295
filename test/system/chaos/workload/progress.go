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
	// leaseTTL is how long a load lease remains valid after the node that holds it has died.
	leaseTTL = time.Second
	// maxInvalidateLatency is the maximum duration of an Invalidate call.
	maxInvalidateLatency = time.Second
	// localModeDelay is the time from the start of an outage until a node acts as a local cache, with a
	// margin.
	localModeDelay = 1100 * time.Millisecond
	// noWaitDelay is the time from the start of an outage until the node's earlier requests to the leader
	// have also timed out.
	noWaitDelay = 2500 * time.Millisecond
	// maxOutageWait is how long a call may wait for the cache once noWaitDelay has passed.
	maxOutageWait = 100 * time.Millisecond
	// localTTL is how long a node keeps a value that it has loaded during an outage.
	localTTL = 10 * time.Second
)

// minTimeout returns a timeout within which GetOrLoad on the named map must return a value, whatever the
// faults. A call may need four consecutive responses from other nodes. It waits up to 100 ms for each, or
// up to a second for a partitioned map.
func minTimeout(name string) time.Duration {
	if call.IsPartitioned(name) {
		return 5 * time.Second
	}
	return 2 * time.Second
}

// query is a [call.Query] for one key.
type query struct {
	process
	from, to time.Duration // start and end, relative to the start of the run
}

// queriesOf returns the queries that the calls report.
func queriesOf(run *Run, calls []*Event) map[mapKey][]query {
	all := map[mapKey][]query{}
	for _, e := range calls {
		for _, req := range e.Result.Queries {
			from := time.Unix(0, req.Version).Sub(run.Start)
			for _, key := range req.Keys {
				k := mapKey{e.Call.Map, key}
				all[k] = append(all[k], query{e.process(), from, from + req.Delay})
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
		switch took := e.To - e.From; {
		case e.Result.Halted || strings.Contains(e.Result.Error, imdgo.ErrClosed.Error()):
		case isInvalidation(e) && (e.Result.Outcome != call.Done || took > maxInvalidateLatency):
			return violation(fmt.Sprintf("%v did not succeed within %v", e.Call.Kind, maxInvalidateLatency), e)
		case isLoad(e) && mayHang(e, queries):
		case e.Result.Outcome != call.Done && e.Call.Timeout >= minTimeout(e.Call.Map):
			return violation(fmt.Sprintf("%v returned no value, although its node's database is healthy",
				e.Call.Kind), e)
		case took > maxQueryTime+maxOutageWait && slices.ContainsFunc(run.Outages, func(o Outage) bool {
			from, to := o.after(run, noWaitDelay)
			return slices.Contains(o.Nodes, e.Node) && from <= e.From && e.From+maxQueryTime+maxOutageWait < to
		}):
			return violation(fmt.Sprintf("%v waited for the cluster during an outage", e.Call.Kind), e)
		}
	}
	return nil
}

// mayHang reports whether a load may be waiting for a database query that hangs. That is the case if a query for
// its key hangs on its own node. If a query hangs on another node, the cluster allows one additional query. If a
// third node ran that query, the load may be stuck too, because that node may also hang or die.
func mayHang(e *Event, queries map[mapKey][]query) bool {
	for _, key := range e.Call.Keys {
		others := map[process]bool{}
		hangs := false
		for _, req := range queries[mapKey{e.Call.Map, key}] {
			switch slow := req.to-req.from > maxQueryTime; {
			case req.from > e.To || req.to+leaseTTL < e.From:
			case req.process != e.process():
				others[req.process] = true
				hangs = hangs || slow
			case slow:
				return true
			}
		}
		if hangs && len(others) > 1 {
			return true
		}
	}
	return false
}

// after returns the part of the outage that remains after delay, relative to the start of the run.
func (o Outage) after(run *Run, delay time.Duration) (from, to time.Duration) {
	return o.From.Sub(run.Start) + delay, o.To.Sub(run.Start)
}

// checkOutageQueries checks that a node without a leader queries the database no more often than a
// local cache would: once per lifetime of a value, and once per invalidation on that node.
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
			// Allow one extra query: a load that started before the outage does not cache its result.
			limit := 2 + int((to-from)/localLifetime(k.mapName))
			own := slices.DeleteFunc(slices.Clone(during), func(e *Event) bool {
				if e.process() == k.process && slices.Contains(invalidatedBy(e), k.mapKey) {
					limit++
					return false
				}
				return e.process() != k.process || e.Call.Map != k.mapName || !slices.Contains(e.Call.Keys, k.key)
			})
			if n > limit {
				return violation(fmt.Sprintf("a node without a leader queried one key %d times, want at most %d", n,
					limit), own...)
			}
		}
	}
	return nil
}

// localLifetime returns how long a node without a leader serves a value that it has loaded.
func localLifetime(name string) time.Duration {
	switch {
	case strings.HasSuffix(name, call.BoundedRows):
		return call.MaxStaleness
	case strings.HasSuffix(name, call.RefreshedRows):
		return call.RowTTL
	}
	return localTTL
}
