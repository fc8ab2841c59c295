package loader

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/kv/local"
	"github.com/inelpandzic/imdgo/internal/lease"
	"github.com/inelpandzic/imdgo/internal/node"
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

	mu                        sync.Mutex            // guards the fields below, and parts of call and fetch
	calls                     map[local.Key][]*call // the calls for each key, oldest first
	loading                   map[*fetch]struct{}   // the fetches whose load function is running
	sequence                  uint64                // a logical clock that orders requests and loads
	numDetached, numRefreshes int
}

type state uint8

const (
	acquiring state = iota
	loading
	storing // the result is set
	done
)

// A call is an attempt to get the value of one key.
type call struct {
	hit             // the key, its shard, and any entry to replace (due for refresh, or unreadable)
	fetch           *fetch
	done            chan struct{}
	cluster, outage uint64        // the shard's cluster ID and outage number when the call was created
	baseVersion     atomic.Uint64 // the load reflects all changes up to this version
	tagsVersion     uint64        // the load reflects all tag invalidations up to this version; set before it starts
	tracking        fsm.Tracking
	loaded          result // what the load function returned

	// Guarded by Group.mu.
	state      state
	superseded bool        // this node has written or invalidated the key since the call was created
	sequence   uint64      // Group.sequence when the call last started to read the data source or the cache
	start      node.Moment // when the load started; zero if it has not
	result     result
}

// result is the outcome of a call.
type result struct {
	found bool
	kv.Value
	original any // what the load function returned, in case Bytes cannot be decoded
	err      error
	panic    *panics.Error
}

func newGroup(env environment) *Group {
	g := &Group{environment: env, calls: make(map[local.Key][]*call), loading: make(map[*fetch]struct{})}
	panics.AfterDone(g.store.Fail, g.store.Closing(), func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		for f := range g.loading {
			f.cancel()
		}
	})
	return g
}

// join attaches each waiter to the key's call if accept allows it, and starts one fetch for the others.
func (g *Group) join(r *request, waiters []*waiter, accept func(*waiter) bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if r.sequence == 0 {
		r.sequence = g.nextSequence()
	}
	var own *fetch
	for _, w := range waiters {
		k := r.key(w.Key)
		outage := w.shard.Outage()
		if v := r.findLocal(&w.hit, outage); v.Found && v.Unchecked == nil {
			w.cached = v
			continue
		}
		w.call = g.find(r.loader, k, outage)
		if w.call == nil || !accept(w) {
			if own == nil {
				own = r.newFetch()
			}
			w.call = g.newCall(own, w.hit, outage)
			w.startedCall = true
		}
		f := w.call.fetch
		g.reattach(f)
		f.numWaiters++
		f.adoptDeadline(r)
	}
	if own == nil {
		return
	}
	started := g.store.Go(own.run)
	if !started {
		g.finishLocked(own.calls, &result{err: r.wrap(errs.ErrClosed)})
	}
}

// adoptDeadline adapts a fetch to the deadline of a request that joins it. The fetch then requests a hedge
// (a second lease) early enough for that request, and waits no longer for an unresponsive leader than the
// request would. The caller holds Group.mu.
func (f *fetch) adoptDeadline(r *request) {
	if r.hedgeAt.Before(f.hedgeAt) {
		f.hedgeAt = r.hedgeAt
		if f.polling && time.Until(f.hedgeAt) < lease.PollInterval {
			f.interrupt()
		}
	}
	// The timeout has a lower bound. Otherwise a request that is about to expire could make the lease
	// request time out for all other callers too.
	if timeout := max(r.timeout, lease.Timeout); timeout < f.nextTimeout {
		f.nextTimeout = timeout
		if f.interrupt != nil {
			panics.AfterFunc(f.group.store.Fail, timeout, f.interrupt)
		}
	}
}

// find returns the newest call that a caller of l may join, or nil.
func (g *Group) find(l *loader, k local.Key, outage uint64) *call {
	for _, c := range slices.Backward(g.calls[k]) {
		if c.fetch.signature == l.signature && g.isJoinable(c, outage) {
			return c
		}
	}
	return nil
}

// isJoinable reports whether c can be expected to yield a current value.
func (g *Group) isJoinable(c *call, outage uint64) bool {
	abandoned := c.state == done || (c.state < storing && c.fetch.ctx.Err() != nil)
	mayHang := c.state == loading && time.Since(c.start.At) >= g.timeout
	outageEnded := c.outage != 0 && c.outage != outage
	stale := c.superseded || !c.inSameCluster() || outageEnded
	mayNotLoad := c.fetch.isRefresh && c.state == acquiring // a refresh that gets no lease loads nothing
	isUnreliable := abandoned || mayHang || mayNotLoad
	return !isUnreliable && !stale
}

func (g *Group) newCall(f *fetch, h hit, outage uint64) *call {
	c := &call{hit: h, fetch: f, done: make(chan struct{}), cluster: h.shard.DataID(), outage: outage}
	c.sequence = g.nextSequence()
	k := f.key(h.Key)
	g.calls[k] = append(g.calls[k], c)
	f.calls = append(f.calls, c)
	return c
}

func (g *Group) nextSequence() uint64 {
	g.sequence++
	return g.sequence
}

// inSameCluster reports whether versions from the start of the call can be compared with current ones.
func (c *call) inSameCluster() bool { return c.cluster == 0 || c.cluster == c.shard.DataID() }

// leave detaches waiters from their calls. A load that loses its last caller keeps running until the
// cache's timeout has elapsed since its start. The cache is thus filled even if the data source is slower
// than the callers' deadlines.
func (g *Group) leave(waiters []*waiter) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, w := range waiters {
		if w.cached.Found {
			continue
		}
		f := w.call.fetch
		f.numWaiters--
		switch {
		case f.numWaiters > 0 || f.isRefresh:
		case f.loadStart.IsZero() || g.numDetached == maxDetachedLoads:
			f.cancel()
		default:
			g.numDetached++
			f.detachedTimer = panics.AfterFunc(g.store.Fail, g.timeout-time.Since(f.loadStart), func() {
				g.mu.Lock()
				defer g.mu.Unlock()
				g.reattach(f)
				if f.numWaiters == 0 {
					f.cancel()
				}
			})
		}
	}
}

// reattach stops treating f as detached (running without callers), and cancels the timeout that leave set.
func (g *Group) reattach(f *fetch) {
	if f.detachedTimer != nil {
		f.detachedTimer.Stop()
		f.detachedTimer = nil
		g.numDetached--
	}
}

// startRequest returns the context for a fetch's next lease request, and the time at which the fetch should
// request a hedge (a second lease).
func (g *Group) startRequest(ctx context.Context, f *fetch, polling bool) (_ context.Context, hedgeAt time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	f.polling = polling
	f.timeout = f.nextTimeout
	ctx, f.interrupt = context.WithCancel(ctx)
	if !f.loadStart.IsZero() { // a fetch runs one load at a time, so it cannot hedge
		return ctx, time.Now().Add(time.Hour)
	}
	return ctx, f.hedgeAt
}

func (g *Group) startLookup(calls []*call) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, c := range calls {
		c.sequence = g.nextSequence()
	}
}

// startLoad moves calls to loading. It returns false if the fetch was canceled.
func (g *Group) startLoad(f *fetch, calls []*call) bool {
	now := g.host.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	if f.ctx.Err() != nil || g.store.Closing().Err() != nil {
		return false
	}
	f.loadStart = now.At
	g.loading[f] = struct{}{}
	for _, c := range calls {
		c.state = loading
		c.sequence = g.nextSequence()
		c.start = now
	}
	return true
}

// finishLoad moves calls to storing, unless they have finished with another node's value. It reports
// whether any caller is waiting.
func (g *Group) finishLoad(f *fetch, calls []*call) (awaited bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.reattach(f)
	delete(g.loading, f)
	f.loadStart = time.Time{}
	if f.numWaiters == 0 && !f.isRefresh {
		f.cancel() // no caller needs the remaining keys
	}
	for _, c := range calls {
		if c.state < storing {
			c.state = storing
			c.result = c.loaded
		}
	}
	return f.numWaiters > 0
}

// finish wakes the callers of calls that are not done yet. If r is not nil, it replaces their results.
func (g *Group) finish(calls []*call, r *result) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.finishLocked(calls, r)
}

func (g *Group) finishLocked(calls []*call, r *result) {
	for _, c := range calls {
		if c.state == done {
			continue
		}
		if r != nil {
			c.result = *r
		}
		c.state = done
		close(c.done)
		if !c.fetch.isRefresh { // the call of a refresh stays registered until refreshCooldown has elapsed
			g.remove(c)
		}
	}
}

func (g *Group) remove(c *call) {
	k := c.fetch.key(c.Key)
	g.calls[k] = slices.DeleteFunc(g.calls[k], func(o *call) bool { return o == c })
	if len(g.calls[k]) == 0 {
		delete(g.calls, k)
	}
}

// wait returns the result of a call. It reports false if ctx is done before there is one.
func (g *Group) wait(ctx context.Context, c *call) (r result, sequence uint64, ok bool) {
	select {
	case <-c.done:
	case <-ctx.Done():
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return c.result, c.sequence, c.state >= storing
}

// Forget prevents later callers from joining the calls in flight for key, and evicts the key's value from
// the node-local cache.
func (g *Group) Forget(name, key string) {
	k := local.Key{Map: name, Key: key}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.local.Remove(k)
	for _, c := range g.calls[k] {
		c.superseded = true
	}
}

// ForgetAll is Forget for all keys of a map.
func (g *Group) ForgetAll(name string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.local.Clear(name)
	for k, calls := range g.calls {
		for _, c := range calls {
			c.superseded = c.superseded || k.Map == name
		}
	}
}
