package loader

import (
	"sync"
	"time"
)

// An allowance is the time that a request may still spend on waiting for responses of the cluster.
type allowance struct {
	left        time.Duration
	perResponse time.Duration // 0 once the request's lookup has timed out
	total       *budget       // that of the outermost request: own, unless the request is nested
	own         budget
}

// init grants a third of the time that a request has. outer is the budget of its outer caller, or nil. If that is
// spent, the request still gets a hundredth of its time, so that a failed partition does not make it miss the entries
// of the others.
func (a *allowance) init(available, perResponse time.Duration, outer *budget) {
	a.left = available / 3
	a.perResponse = perResponse
	a.own.left = a.left
	a.total = &a.own
	if outer != nil {
		a.left = min(a.left, max(outer.remaining(), available/100))
		a.total = outer
	}
}

// timeout returns how long to wait for the next response.
func (a *allowance) timeout() time.Duration { return max(0, min(a.left, a.perResponse)) }

// fetchTimeout returns how long to wait for responses that a fetch awaits, with timeouts of its own.
func (a *allowance) fetchTimeout() time.Duration {
	if a.timeout() == 0 {
		return 0
	}
	return a.left
}

// spend deducts the time since start, which may be in the future.
func (a *allowance) spend(start time.Time) {
	a.left -= max(0, time.Since(start))
	a.total.spend(start)
}

// A budget is the time that a request and all those nested in it may still wait for the cluster. Concurrent waits
// count once.
type budget struct {
	mu         sync.Mutex
	left       time.Duration
	spentUntil time.Time
}

func (b *budget) remaining() time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.left
}

// spend deducts the time since start, which may be in the future.
func (b *budget) spend(start time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	if start.Before(now) {
		b.left -= now.Sub(later(start, b.spentUntil))
		b.spentUntil = now
	}
}
