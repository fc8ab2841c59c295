package loader

import (
	"context"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// A step visits all remaining keys of a request under Group.mu. If more than manyKeys remain, and their results arrive
// one by one, the request lets them accumulate for pausePerKey each. Its time would otherwise be quadratic.
const (
	manyKeys    = 256
	pausePerKey = 200 * time.Nanosecond
)

// wake makes r take another step.
func (r *request) wake() { wait.Notify(r.woken) }

// wait starts the calls that are due, until each waiter has an outcome or one has failed.
func (r *request) wait(waiters []*waiter) (failed *waiter, err error) {
	g := r.group
	defer errs.Catch(g.store.Fail, &err)
	running := g.join(r, waiters)
	defer g.leave(r, waiters)
	r.confirm(running)
	timer := time.NewTimer(g.timeout)
	defer timer.Stop()
	p := progress{waiting: slices.Clone(waiters)}
	for {
		before := len(p.waiting)
		p = g.step(r, p.waiting)
		if p.failed != nil && p.failed.isReload && !p.failed.result.failed { // its entry is being removed
			r.awaitStores([]*waiter{p.failed}, timer)
		}
		if p.failed != nil || p.err != nil {
			return p.failed, p.err
		}
		if len(p.waiting) == 0 {
			break
		}
		if n := len(p.waiting); n > manyKeys && n < before {
			wait.Sleep(r.ctx, time.Duration(n)*pausePerKey)
		}
		timer.Reset(time.Until(p.nextStep))
		select {
		case <-r.woken:
		case <-timer.C:
		case <-r.ctx.Done():
		}
		r.allowance.spend(p.responseDue)
	}
	r.awaitStores(waiters, timer)
	r.takeWinners(waiters)
	return nil, nil
}

// progress is the state of a request after a step.
type progress struct {
	waiting     []*waiter // those without an outcome
	failed      *waiter   // one whose outcome is an error
	err         error     // set if the request has timed out
	nextStep    time.Time // at the latest
	responseDue time.Time // from then on, the request waits for a response of the cluster
}

// add records that w keeps waiting. The caller holds Group.mu.
func (p *progress) add(w *waiter) {
	p.waiting = append(p.waiting, w)
	if w.fallback != nil {
		p.nextStep = earlier(p.nextStep, w.request.fallBackAt())
	}
}

// step collects the results of r's waiters, and starts one fetch for those that are due.
func (g *Group) step(r *request, waiters []*waiter) progress {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	r.updateTimes(waiters)
	r.updateOrphan(waiters)
	p := progress{waiting: waiters[:0], nextStep: earlier(r.timesOutAt(), now.Add(g.timeout)), responseDue: never}
	for _, w := range waiters {
		collected := w.collect(now)
		fellBack := w.fallBack(now)
		if !collected && !fellBack {
			p.add(w)
			continue
		}
		g.withdraw(w)
		if w.result.err != nil {
			return progress{failed: w}
		}
	}
	switch {
	case len(p.waiting) == 0:
	case r.ctx.Err() != nil:
		p.err = errs.WithContext(r.ctx, errs.ErrTimeout)
	case !now.Before(r.timesOutAt()):
		p.err = errs.WithCause(errs.ErrTimeout, context.DeadlineExceeded)
	case !r.isLoading: // a caller's function need not be safe for concurrent use
		g.startDue(r, p.waiting, now)
		p.plan(now)
	}
	return p
}

// updateTimes applies the changes among the outer callers to r, and to the requests that are nested in the loads that r
// waits for. The caller holds Group.mu.
func (r *request) updateTimes(waiters []*waiter) {
	r.inherit()
	isEarlier := r.precedes(r.lastSeen)
	r.lastSeen = r.schedule
	if !isEarlier {
		return
	}
	for _, w := range waiters {
		for _, c := range w.calls {
			c.fetch.hurryNested(r.schedule)
		}
	}
}

// updateOrphan notices that the caller whose function made r has left. r keeps waiting, but other callers may now
// replace its loads, and those of the requests nested in them. The caller holds Group.mu.
func (r *request) updateOrphan(waiters []*waiter) {
	if r.outer == nil || r.isOrphan || r.outer.hasOwner() {
		return
	}
	r.isOrphan = true
	for _, w := range waiters {
		for _, c := range w.calls {
			if c.owner == w {
				c.keyState.wake()
				c.fetch.wakeNested()
			}
		}
	}
}

// startDue starts one fetch for the waiters that are due, as far as their keys have room. The caller holds Group.mu.
func (g *Group) startDue(r *request, waiters []*waiter, now time.Time) {
	var due []*waiter
	mode := awaitOthers
	for _, w := range waiters {
		if !w.isDue(now) {
			continue
		}
		g.joinLater(w)
		if w.isDue(now) && w.keyState.hasRoomFor(w) {
			due = append(due, w)
			mode = max(mode, w.mode(now))
		}
	}
	if len(due) == 0 {
		return
	}
	f := r.newFetch(r.maxResponseTimeout())
	if mode == skipLeases {
		f.timeout = 0
	}
	f.owner = r
	f.mode = mode
	f.responseDue = now
	for _, w := range due {
		c := g.newCall(f, w.hit, w.shard.Outage())
		c.owner = w
		c.isReload = w.isReload
		if mode == skipLeases {
			c.state = starting
			c.inheritVersion(w.calls)
		}
		if r.retryHash != 0 {
			f.retryHash += hashOf(w.Key)
		}
		g.offer(c)
	}
	started := g.store.Go(f.run)
	if !started {
		g.finishLocked(f.calls, &result{err: r.wrap(errs.ErrClosed)})
	}
}

// inheritVersion credits c, which sends no lease request, with what earlier calls have learned about its key.
func (c *call) inheritVersion(calls []*call) {
	for _, o := range calls {
		if o.cluster == c.cluster {
			c.advance(o.baseVersion.Load())
		}
	}
}

// plan determines when the next waiter is due, and tells the fetches when to request a hedge. A waiter that is due
// already lacks room, and is woken when that changes. The caller holds Group.mu.
func (p *progress) plan(now time.Time) {
	for _, w := range p.waiting {
		if due := w.dueAt(now); due.After(now) {
			p.nextStep = earlier(p.nextStep, due)
		}
		if w.hasLoad() {
			continue
		}
		for _, c := range w.calls {
			if w.needsHedge() {
				c.fetch.hedgeBy(w.request.hedgeAt)
			}
			p.responseDue = earlier(p.responseDue, later(c.fetch.responseDue, now))
		}
	}
}

// A joinedLoad is a load that had started before a waiter's request arrived.
type joinedLoad struct {
	*waiter
	load *call
}

// confirm makes waiters leave the loads whose values may be too old for them.
//
// Another node may have removed a key after its load started, without this node knowing yet. Before a
// request uses a running load, it therefore checks with the leader whether the key has changed. If the leader does
// not respond, the request uses the load only if it started within the map's MaxStaleness. Without a replica, it
// must also have started during an outage, because the node has seen none of the invalidations before that.
func (r *request) confirm(all []joinedLoad) {
	if len(all) == 0 {
		return
	}
	defer r.allowance.spend(time.Now())
	timeout := r.allowance.timeout()
	panics.ForEach(split(all), func(_ int, batch []joinedLoad) error {
		changes, confirmed := batch[0].shard.LatestChanges(r.ctx, timeout, keysOf(batch), r.isEventual())
		hasReplica := r.replicated || batch[0].shard.Period().HasReplica
		r.group.mu.Lock()
		defer r.group.mu.Unlock()
		for i, j := range batch {
			changed := changes.Changed != nil && changes.Changed[i] > j.load.baseVersion.Load()
			age := r.group.host.Since(j.load.start)
			mayLackChanges := !hasReplica && j.load.outage == 0
			isRecent := confirmed || (age < r.maxStaleness() && !mayLackChanges)
			mustReload := r.outer != nil && r.loadPrecedesGap(j.shard, age)
			if isRecent && !changed && !mustReload {
				j.version = changes.Version
				continue
			}
			j.staleUpTo = max(j.staleUpTo, j.load.sequence)
			r.group.detach(j.waiter, j.load)
		}
		return nil
	})
}

// awaitStores waits for the waiters' results to be written, so that the caller's next read reflects them.
func (r *request) awaitStores(waiters []*waiter, timer *time.Timer) {
	defer r.allowance.spend(time.Now())
	timeout := min(r.allowance.left, r.allowance.total.remaining())
	if r.outer != nil { // unlike r, its outer callers fail if it returns at their deadline
		timeout = min(timeout, time.Until(r.deadline)/3)
	}
	timer.Reset(timeout)
	for _, w := range waiters {
		if w.call == nil {
			continue
		}
		select {
		case <-w.call.done:
		case <-timer.C:
			return
		case <-r.ctx.Done():
			return
		}
	}
}

// takeWinners updates the outcomes of the waiters whose values have lost to another write.
func (r *request) takeWinners(waiters []*waiter) {
	r.group.mu.Lock()
	defer r.group.mu.Unlock()
	for _, w := range waiters {
		if w.call != nil {
			w.take(w.call)
		}
	}
}
