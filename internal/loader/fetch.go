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
	"github.com/inelpandzic/imdgo/internal/lease"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// replaceGrace is how long a load waits for the canceled functions that it replaces to return.
const replaceGrace = time.Millisecond

// A mode says how much a fetch waits for the cluster before it loads.
type mode uint8

const (
	awaitOthers mode = iota // it requests leases, and waits for the nodes that hold them
	acquireOnce             // it requests leases, and loads even if other nodes hold them
	skipLeases              // it loads immediately
)

// A fetch runs, on one goroutine, the calls that one [request] started together, or those of a refresh.
type fetch struct {
	job
	ctx       context.Context // lasts until the fetch is canceled
	cancel    context.CancelFunc
	owner     *request // nil for a refresh
	calls     []*call
	isRefresh bool
	mode      mode
	timeout   time.Duration // for each response from the cluster; its callers may give up on it sooner
	retryHash uint64        // of its keys, if its owner retries any; see request.retryHash

	waiting, ready []*batch        // waiting for a lease or another node's value; ready for the load function
	replaced       []chan struct{} // see returned
	hedged         bool            // it has requested a hedge

	backgroundBytes atomic.Int64 // its part of Group.backgroundBytes

	// Guarded by Group.mu.
	callers       map[*request]int      // how many of its calls each request waits for
	nested        map[*request]struct{} // the waiting requests that its function has made
	loadStart     time.Time             // when the load function was called; zero unless it is running
	returned      chan struct{}         // closed when the function returns; nil unless the load has been replaced
	detachedTimer *time.Timer           // cancels a load that has no waiters
	runsUntil     time.Time             // the timer waits until then, if that is later than the cache's timeout
	precedesGap   bool                  // the function has received a result that does
	responseDue   time.Time             // when the cluster should respond to the current request
	hedgeAt       time.Time             // when the current poll ends in order to request a hedge
	interrupt     context.CancelFunc    // cancels the current poll; nil before the first
}

func (j *job) newFetch(timeout time.Duration) *fetch {
	f := &fetch{job: *j, timeout: timeout, callers: make(map[*request]int)}
	f.ctx, f.cancel = context.WithCancel(context.Background())
	return f
}

// The methods from here to loadContext require Group.mu.

func (f *fetch) isLoading() bool { return !f.loadStart.IsZero() }

// canLoad reports whether f may call its function now. A request's function runs at most once at a time.
func (f *fetch) canLoad() bool { return f.owner == nil || !f.owner.isLoading }

func (f *fetch) setOwnerLoading(isLoading bool) {
	if f.owner != nil {
		f.owner.isLoading = isLoading
		f.owner.wake()
	}
}

func (f *fetch) wakeCallers() {
	for r := range f.callers {
		r.wake()
	}
}

func (f *fetch) wakeNested() {
	for r := range f.nested {
		r.wake()
	}
}

// hasOwner reports whether the caller whose function f runs still waits for it, and is no orphan.
func (f *fetch) hasOwner() bool { return f.callers[f.owner] > 0 && !f.owner.isOrphan }

func (f *fetch) addNested(r *request) {
	if f.nested == nil {
		f.nested = make(map[*request]struct{})
	}
	f.nested[r] = struct{}{}
}

// cancelLoad cancels f, and wakes the waiters that its loads may have left no room.
func (f *fetch) cancelLoad() {
	f.cancel()
	for _, c := range f.calls {
		c.keyState.wake()
	}
}

// A loadContext is the context of a load function. It is canceled with the fetch.
type loadContext struct {
	context.Context
	fetch  *fetch
	values context.Context // may be nil
}

func (f *fetch) loadContext() context.Context {
	c := &loadContext{Context: f.ctx, fetch: f}
	if f.values != nil {
		c.values = context.WithoutCancel(f.values)
	}
	return c
}

// Value implements [context.Context].
func (c *loadContext) Value(key any) any {
	if key == (outerKey{c.fetch.group}) {
		return c.fetch
	}
	v := c.Context.Value(key) // package context finds a parent's cancellation this way
	if v != nil || c.values == nil {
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
	f.waiting = f.newBatches(f.finishFromLocal(f.calls))
	f.acquire(func(b *batch) (lease.Response, error) { return f.requestLeases(f.group.store.Closing(), b) })
	for len(f.ready)+len(f.waiting) > 0 && f.ctx.Err() == nil && f.group.store.Closing().Err() == nil {
		if len(f.ready) == 0 {
			f.poll(f.group.store.Closing())
			continue
		}
		f.recordTagsVersion(callsIn(f.ready))
		dropped, ok := f.group.startLoad(f, f.ready)
		if !ok {
			break
		}
		releaseLeases(dropped...)
		loading = slices.DeleteFunc(f.ready, isEmpty)
		f.ready = nil
		if len(loading) == 0 {
			continue
		}
		f.load(loading)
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
	f.group.finishLoad(f, nil)
	if r.panic != nil {
		f.counters.Failed.Add(1)
		if f.isRefresh {
			f.refreshFailed(r.panic)
		} else if !f.group.isAwaited(f.calls) {
			f.group.log.Error("load function panicked after its callers had returned", "event", "load_panicked",
				"map", f.name, "panic", guard.Error(r.panic))
		}
	}
	for _, b := range batches {
		b.releaseHold(nil)
		releaseLeases(b)
		f.group.finish(b.calls, &r)
	}
}

// acquire sends a lease request for each waiting batch, and moves the calls to load into ready batches.
func (f *fetch) acquire(send func(*batch) (lease.Response, error)) {
	ready := make([]*batch, len(f.waiting))
	panics.ForEach(f.waiting, func(i int, b *batch) error {
		r, err := send(b)
		ready[i] = &batch{shard: b.shard, lease: b.lease, hasShadows: b.hasShadows}
		if err != errInterrupted {
			ready[i].calls = f.dispatch(b, r, err)
		}
		return nil
	})
	f.waiting = slices.DeleteFunc(f.waiting, isEmpty)
	ready = slices.DeleteFunc(ready, isEmpty)
	f.ready = append(f.ready, ready...)
}

var errNoLease = errors.New("lease not granted")

// requestLeases sends the first lease request of a batch.
func (f *fetch) requestLeases(ctx context.Context, b *batch) (lease.Response, error) {
	period := b.shard.Period()
	for _, c := range b.calls {
		c.period = period
	}
	if err := b.shard.Err(); err != nil {
		return lease.Response{}, err
	}
	for _, c := range b.calls {
		var since uint64
		c.tracking, since = b.shard.Track(c.Key)
		c.advance(since)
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
	var maxBackoff time.Duration
	if f.isRefresh {
		maxBackoff = f.refreshAfter
	}
	return b.lease.Acquire(ctx, deadline, keys, oldVersions(b.calls), maxBackoff)
}

// dispatch applies the leader's response to a batch. It leaves the calls that keep waiting in the
// batch, and returns those to load.
func (f *fetch) dispatch(b *batch, r lease.Response, err error) (load []*call) {
	calls := b.calls
	b.calls = nil
	if f.isRefresh && calls[0].outage != 0 { // the values will stay on this node
		return calls
	}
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
		case status == lease.Busy && f.mode == awaitOthers && !isContested:
			b.calls = append(b.calls, c)
		case status == lease.Found:
			found = append(found, c)
		case status == lease.Absent && f.sharesAbsence(c) && f.isUnchangedSince(c, r.Version):
			f.group.finish(calls[i:i+1], &result{precedesGap: f.otherLoadPrecedesGap(c)})
		case f.isRefresh, c.isReload && foreign.Version == 0:
			load = append(load, c)
		default: // the leader knows better than the lookup which entry to replace or shadow
			c.Version = foreign.Version
			c.Format = foreign.Format
			c.isReload = false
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

// sharesAbsence reports whether c may take another node's "not found" result. That needs Eventual consistency, because
// a deposed leader may report it although the key has since been invalidated.
func (f *fetch) sharesAbsence(c *call) bool {
	mustReload := f.isNested() && f.otherLoadPrecedesGap(c)
	return f.source.isMany() && f.isEventual() && !mustReload
}

// isUnchangedSince reports whether this node knows of no change of c's key after a version. It counts as a lookup,
// because an invalidation may have returned while the leader's response was waiting to be processed.
func (f *fetch) isUnchangedSince(c *call, version uint64) bool {
	f.group.startLookup([]*call{c})
	return !f.replicated || c.shard.Changes(f.ctx, 0, []string{c.Key}).Changed[0] <= version
}

// otherLoadPrecedesGap reports whether the load on another node that c has waited for may precede a gap.
func (f *fetch) otherLoadPrecedesGap(c *call) bool {
	return f.loadPrecedesGap(c.shard, time.Since(f.owner.arrival)+f.group.timeout)
}

// finishFromCache finishes the calls whose keys have a new, usable entry, and returns the others. If beforeLoad is set,
// it records any other entry as the one to replace or shadow.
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
	for i, c := range calls {
		h := &hits[i]
		f.findRevalidated(h)
		if !h.Found() || (!beforeLoad && h.Version == c.Version) {
			left = append(left, c)
			continue
		}
		d := f.doubtOf(h)
		isReload := !d.permits(f.isNested())
		res, err := f.resultOf(h, d)
		if err == nil && !isReload {
			f.group.finish(calls[i:i+1], res)
			continue
		}
		isCounted := h.Version == c.Version && f.schema.IsForeign(h.Format) // by the initial lookup
		if err != nil && !isCounted {
			f.schema.WarnUnreadable(err)
		}
		if beforeLoad {
			c.Entry = h.Entry
			c.isReload = isReload
		}
		left = append(left, c)
	}
	return left
}

// isNested reports whether f loads for another load function.
func (f *fetch) isNested() bool { return f.owner != nil && f.owner.outer != nil }

// load calls the load function.
func (f *fetch) load(batches []*batch) {
	calls := callsIn(batches)
	for _, b := range batches {
		if b.lease != nil {
			b.hold = b.lease.Hold(f.ctx, keysOf(b.calls), minBaseVersion(b.calls),
				func(r lease.Renewal) { f.onRenewal(b, r) })
		}
	}
	if len(f.waiting) > 0 {
		ctx, stop := context.WithCancel(f.group.store.Closing())
		var poller panics.Group
		defer poller.CatchAndWait()
		defer stop()
		poller.Go(func() { f.pollDuringLoad(ctx) })
	}
	f.awaitReplaced()
	start := time.Now()
	keys := keysOf(calls)
	results, err := panics.Call(func() ([]result, error) {
		return f.source.load(f.loadContext(), keys, f.table, f.opts)
	})
	f.counters.Loads.Add(start, err)
	failed := err != nil && !guard.Is(err, errs.ErrNotFound)
	if guard.Is(err, context.Canceled) && f.group.store.Closing().Err() != nil {
		err = f.wrap(fmt.Errorf("%w: %w", errs.ErrClosed, guard.Error(err)))
	} else if failed && (f.isRefresh || slices.ContainsFunc(calls, (*call).hasFallback)) {
		f.refreshFailed(err)
	}
	for i, c := range calls {
		if i < len(results) {
			c.loaded = results[i]
		}
		c.loaded.err = err
		c.loaded.failed = failed
		if c.isReload {
			f.counters.Reloads.Add(1)
		}
	}
	f.group.finishLoad(f, calls)
}

// awaitReplaced lets the functions that f replaces return first, so that the source sees no more than maxLoads queries
// of a key. It does not wait long, because they may ignore their contexts.
func (f *fetch) awaitReplaced() {
	if len(f.replaced) == 0 {
		return
	}
	replaced := f.replaced
	f.replaced = nil
	timer := time.NewTimer(replaceGrace)
	defer timer.Stop()
	for _, returned := range replaced {
		select {
		case <-returned:
		case <-timer.C:
			return
		}
	}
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
