package loader

import (
	"context"
	"time"

	"github.com/inelpandzic/imdgo/internal/guard"
)

// never is later than any deadline.
var never = time.Unix(1<<40, 0)

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// A schedule divides the time of a caller.
type schedule struct {
	hedgeAt    time.Time // at half of the time, its node requests the cluster's hedge
	takeOverAt time.Time // at three quarters, it runs its own function
	deadline   time.Time
}

var unscheduled = schedule{never, never, never}

func newSchedule(start, deadline time.Time) schedule {
	quarter := deadline.Sub(start) / 4
	return schedule{hedgeAt: start.Add(2 * quarter), takeOverAt: start.Add(3 * quarter), deadline: deadline}
}

// merge returns the schedule that is early enough for both s and o.
func (s schedule) merge(o schedule) schedule {
	return schedule{earlier(s.hedgeAt, o.hedgeAt), earlier(s.takeOverAt, o.takeOverAt), earlier(s.deadline, o.deadline)}
}

// precedes reports whether s has something to do before o.
func (s schedule) precedes(o schedule) bool {
	return s.hedgeAt.Before(o.hedgeAt) || s.takeOverAt.Before(o.takeOverAt)
}

// outerKey is the key under which the context of a load function holds its fetch.
type outerKey struct{ group *Group }

// A timing holds the times of a request. A nested request is one that a load function makes. It works for the outer
// callers, who wait for that function, directly or through other nested requests. They come and go, so its times
// change.
type timing struct {
	arrival     time.Time
	own         schedule // by the caller's deadline, or else by the cache's timeout
	hasDeadline bool
	outer       *fetch  // whose function made the request; nil unless it is nested
	outerBudget *budget // that of the caller whose function made the request, unless it had left
	// minExpiry is when the request times out if no outer caller allows more. Deeper requests inherit it, so that a
	// cycle of loads cannot keep itself alive.
	minExpiry time.Time

	// Guarded by Group.mu.
	schedule
	lastSeen schedule  // at the request's last step
	expiry   time.Time // when the request times out
}

// newTiming returns the times of a request that arrives now. ctx is the guarded form of callerCtx.
func (g *Group) newTiming(ctx, callerCtx context.Context, now time.Time) timing {
	deadline, hasDeadline := ctx.Deadline()
	if !hasDeadline {
		deadline = now.Add(g.timeout)
	}
	own := newSchedule(now, deadline)
	t := timing{arrival: now, own: own, hasDeadline: hasDeadline, schedule: own, expiry: deadline}
	if outer, ok := guard.Value(callerCtx, outerKey{g}).(*fetch); ok {
		g.nest(&t, outer, now)
	}
	return t
}

// nest makes t the timing of a nested request, unless the context has outlived its load function.
func (g *Group) nest(t *timing, outer *fetch, now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !outer.isLoading() {
		return
	}
	t.outer = outer
	if outer.hasOwner() {
		t.outerBudget = outer.owner.allowance.total
	}
	t.minExpiry = later(t.own.deadline, now.Add(g.timeout))
	if outer.owner != nil && outer.owner.outer != nil {
		t.minExpiry = outer.owner.minExpiry
	}
	t.inherit()
	t.lastSeen = t.schedule
}

// inherit updates the times of a nested request. It hedges early enough for each outer caller, and lasts as long as
// the most patient. The caller holds Group.mu.
func (t *timing) inherit() {
	if t.outer == nil || !t.outer.isLoading() {
		return
	}
	s := unscheduled
	t.expiry = t.minExpiry
	seen := map[*fetch]bool{t.outer: true}
	for queue := []*fetch{t.outer}; len(queue) > 0; queue = queue[1:] {
		for r := range queue[0].callers {
			if r.outer == nil || r.hasDeadline {
				s = s.merge(r.own)
			}
			if r.outer == nil {
				t.expiry = later(t.expiry, r.own.deadline)
			} else if !seen[r.outer] {
				seen[r.outer] = true
				queue = append(queue, r.outer)
			}
		}
	}
	if t.hasDeadline || s == unscheduled {
		s = s.merge(t.own)
	}
	t.schedule = s
}

// timesOutAt returns when the request times out, unless its context is done by then. The caller holds Group.mu.
func (t *timing) timesOutAt() time.Time {
	if t.hasDeadline && !t.expiry.Before(t.own.deadline) {
		return never
	}
	return t.expiry
}

// hurryNested wakes the requests of f's function that would be too late for a caller with the schedule s. They notice
// all other changes of their outer callers when they next wake. The caller holds Group.mu.
func (f *fetch) hurryNested(s schedule) {
	for r := range f.nested {
		if s.precedes(r.schedule) {
			r.wake()
		}
	}
}
