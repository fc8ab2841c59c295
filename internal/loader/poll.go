package loader

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/lease"
	"github.com/inelpandzic/imdgo/internal/panics"
)

// pollGrace is how long a fetch continues its long polls after one of them has yielded. The keys that another node's
// batch has released in several shards are thus loaded together.
const pollGrace = 10 * time.Millisecond

var errInterrupted = errors.New("poll interrupted")

// poll waits for the loads of other nodes. It is not canceled when the callers leave. Otherwise the leader
// could grant a lease after this node had sent the request to release it.
func (f *fetch) poll(ctx context.Context) {
	ctx, interrupt := context.WithCancel(ctx)
	defer interrupt()
	hedgeAt, isLong := f.startPoll(interrupt)
	f.acquire(func(b *batch) (lease.Response, error) {
		r, err := b.lease.Await(ctx, f.timeout, keysOf(b.calls), oldVersions(b.calls), hedgeAt)
		if err != nil && ctx.Err() != nil {
			return r, errInterrupted
		}
		hasYielded := err != nil || slices.ContainsFunc(r.Statuses, isDecided)
		if hasYielded && isLong {
			f.endPoll()
			panics.AfterFunc(f.group.store.Fail, pollGrace, interrupt)
		}
		return r, err
	})
}

func isDecided(s lease.Status) bool { return s != lease.Busy }

// startPoll returns when to request a hedge, and whether the leader may hold the request back; see [lease.Load.Await].
func (f *fetch) startPoll(interrupt context.CancelFunc) (hedgeAt time.Time, isLong bool) {
	f.group.mu.Lock()
	defer f.group.mu.Unlock()
	f.interrupt = interrupt
	f.hedgeAt = f.hedgeTime()
	now := time.Now()
	f.responseDue = now.Add(lease.PollInterval)
	if f.hedgeAt.After(now) {
		f.responseDue = earlier(f.responseDue, f.hedgeAt)
	} else if !f.hedged {
		f.hedged = true
		f.responseDue = now
	}
	f.wakeCallers()
	return f.hedgeAt, f.responseDue.After(now)
}

// hedgeTime returns the earliest time to hedge among the callers that need one. The caller holds Group.mu.
func (f *fetch) hedgeTime() time.Time {
	at := never
	if !f.canLoad() {
		return at
	}
	seen := make(map[*request]bool)
	for _, c := range callsIn(f.waiting) {
		for _, w := range c.keyState.waiters {
			r := w.request
			if !seen[r] && w.needsHedge() && slices.Contains(w.calls, c) {
				seen[r] = true
				r.inherit()
				at = earlier(at, r.hedgeAt)
			}
		}
	}
	return at
}

// hedgeBy interrupts the current poll if it would otherwise delay the hedge beyond t. The caller holds Group.mu.
func (f *fetch) hedgeBy(t time.Time) {
	isLate := t.Before(f.hedgeAt) && t.Before(f.responseDue)
	if isLate && f.canLoad() {
		f.interrupt()
	}
}

// endPoll records that the fetch no longer waits for another node's load, but for the cluster, if at all.
func (f *fetch) endPoll() {
	f.group.mu.Lock()
	defer f.group.mu.Unlock()
	f.responseDue = earlier(f.responseDue, time.Now())
	f.wakeCallers()
}

// pollDuringLoad polls for the remaining keys while the function runs, so that their callers need not wait for it.
// The keys that become free are left to those callers.
func (f *fetch) pollDuringLoad(ctx context.Context) {
	for len(f.waiting) > 0 && ctx.Err() == nil {
		f.poll(ctx)
		releaseLeases(f.ready...)
		f.group.finish(callsIn(f.ready), &result{err: errDropped})
		f.ready = nil
	}
}
