package loader

import (
	"slices"
	"time"
)

// In a map with RefreshAfter, a waiter whose value is in doubt keeps that value as its fallback. It returns the
// fallback if the reload fails, or takes half of its time.

// fallBackAt returns when the waiters of r stop waiting for their reloads. The caller holds Group.mu.
func (r *request) fallBackAt() time.Time { return r.arrival.Add(r.deadline.Sub(r.arrival) / 2) }

// fallBack makes w's fallback its outcome, unless it has a better one or should wait for that. It reports whether it
// did. The caller holds Group.mu.
func (w *waiter) fallBack(now time.Time) bool {
	if w.fallback == nil || (w.call != nil && !w.result.failed) {
		return false
	}
	r := w.request
	isCoolingDown := slices.ContainsFunc(w.keyState.calls, func(c *call) bool { return c.coolsDown })
	if w.call == nil && !isCoolingDown && now.Before(r.fallBackAt()) {
		return false
	}
	for _, c := range w.calls { // a source that is slower than the cache's timeout could otherwise never be reloaded
		c.fetch.runsUntil = later(c.fetch.runsUntil, r.deadline)
	}
	w.call = nil
	w.result = *w.fallback
	return true
}

// hasFallback reports whether the caller whose function c runs does not receive its errors.
func (c *call) hasFallback() bool { return c.owner != nil && c.owner.fallback != nil }

// noteResult keeps the value of the outer load out of the cache, if res may have missed a lost invalidation.
func (r *request) noteResult(res *result) {
	if r.outer == nil || !res.precedesGap {
		return
	}
	r.group.mu.Lock()
	defer r.group.mu.Unlock()
	r.outer.precedesGap = true
}
