package loader

import (
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
)

// A waiter represents one key that a request is waiting for.
type waiter struct {
	hit
	index   int // the key's index in the caller's slice
	request *request
	version uint64 // the version of the key's group when the request joined a running load; otherwise 0

	isReload bool    // the key has a value, but that is in doubt
	fallback *result // that value, if the waiter may return it after all; see fallBack

	// The outcome. It is set when the waiter leaves with a result.
	call     *call // nil if the result is the fallback
	result   result
	sequence uint64 // that of the call

	// Guarded by Group.mu.
	keyState  *keyState
	position  int     // in keyState.waiters
	calls     []*call // the calls that it waits for, in the order in which it joined them
	staleUpTo uint64  // the calls up to this sequence number are too old for it
	hurried   bool    // its calls have ended without a result for it, so it no longer waits for other nodes
	retries   bool    // its key is part of request.retryHash
	hasLeft   bool
}

// retry returns a waiter for another attempt, which disregards the calls up to a sequence number.
func (w *waiter) retry(staleUpTo uint64) *waiter {
	return &waiter{hit: w.hit, index: w.index, request: w.request, isReload: w.isReload, fallback: w.fallback,
		staleUpTo: staleUpTo, hurried: true}
}

// The methods in the rest of this file require Group.mu.

// isStale reports whether w must not take the value of c, if it does not wait for c already.
func (w *waiter) isStale(c *call) bool { return c.sequence <= w.staleUpTo || !c.isCurrent() }

// mayShare reports whether c loads a value of w's type, and is not known to be too old for w.
func (w *waiter) mayShare(c *call) bool {
	return c.fetch.signature == w.request.signature && c.sequence > w.staleUpTo
}

// predates reports whether w waits only for loads that were too old for the owner of c.
func (w *waiter) predates(c *call) bool {
	isShared := func(o *call) bool { return o.state >= starting && o != c && !c.owner.isStale(o) }
	return c.owner != nil && w.hasLoad() && !slices.ContainsFunc(w.calls, isShared)
}

// isInCycle reports whether w is nested in a load of its own key. If it replaced a load, so would the next turn of
// the cycle, without end.
func (w *waiter) isInCycle() bool {
	hasKey := func(c *call) bool { return c.keyState.key == w.keyState.key }
	for r := w.request; r != nil && r.outer != nil; r = r.outer.owner {
		if slices.ContainsFunc(r.outer.calls, hasKey) {
			return true
		}
	}
	return false
}

// hasLoad reports whether w waits for a load on this node.
func (w *waiter) hasLoad() bool {
	return slices.ContainsFunc(w.calls, func(c *call) bool { return c.state >= starting })
}

// needsHedge reports whether w has nothing to turn to if the load on another node hangs.
func (w *waiter) needsHedge() bool { return w.fallback == nil && !w.hasLoad() }

// dueAt returns when w stops relying on its calls, and starts one with its own function. That is at three quarters of
// its time, unless the node has started a load since it arrived, and immediately if it has no calls.
func (w *waiter) dueAt(now time.Time) time.Time {
	r := w.request
	if slices.ContainsFunc(w.calls, func(c *call) bool { return c.startedAfter(r.sequence) }) {
		return never
	}
	if w.hasLoad() {
		return r.takeOverAt
	}
	due := now
	for _, c := range w.calls {
		due = later(due, w.reliesOnUntil(c.fetch, now))
	}
	return due
}

func (w *waiter) isDue(now time.Time) bool { return !w.dueAt(now).After(now) }

// reliesOnUntil returns how long w waits for a fetch that is acquiring its key.
func (w *waiter) reliesOnUntil(f *fetch, now time.Time) time.Time {
	r := w.request
	until := r.takeOverAt
	switch {
	case f.mode == acquireOnce && !f.responseDue.Before(until): // it has taken over already
		until = never
	case f.mode == awaitOthers && w.hurried:
		until = now
	case !f.canLoad(): // it would have no use for a hedge
		until = r.hedgeAt
	}
	allowanceEnds := later(f.responseDue, now).Add(r.allowance.fetchTimeout())
	return earlier(until, allowanceEnds)
}

// mode returns how much a call that w starts now may wait for the cluster.
func (w *waiter) mode(now time.Time) mode {
	r := w.request
	isLate := !now.Before(r.takeOverAt)
	switch {
	case r.allowance.timeout() == 0, isLate && len(w.calls) > 0:
		return skipLeases
	case isLate, w.hurried:
		return acquireOnce
	}
	return awaitOthers
}

// accepts reports whether the result of c, which has one, ends w's wait. It is false for the errors of other callers.
func (w *waiter) accepts(c *call) bool {
	r := w.request
	res := &c.result
	if r.outer != nil && res.precedesGap && c.start.At.IsZero() { // the call has found a value for a less strict caller
		return false
	}
	if c.owner == w {
		return res.err != errDropped
	}
	// A lookup from before the request may have found an entry just before its removal. Not even Eventual
	// consistency permits that: the caller may be a load function that started after the removal, and would then
	// derive its value from a stale one. A load from before the request has been confirmed; see request.confirm.
	mayBeStale := c.start.At.IsZero() && c.sequence <= r.sequence
	needsOwnError := !res.found && !r.source.isMany() // GetOrLoad returns its function's error
	return res.err == nil && !mayBeStale && !needsOwnError
}

// sharesFailure reports whether another caller's call has failed as w's own function would. That takes a load of the
// same keys, because any key can fail a batch.
func (w *waiter) sharesFailure(c *call) bool {
	r := w.request
	f := c.fetch
	switch {
	case c.result.err == nil, c.result.err == errDropped, f.isRefresh:
		return false
	case c.result.panic != nil:
		return true
	case r.source.isMany() != f.source.isMany():
		return false
	}
	return !r.source.isMany() || (w.retries && f.retryHash == r.retryHash)
}

// collect sets w's outcome if one of its calls has a result for it, and reports whether it did. Otherwise it leaves
// the calls that have ended.
func (w *waiter) collect(now time.Time) bool {
	for _, c := range slices.Backward(w.calls) {
		if c.state >= storing && w.accepts(c) {
			w.take(c)
			return true
		}
	}
	var failed *call
	for i := len(w.calls) - 1; i >= 0; i-- {
		c := w.calls[i]
		if c.state < storing {
			continue
		}
		if w.sharesFailure(c) {
			failed = c
		} else if !w.retries && c.result.err != errDropped {
			w.retries = true
			w.request.retryHash += hashOf(w.Key)
		}
		w.request.group.detach(w, c)
		w.hurried = w.hurried || len(w.calls) == 0
	}
	// While another call may still succeed in time, w waits for that one.
	if failed == nil || !w.isDue(now) {
		return false
	}
	w.take(failed)
	return true
}

func (w *waiter) take(c *call) {
	w.call = c
	w.result = c.result
	w.sequence = c.sequence
}

// hashOf returns a key's term in the hash of a set of keys, which is their sum.
func hashOf(key string) uint64 { return xxhash.Sum64String(key) | 1 }
