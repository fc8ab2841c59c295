package loader

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/kv/local"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/telemetry/loglimit"
)

// maxDetachedLoads is the maximum number of detached loads, which keep running after all their callers have
// left.
const maxDetachedLoads = 256

// environment is what the loads of all maps on a node depend on.
type environment struct {
	store      store
	host       host
	replica    replica
	local      *local.Cache
	timeout    time.Duration // the cache's timeout
	log        hclog.Logger
	logLimiter *loglimit.Limiter
}

// Group coalesces the loads of all maps on this node. It implements [kv.Observer].
type Group struct {
	environment
	backgroundBytes atomic.Int64 // memory held by the writes that are still running after maxStoreWait

	replicatedStores, partitionedStores window
	revalidations                       revalidationClock

	sequence atomic.Uint64 // a logical clock that orders requests and loads; it advances under mu

	mu           sync.Mutex              // guards the fields below, and parts of many other types
	keys         map[local.Key]*keyState // the keys that have calls or waiters
	loading      map[*fetch]struct{}     // the fetches whose load function is running
	numDetached  int
	numRefreshes map[string]int // by map
}

func newGroup(env environment) *Group {
	g := &Group{environment: env, keys: make(map[local.Key]*keyState), loading: make(map[*fetch]struct{}),
		numRefreshes: make(map[string]int)}
	g.revalidations.origin = g.host.Now()
	panics.AfterDone(g.store.Fail, g.store.Closing(), func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		for f := range g.loading {
			f.cancel()
		}
	})
	return g
}

func (g *Group) nextSequence() uint64 { return g.sequence.Add(1) }

// join registers the waiters of r, and attaches them to the calls that can be expected to yield a current value. It
// returns the loads among those that had started before r arrived.
func (g *Group) join(r *request, waiters []*waiter) (unconfirmed []joinedLoad) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if r.outer != nil {
		r.outer.addNested(r)
	}
	for _, w := range waiters {
		k := g.stateOf(r.key(w.Key))
		k.addWaiter(w)
		for _, c := range k.calls {
			if !w.mayShare(c) || !c.isCurrent() || !g.isJoinable(c) {
				continue
			}
			g.attach(w, c)
			if c.state >= loading && !c.startedAfter(r.sequence) {
				unconfirmed = append(unconfirmed, joinedLoad{w, c})
			}
		}
	}
	return unconfirmed
}

// leave removes the waiters of r from their keys and calls.
func (g *Group) leave(r *request, waiters []*waiter) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if r.outer != nil {
		delete(r.outer.nested, r)
	}
	for _, w := range waiters {
		g.withdraw(w)
		if w.call != nil {
			g.detach(w, w.call)
		}
	}
}

// startLookup records that calls are about to read the cache.
func (g *Group) startLookup(calls []*call) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, c := range calls {
		c.sequence = g.nextSequence()
	}
}

// startLoad moves the calls of batches to loading, and cancels the loads that they replace. It drops the calls that
// should not load after all, and moves them to new batches. It reports false if the fetch was canceled.
func (g *Group) startLoad(f *fetch, batches []*batch) (dropped []*batch, ok bool) {
	now := g.host.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	if f.ctx.Err() != nil || g.store.Closing().Err() != nil {
		return nil, false
	}
	var started []*call
	for _, b := range batches {
		var kept, redundant []*call
		for _, c := range b.calls {
			if f.canLoad() && !c.isRedundant() {
				kept = append(kept, c)
			} else {
				redundant = append(redundant, c)
			}
		}
		b.calls = kept
		started = append(started, kept...)
		if len(redundant) > 0 {
			g.dropLocked(redundant)
			dropped = append(dropped, &batch{shard: b.shard, lease: b.lease, calls: redundant})
		}
	}
	if len(started) == 0 {
		return dropped, true
	}
	var replaced []*call
	for _, c := range started {
		c.state = loading
		c.sequence = g.nextSequence()
		c.start = now
		c.cluster = cmp.Or(c.cluster, c.shard.DataID()) // the node may have joined while c waited for its lease
		g.offer(c)
		replaced = append(replaced, c.keyState.replacedBy(c)...)
	}
	g.replace(replaced, f)
	if f.owner != nil { // its nested requests may start before it has accounted for this wait
		f.owner.allowance.total.spend(f.responseDue)
	}
	f.loadStart = now.At
	f.precedesGap = false
	g.loading[f] = struct{}{}
	f.setOwnerLoading(true)
	f.wakeCallers()
	return dropped, true
}

// finishLoad moves calls to storing, unless they have finished with another node's value, or been dropped.
func (g *Group) finishLoad(f *fetch, calls []*call) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.reattach(f)
	if f.isLoading() {
		delete(g.loading, f)
		f.loadStart = time.Time{}
		f.setOwnerLoading(false)
	}
	if f.returned != nil {
		close(f.returned)
		f.returned = nil
	}
	if len(f.callers) == 0 && !f.isRefresh {
		f.cancel() // no caller needs the remaining keys
	}
	var failed []*call
	for _, c := range calls {
		c.loaded.precedesGap = f.precedesGap
		if c.state < storing && c.loaded.failed && c.hasFallback() {
			c.coolsDown = true
			failed = append(failed, c)
		}
		if c.state < storing {
			c.state = storing
			c.result = c.loaded
			c.keyState.wake()
			if c.loaded.err == nil {
				c.supersedeOlder()
			}
		}
		if c.discarded && c.loaded.found && c.loaded.err == nil {
			f.counters.Discarded.Add(1)
		}
		if c.discarded {
			c.loaded = result{err: errDropped}
		}
	}
	f.removeAfterCooldown(failed)
}

// isAwaited reports whether a failure of calls would certainly reach a caller.
func (g *Group) isAwaited(calls []*call) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.ContainsFunc(calls, func(c *call) bool {
		hasNoAlternative := c.owner == nil || !c.owner.hasLeft || len(c.keyState.calls) == 1
		return c.state < storing && c.numWaiters > 0 && hasNoAlternative
	})
}

// finish wakes the callers of calls that are not done yet. If r is not nil, it replaces their results.
func (g *Group) finish(calls []*call, r *result) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.finishLocked(calls, r)
}

// The methods from here to Forget require mu.

func (g *Group) finishLocked(calls []*call, r *result) {
	for _, c := range calls {
		if c.state == done {
			continue
		}
		if r != nil {
			c.result = *r
		}
		if c.state < storing {
			c.keyState.wake()
		}
		c.state = done
		close(c.done)
		if !c.fetch.isRefresh && !c.coolsDown { // those are left to removeAfterCooldown
			g.remove(c)
		}
	}
}

// dropLocked ends calls that have no result yet. Their waiters turn to other calls, or start their own.
func (g *Group) dropLocked(calls []*call) {
	for _, c := range calls {
		if c.state < storing {
			c.discarded = true
			g.finishLocked([]*call{c}, &result{err: errDropped})
		}
	}
}

// replace drops loads in favor of successor. It cancels their functions, unless those must continue for other keys.
func (g *Group) replace(loads []*call, successor *fetch) {
	g.dropLocked(loads)
	seen := make(map[*fetch]bool)
	for _, c := range loads {
		f := c.fetch
		if seen[f] {
			continue
		}
		seen[f] = true
		if slices.ContainsFunc(f.calls, (*call).mustContinue) {
			continue
		}
		g.dropLocked(f.calls)
		f.cancel()
		if f.isLoading() {
			f.returned = make(chan struct{})
			successor.replaced = append(successor.replaced, f.returned)
		}
	}
}

func (g *Group) stateOf(key local.Key) *keyState {
	k := g.keys[key]
	if k == nil {
		k = &keyState{key: key}
		g.keys[key] = k
	}
	return k
}

// callsOf returns the calls for a key, oldest first.
func (g *Group) callsOf(key local.Key) []*call {
	if k := g.keys[key]; k != nil {
		return k.calls
	}
	return nil
}

func (g *Group) deleteIfUnused(k *keyState) {
	if len(k.calls) == 0 && len(k.waiters) == 0 {
		delete(g.keys, k.key)
	}
}

func (g *Group) newCall(f *fetch, h hit, outage uint64) *call {
	c := &call{hit: h, fetch: f, done: make(chan struct{}), cluster: h.shard.DataID(), outage: outage}
	c.created = g.nextSequence()
	c.sequence = c.created
	c.keyState = g.stateOf(f.key(h.Key))
	c.keyState.calls = append(c.keyState.calls, c)
	f.calls = append(f.calls, c)
	return c
}

func (g *Group) remove(c *call) {
	k := c.keyState
	k.calls = slices.DeleteFunc(k.calls, func(o *call) bool { return o == c })
	g.deleteIfUnused(k)
}

// isJoinable reports whether a new caller can expect a result from c.
func (g *Group) isJoinable(c *call) bool {
	if c.state >= storing {
		return c.state == storing && c.result.err == nil
	}
	mayHang := c.state == loading && time.Since(c.start.At) >= g.timeout
	mayNotLoad := c.fetch.isRefresh && c.state == acquiring // a refresh that gets no lease loads nothing
	return c.fetch.ctx.Err() == nil && !mayHang && !mayNotLoad
}

// offer attaches the key's waiters to a call that is new, or has just started to load. Those from before a change of
// the key keep to their loads until they are due; see joinLater.
func (g *Group) offer(c *call) {
	for _, w := range c.keyState.waiters {
		if w == c.owner || (w.mayShare(c) && !w.predates(c)) {
			g.attach(w, c)
			w.request.wake()
		}
	}
}

// joinLater attaches w to the loads that have started since it arrived.
func (g *Group) joinLater(w *waiter) {
	for _, c := range w.keyState.calls {
		isLater := c.isRunning() && c.startedAfter(w.request.sequence)
		if isLater && w.mayShare(c) && g.isJoinable(c) {
			g.attach(w, c)
		}
	}
}

// attach makes w wait for c, unless it does so already.
func (g *Group) attach(w *waiter, c *call) {
	if slices.Contains(w.calls, c) {
		return
	}
	w.calls = append(w.calls, c)
	c.numWaiters++
	f := c.fetch
	g.reattach(f)
	f.callers[w.request]++
	if f.callers[w.request] == 1 {
		f.hurryNested(w.request.schedule)
	}
}

// detach undoes attach, if w is attached to c.
func (g *Group) detach(w *waiter, c *call) {
	i := slices.Index(w.calls, c)
	if i < 0 {
		return
	}
	w.calls = slices.Delete(w.calls, i, i+1)
	c.numWaiters--
	f := c.fetch
	f.callers[w.request]--
	if f.callers[w.request] == 0 {
		delete(f.callers, w.request)
		if w.request == f.owner {
			f.wakeNested()
		}
	}
	if len(f.callers) == 0 && !f.isRefresh {
		g.abandon(f)
	}
}

// withdraw removes w from its key, and from all calls but that of its outcome.
func (g *Group) withdraw(w *waiter) {
	if w.hasLeft {
		return
	}
	w.hasLeft = true
	k := w.keyState
	k.removeWaiter(w)
	for i := len(w.calls) - 1; i >= 0; i-- {
		c := w.calls[i]
		if c.owner == w && c.isRunning() {
			k.wake() // the load may now be replaced
		}
		if c != w.call {
			g.detach(w, c)
		}
	}
	g.deleteIfUnused(k)
}

// abandon handles a fetch that has lost its last caller. A load keeps running until the cache's timeout has elapsed
// since its start. The cache is thus filled even if the data source is slower than the callers' deadlines.
func (g *Group) abandon(f *fetch) {
	switch {
	case !f.isLoading() || f.ctx.Err() != nil:
		f.cancel()
	case g.numDetached == maxDetachedLoads:
		f.cancelLoad()
	default:
		g.numDetached++
		end := later(f.loadStart.Add(g.timeout), f.runsUntil)
		f.detachedTimer = panics.AfterFunc(g.store.Fail, time.Until(end), func() {
			g.mu.Lock()
			defer g.mu.Unlock()
			g.reattach(f)
			if len(f.callers) == 0 {
				f.cancelLoad()
			}
		})
	}
}

// reattach stops treating f as detached (running without callers), and cancels the timeout that abandon set.
func (g *Group) reattach(f *fetch) {
	if f.detachedTimer != nil {
		f.detachedTimer.Stop()
		f.detachedTimer = nil
		g.numDetached--
	}
}

// Forget prevents later callers from joining the calls in flight for key, and evicts the key's value from
// the node-local cache.
func (g *Group) Forget(name, key string) {
	k := local.Key{Map: name, Key: key}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.local.Remove(k)
	for _, c := range g.callsOf(k) {
		c.superseded = true
	}
}

// ForgetAll is Forget for all keys of a map.
func (g *Group) ForgetAll(name string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.local.Clear(name)
	for key, k := range g.keys {
		for _, c := range k.calls {
			c.superseded = c.superseded || key.Map == name
		}
	}
}
