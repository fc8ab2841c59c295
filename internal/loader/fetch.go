package loader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/guard"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/lease"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// A fetch runs, on one goroutine, all calls that one [request] started.
type fetch struct {
	request   // its ctx lasts until the fetch is canceled
	cancel    context.CancelFunc
	calls     []*call
	isRefresh bool

	waiting, ready []*batch // waiting for a lease or another node's value; ready for the load function

	backgroundBytes atomic.Int64 // its part of Group.backgroundBytes

	// hedgeAt and the fields below are guarded by Group.mu.
	numWaiters    int
	loadStart     time.Time          // when the load function was called; zero unless it is running
	detachedTimer *time.Timer        // cancels a load that has no waiters
	interrupt     context.CancelFunc // cancels the current lease request, for a waiter with a short deadline
	polling       bool               // the current lease request is a long poll, and can be repeated
	nextTimeout   time.Duration      // the timeout of the next lease request; waiters may shorten it
}

func (r *request) newFetch() *fetch {
	f := &fetch{request: *r, nextTimeout: r.timeout}
	f.ctx, f.cancel = context.WithCancel(context.Background())
	return f
}

// loadContext returns the context for the load function.
func (f *fetch) loadContext() context.Context {
	if f.values == nil {
		return f.ctx
	}
	return valuesContext{f.ctx, context.WithoutCancel(f.values)}
}

// A valuesContext adds the values of another context.
type valuesContext struct {
	context.Context
	values context.Context
}

// Value implements [context.Context].
func (c valuesContext) Value(key any) any {
	if v := c.Context.Value(key); v != nil { // package context finds a parent's cancellation this way
		return v
	}
	return c.values.Value(key)
}

// run loads the keys as they become ready, until none is left or no caller waits for them.
func (f *fetch) run() {
	growStack(0)
	var loading []*batch
	var stores panics.Group
	reason := errs.ErrGoexit
	defer func() {
		defer f.cancel()
		f.abort(slices.Concat(loading, f.ready, f.waiting), reason, recover())
		stores.Wait()
		for _, c := range f.calls {
			c.tracking.Stop()
		}
	}()
	f.waiting = f.newBatches(f.calls)
	ctx := context.Background()    // each lease request has its own deadline
	if f.timeout > lease.Timeout { // a joining caller can shorten the timeout only down to lease.Timeout
		ctx, _ = f.group.startRequest(f.group.store.Closing(), f, false)
		defer f.interrupt()
	}
	f.acquire(func(b *batch) (lease.Response, error) { return f.requestLeases(ctx, b) })
	for len(f.ready)+len(f.waiting) > 0 && f.ctx.Err() == nil && f.group.store.Closing().Err() == nil {
		if len(f.ready) == 0 {
			f.poll(f.group.store.Closing())
			continue
		}
		loading = f.ready
		f.ready = nil
		started := f.load(loading)
		if !started {
			break
		}
		loaded := loading
		loading = nil
		if len(f.ready)+len(f.waiting) == 0 {
			panics.ForEach(loaded, f.store)
		} else { // a slow store must not delay the other keys
			stores.Go(func() { panics.ForEach(loaded, f.store) })
		}
	}
	reason = errs.ErrClosed // batches remain only if the cache closed, or if no caller is left to see this error
}

// growStack grows a new goroutine's stack early, while there is almost nothing to copy. Without it, the
// stack grows deep inside the write of the loaded value, and the copying takes a tenth of the time of a miss.
//
//go:noinline
func growStack(i int) byte {
	var frame [6 << 10]byte
	return frame[i]
}

// abort fails the batches that are left when a fetch exits. A panic in imdgo stops the node.
func (f *fetch) abort(batches []*batch, reason error, recovered any) {
	if len(batches) == 0 && recovered == nil {
		return
	}
	r := result{err: f.wrap(reason)}
	if recovered != nil {
		if p := panics.New(recovered); p.InCallback {
			r = result{err: p, panic: p}
		} else {
			f.group.store.Fail(p)
			r.err = f.wrap(f.group.host.Failure())
			f.group.finish(f.calls, &r)
		}
	}
	awaited := f.group.finishLoad(f, nil)
	if r.panic != nil {
		f.counters.Failed.Add(1)
		if f.isRefresh {
			f.refreshFailed(r.panic)
		} else if !awaited {
			f.group.log.Error("load function panicked after its callers had returned", "event", "load_panicked",
				"map", f.name, "panic", guard.Error(r.panic))
		}
	}
	for _, b := range batches {
		b.releaseHold(nil)
		if b.lease != nil {
			b.lease.Release(keysOf(b.calls), nil)
		}
		f.group.finish(b.calls, &r)
	}
}

// acquire sends a lease request for each waiting batch, and moves the calls to load into ready batches.
func (f *fetch) acquire(send func(*batch) (lease.Response, error)) {
	ready := make([]*batch, len(f.waiting))
	panics.ForEach(f.waiting, func(i int, b *batch) error {
		r, err := send(b)
		ready[i] = &batch{shard: b.shard, lease: b.lease}
		if err != errInterrupted {
			ready[i].calls = f.dispatch(b, r, err)
		}
		return nil
	})
	f.waiting = slices.DeleteFunc(f.waiting, isEmpty)
	ready = slices.DeleteFunc(ready, isEmpty)
	f.ready = append(f.ready, ready...)
}

// poll waits for the loads of other nodes. It is not canceled when the callers leave. Otherwise the leader
// could grant a lease after this node had sent the request to release it.
func (f *fetch) poll(ctx context.Context) {
	ctx, hedgeAt := f.group.startRequest(ctx, f, true)
	defer f.interrupt()
	f.acquire(func(b *batch) (lease.Response, error) {
		r, err := b.lease.Await(ctx, f.timeout, keysOf(b.calls), hedgeAt)
		if err != nil && ctx.Err() != nil {
			err = errInterrupted
		}
		return r, err
	})
}

var (
	errNoLease     = errors.New("lease not granted")
	errInterrupted = errors.New("poll interrupted")
)

// requestLeases sends the first lease request of a batch.
func (f *fetch) requestLeases(ctx context.Context, b *batch) (lease.Response, error) {
	if err := b.shard.Err(); err != nil {
		return lease.Response{}, err
	}
	var old []uint64
	for _, c := range b.calls {
		var since uint64
		c.tracking, since = b.shard.Track(c.Key)
		c.advance(since)
		if f.isRefresh {
			old = append(old, c.Version)
		}
	}
	if b.calls[0].outage != 0 {
		return lease.Response{}, errs.ErrNoLeader
	}
	if b.hasShadows { // no other node could use the values
		f.recordCurrentVersion(ctx, b)
		return lease.Response{}, errNoLease
	}
	b.lease = b.shard.NewLeases(f.group.timeout)
	deadline := time.Now().Add(f.timeout)
	keys := keysOf(b.calls)
	// Until the leader has applied an invalidation, it would let the call wait for an older load.
	if f.timeout == 0 || !b.shard.AwaitRemovals(ctx, deadline, keys) {
		return lease.Response{}, errs.ErrTimeout
	}
	return b.lease.Acquire(ctx, deadline, keys, old, f.refreshAfter)
}

// dispatch applies the leader's response to a batch. It leaves the calls that keep waiting in the
// batch, and returns those to load.
func (f *fetch) dispatch(b *batch, r lease.Response, err error) (load []*call) {
	calls := b.calls
	b.calls = nil
	if err != nil && f.isRefresh { // without a leader's response, storing the refreshed values would fail too
		f.refreshFailed(err)
		f.group.finish(calls, &result{err: err})
		return nil
	}
	if err != nil { // check the cache once more, since an earlier call may have just stored the values
		return f.finishFromCache(calls, 0, true)
	}
	var found []*call
	for i, c := range calls {
		foreign := r.ForeignEntry(i)
		isContested := f.schema.IsContested(group.Entry{Version: foreign.Version, Format: foreign.Format})
		switch status := r.Statuses[i]; {
		case f.isRefresh && status != lease.Granted && status != lease.Denied:
			f.group.finish(calls[i:i+1], &result{err: errNoLease})
		case status == lease.Busy && f.retryHash == 0 && !isContested:
			b.calls = append(b.calls, c)
		case status == lease.Found:
			found = append(found, c)
		case status == lease.Absent && f.source.isMany() && f.isEventual():
			// Share another node's "not found" result only under Eventual consistency, because a deposed
			// leader may report it although the key has since been invalidated.
			f.group.finish(calls[i:i+1], &result{})
		default:
			if !f.isRefresh { // the leader knows better than the lookup which entry to replace or shadow
				c.Version = foreign.Version
				c.Format = foreign.Format
			}
			load = append(load, c)
		}
	}
	if len(found) > 0 && b.shard.CatchUp(f.ctx, f.timeout, r.Index) {
		found = f.finishFromCache(found, f.timeout, true)
		found = f.awaitHidden(b, found)
	}
	f.recordBaseVersions(b.shard, calls, r)
	return append(load, found...)
}

// finishFromCache finishes the calls whose keys have a new, readable entry, and returns the others. If
// beforeLoad is set, it records an unreadable entry as the one to replace or shadow.
func (f *fetch) finishFromCache(calls []*call, timeout time.Duration, beforeLoad bool) (left []*call) {
	hits := make([]hit, len(calls))
	for i, c := range calls {
		hits[i].shard = c.shard
		hits[i].Key = c.Key
	}
	if beforeLoad {
		f.group.startLookup(calls)
	}
	f.table.Probe(f.group.store.Closing(), time.Now().Add(timeout), hits)
	for i, h := range hits {
		if h.Found() && (beforeLoad || h.Version != calls[i].Version) {
			data, err := f.schema.Adapt(h.Format, h.Bytes)
			if err == nil {
				err = f.plan.Validate(data)
			}
			if err == nil {
				f.group.finish(calls[i:i+1], &result{found: true, Value: kv.Value{Bytes: data, Tags: h.Tags}})
				continue
			}
			// Skip a schema mismatch that the initial lookup has already counted.
			if h.Version != calls[i].Version || !f.schema.IsForeign(h.Format) {
				f.schema.WarnUnreadable(err)
			}
			if beforeLoad {
				calls[i].Entry = h.Entry
			}
		}
		left = append(left, calls[i])
	}
	return left
}

// load calls the load function. It returns false if the fetch was canceled.
func (f *fetch) load(batches []*batch) bool {
	var calls []*call
	for _, b := range batches {
		calls = append(calls, b.calls...)
	}
	f.recordTagsVersion(calls)
	started := f.group.startLoad(f, calls)
	if !started {
		return false
	}
	for _, b := range batches {
		if b.lease != nil {
			b.hold = b.lease.Hold(f.ctx, keysOf(b.calls), minBaseVersion(b.calls),
				func(r lease.Renewal) { f.onRenewal(b, r) })
		}
	}
	if len(f.waiting) > 0 { // keep polling for the other batches, so that their callers need not wait for this load
		ctx, stop := context.WithCancel(f.group.store.Closing())
		var poller panics.Group
		defer poller.CatchAndWait()
		defer stop()
		poller.Go(func() {
			for len(f.waiting) > 0 && ctx.Err() == nil {
				f.poll(ctx)
			}
		})
	}
	start := time.Now()
	keys := keysOf(calls)
	results, err := panics.Call(func() ([]result, error) {
		return f.source.load(f.loadContext(), keys, f.table, f.opts)
	})
	f.counters.Loads.Add(start, err)
	if guard.Is(err, context.Canceled) && f.group.store.Closing().Err() != nil {
		err = f.wrap(fmt.Errorf("%w: %w", errs.ErrClosed, guard.Error(err)))
	} else if err != nil && f.isRefresh && !guard.Is(err, errs.ErrNotFound) {
		f.refreshFailed(err)
	}
	for i, c := range calls {
		if i < len(results) {
			c.loaded = results[i]
		}
		c.loaded.err = err
	}
	f.group.finishLoad(f, calls)
	return true
}

// onRenewal handles a lease renewal during a slow load. It advances the version of the calls whose keys are
// unchanged, and finishes the calls for which another node has stored a value.
func (f *fetch) onRenewal(b *batch, r lease.Renewal) {
	for _, i := range r.Unchanged {
		b.calls[i].advance(r.Version)
	}
	var found []*call
	for _, i := range r.Found {
		found = append(found, b.calls[i])
	}
	if len(found) > 0 && b.shard.CatchUp(f.ctx, f.maxResponseTimeout(), r.Index) {
		f.finishFromCache(found, f.maxResponseTimeout(), false)
	}
}
