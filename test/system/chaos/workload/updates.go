package workload

import (
	"fmt"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// updates checks that each Update and Increment is applied exactly once, and in call order. Each call adds
// 1. Some update functions abort by returning an error; they must still have seen the latest value.
//
// A call that is applied twice could be mistaken for a call of unknown outcome that was applied. To limit
// that, the clients soon move to new keys, and in the map call.Tallies, each value lists the IDs of the
// updates that it includes.
type updates struct{ lastID atomic.Int64 }

// callsPerKey is the number of calls after which the clients use the next key.
const callsPerKey = 100

// Clients implements [Workload].
func (w *updates) Clients() []func(*Client) {
	return []func(*Client){w.add, w.add, w.add, w.add, w.add}
}

func (w *updates) add(c *Client) {
	for c.Next() {
		req := call.Call{Kind: call.Update, Map: c.maybePartitioned(call.Tallies), Value: w.lastID.Add(1)}
		req.Keys = []string{fmt.Sprint(req.Value / callsPerKey)}
		switch c.IntN(4) {
		case 0:
			req.Map = c.maybePartitioned(call.Sums)
			req.Kind = call.Increment
		case 1:
			req.Map = c.maybePartitioned(call.Sums)
		}
		c.DoOnAny(req)
		if c.IntN(4) == 0 { // another node may still hold the old value
			req.Kind = call.Update
			req.Abort = true
			req.Value = 0
			c.DoOnAny(req)
		}
	}
}

// Finish implements [Workload].
func (w *updates) Finish(c *Client) {
	for i := range w.lastID.Load()/callsPerKey + 1 {
		for _, name := range []string{call.Tallies, call.Sums} {
			c.DoOnAny(call.Call{
				Kind:    call.Update,
				Map:     c.maybePartitioned(name),
				Keys:    []string{fmt.Sprint(i)},
				Abort:   true,
				Timeout: finalTimeout,
			})
		}
	}
	c.inspectPartitions()
}

// mapKey is a key of a map.
type mapKey struct{ mapName, key string }

// Check implements [Workload].
func (w *updates) Check(_ *Run, calls []*Event) *Violation {
	var keys []mapKey
	byKey := map[mapKey][]*Event{}
	for _, e := range survivingCalls(calls) {
		k := mapKey{e.Call.Map, e.Call.Keys[0]}
		byKey[k] = append(byKey[k], e)
		if len(byKey[k]) == 1 {
			keys = append(keys, k)
		}
	}
	for _, k := range keys {
		if v := checkUpdateIDs(byKey[k]); v != nil {
			return v
		}
		if v := checkSums(byKey[k]); v != nil {
			return v
		}
	}
	return nil
}

// checkSums checks the sums that the calls on one key returned.
func checkSums(calls []*Event) (found *Violation) {
	var reached lowerBound
	var possible int64 // the number of started calls that may have been applied
	required := map[*Event]lowerBound{}
	producedBy := map[int64]*Event{}
	chronological(calls, func(e *Event) {
		required[e] = reached
		if !e.Call.Abort && e.Result.Outcome != call.Rejected {
			possible++
		}
	}, func(e *Event) {
		if e.Result.Outcome != call.Done || found != nil {
			return
		}
		switch sum, bound := e.Result.Value, required[e]; {
		case sum > possible:
			found = violation(fmt.Sprintf("a sum is %d after at most %d additions", sum, possible), calls...)
		case e.Call.Abort && sum < bound.value:
			found = violation(fmt.Sprintf("Update returned an error for the stale value %d", sum), bound.cause, e)
		case e.Call.Abort:
		case producedBy[sum] != nil:
			found = violation(fmt.Sprintf("two additions returned %d", sum), producedBy[sum], e)
		case sum <= bound.value:
			found = violation(fmt.Sprintf("an addition to %d returned %d", bound.value, sum), bound.cause, e)
		default:
			producedBy[sum] = e
		}
		reached.raise(e.Result.Value, e)
	})
	return found
}

// checkUpdateIDs checks that all results for one key agree on which update produced which sum.
func checkUpdateIDs(calls []*Event) *Violation {
	byID := map[int64]*Event{}
	for _, e := range calls {
		byID[e.Call.Value] = e
	}
	sumOf := map[int64]lowerBound{}
	idOf := map[int64]lowerBound{} // each with the call that reported it
	for _, e := range calls {
		for i := 0; e.Result.Outcome == call.Done && i < len(e.Result.UpdateIDs); i++ {
			id := e.Result.UpdateIDs[i]
			sum := e.Result.Value - int64(i)
			switch update, s, t := byID[id], sumOf[id], idOf[sum]; {
			case update == nil || update.Result.Outcome == call.Rejected:
				return violation(fmt.Sprintf("update %d counts, although it was rejected", id), update, e)
			case s.cause != nil && s.value != sum:
				return violation(fmt.Sprintf("update %d counts twice", id), update, s.cause, e)
			case t.cause != nil && t.value != id:
				return violation(fmt.Sprintf("two updates produced %d", sum), t.cause, e)
			}
			sumOf[id] = lowerBound{sum, e}
			idOf[sum] = lowerBound{id, e}
		}
	}
	return nil
}
