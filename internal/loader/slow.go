package loader

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
)

// Suppose that a report takes 12 s, and its callers have no deadline, as in net/http. A local cache would let them
// wait, so they must not fail after the cache's timeout of 10 s. But the query may just as well hang on a dead
// connection, where a retry would help. Or it may wait for a locked row, where each retry takes one more connection,
// until the pool is empty. The loader cannot tell which.
//
// So callers without a deadline wait for up to five minutes, and the first load keeps running. When that is 5 s old,
// half of the timeout, one other caller retries. Each time its age doubles, a new retry replaces the previous one:
//
//	first load  ├───────────────────────────────────────────────▶
//	retries          ├────┼─────────┼───────────────────┼───────▶
//	            0    5    10        20                  40 s
//
// An unchanged key thus takes two connections, and in the end a retry gets enough time for a slow query too.

// maxLoadTime is how long a call without a deadline waits. It only ends a query that hangs, or a cycle of loads.
const maxLoadTime = 5 * time.Minute

var errLoadTimeout = fmt.Errorf("%w: the load function hangs or is very slow: give its query a timeout, or to wait "+
	"longer, pass a context with a later deadline", errs.WithCause(errs.ErrTimeout, context.DeadlineExceeded))

// untilNextCheck returns how long a late request may sleep, if its context has no deadline. It wakes when a retry is
// due, and every few seconds in case another node has stored a value.
func (r *request) untilNextCheck(waiting []*waiter) time.Duration {
	waited := r.half() + time.Since(r.halfTime)
	limit := min(waited, maxBackOff, time.Until(r.expiry))
	r.group.mu.Lock()
	defer r.group.mu.Unlock()
	for _, w := range waiting {
		for _, fl := range r.group.keys[r.key(w.Key)].flights {
			if d := r.untilRetry(fl); d > 0 {
				limit = min(limit, d)
			}
		}
	}
	return limit
}

// The remaining functions require Group.mu.

// untilRetry returns how much longer r, which has no deadline, waits for the load of fl before it retries. The result
// is not positive if that load has yet to start.
//
// A nested call skips the doubling while no retry runs. The retries of its outer load double in step, so it would
// otherwise start each of its own just as the outer one is canceled.
func (r *request) untilRetry(fl *flight) time.Duration {
	isRetry := func(other *flight) bool { return other != fl && other.isLoading() }
	if r.isNested && !slices.ContainsFunc(r.group.keys[r.key(fl.Key)].flights, isRetry) {
		return time.Until(fl.fetch.loadStart.Add(r.half()))
	}
	return time.Until(fl.fetch.loadStart.Add(max(r.half(), fl.retryAge)))
}

// doubleRetryAge records that a caller without a deadline has started a retry of fl. The interval is limited, because
// a refresh can hang for much longer than such callers wait.
func (fl *flight) doubleRetryAge(now time.Time) {
	age := now.Sub(fl.fetch.loadStart)
	fl.retryAge = age + min(age, maxLoadTime/2)
}

// cancelRetries cancels the loads of the key that no deadline will end, except for the first one.
func (w *waiter) cancelRetries() {
	r := w.request
	isFirst := true
	for _, fl := range r.group.keys[r.key(w.Key)].flights {
		if !fl.isLoading() || !w.hasUseFor(fl) {
			continue
		}
		if !isFirst && fl.fetch.lacksDeadline() {
			fl.fetch.abandon()
		}
		isFirst = false
	}
}

// lacksDeadline reports whether f runs for a caller without a deadline.
func (f *fetch) lacksDeadline() bool { return !f.isRefresh() && !f.owner.hasDeadline }

// isStillNeeded reports whether a first load whose own caller has left must keep running, because others without a
// deadline wait for it. Nested calls do not count, or a cycle of loads could keep itself alive.
func (f *fetch) isStillNeeded() bool {
	if f.isFinished || time.Since(f.loadStart) >= maxLoadTime {
		return false
	}
	waitsLong := func(w *waiter) bool { return !w.request.hasDeadline && !w.request.isNested }
	return slices.ContainsFunc(f.flights, func(fl *flight) bool {
		isUseful := fl.isLoading() && !fl.hasEnded && !fl.hasOldValue()
		return isUseful && slices.ContainsFunc(f.group.keys[f.key(fl.Key)].waiters, waitsLong)
	})
}

// timeWithoutOwner returns how long after its start a load may run if its caller has left.
//
// That is normally the cache's timeout. But with RefreshAfter, the callers of a slow reload all leave with the old
// value, so it would never finish. It gets twice the time of the map's longest recent load, even a canceled one.
func (f *fetch) timeWithoutOwner() time.Duration {
	timeout := f.Store.Config.Timeout
	if !slices.ContainsFunc(f.flights, (*flight).hasOldValue) {
		return timeout
	}
	longest := time.Duration(f.loadTimes.longest.Load())
	return max(timeout, min(2*longest, maxLoadTime))
}
