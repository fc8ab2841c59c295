package loader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/lease"
	"github.com/inelpandzic/imdgo/internal/panics"
)

// A fetch is the goroutine that drives the calls started by one request.
type fetch struct {
	request // its ctx is the load function's
	cancel  context.CancelFunc
	calls   []*call
	refresh bool

	// Guarded by Group.mu, as is hedgeAt.
	waiters   int
	loadStart time.Time          // zero unless the load function is running
	detached  *time.Timer        // cancels a load that has no waiters
	interrupt context.CancelFunc // ends the current poll, for a waiter that needs a hedge sooner
}

// A batch holds calls of one shard, as many as one lease request takes.
type batch struct {
	shard *kv.Shard
	calls []*call
	lease *lease.Load // nil if there is no leader to ask
	hold  *lease.Hold // while the calls are loading or storing
}

func (r *request) newFetch() *fetch {
	f := &fetch{request: *r}
	f.ctx, f.cancel = context.WithCancel(context.WithoutCancel(r.ctx))
	return f
}

// run loads the keys as they become ready, until none is left or nobody waits for them.
func (f *fetch) run() {
	defer context.AfterFunc(f.Store.Background.Closing, f.cancel)()
	var waiting, ready []*batch
	var stores panics.Group
	reason := errs.ErrGoexit
	defer func() {
		defer f.cancel()
		f.abort(append(ready, waiting...), reason, recover())
		stores.Wait()
		for _, c := range f.calls {
			c.tracking.Stop()
		}
	}()
	for _, calls := range kv.Split(f.calls) {
		waiting = append(waiting, &batch{shard: calls[0].Shard, calls: calls})
	}
	for first := true; len(waiting) > 0 && f.ctx.Err() == nil; first = false {
		ready = f.acquire(waiting, first)
		if waiting = slices.DeleteFunc(waiting, isEmpty); len(ready) == 0 || !f.load(ready) {
			continue
		}
		loaded := ready
		if ready = nil; len(waiting) == 0 {
			kv.ForEach(loaded, f.store)
		} else { // a slow store must not delay the other keys
			stores.Go(func() { kv.ForEach(loaded, f.store) })
		}
	}
	reason = errs.ErrClosed // otherwise nobody is waiting
}

func isEmpty(b *batch) bool { return len(b.calls) == 0 }

// abort fails the batches that are left when a fetch ends. A panic in imdgo stops the node.
func (f *fetch) abort(batches []*batch, reason error, recovered any) {
	if len(batches) == 0 && recovered == nil {
		return
	}
	r := result{err: f.Wrap(opLoad, reason)}
	if recovered != nil {
		if p := panics.New(recovered); p.InCallback {
			r = result{err: p, panic: p}
		} else {
			f.Store.Fail(p)
			r.err = f.Wrap(opLoad, f.Store.Node.Failure())
			f.group.finish(f.calls, &r)
		}
	}
	if awaited := f.group.finishLoad(f, nil); r.panic != nil {
		if f.Usage.Failed.Add(1); f.refresh {
			f.refreshFailed(r.panic)
		} else if !awaited {
			f.Store.Log.Error("a load function panicked after its callers had left", "event", "load_panicked",
				"map", f.Name, "panic", r.panic)
		}
	}
	for _, b := range batches {
		if b.hold.Release(nil); b.hold == nil {
			b.lease.Release(kv.KeysOf(b.calls), nil)
		}
		f.group.finish(b.calls, &r)
	}
}

// acquire sends one lease request per batch, and moves the calls that this node must load into new
// batches. Requests outlast the callers, so that a lease is not granted after its release.
func (f *fetch) acquire(waiting []*batch, first bool) []*batch {
	ctx, hedgeAt := f.Store.Background.Closing, time.Time{}
	if !first {
		ctx, hedgeAt = f.group.startPoll(f)
		defer f.interrupt()
	}
	ready := make([]*batch, len(waiting))
	kv.ForEach(waiting, func(i int, b *batch) (err error) {
		var r lease.Response
		if ready[i] = new(batch); first {
			r, err = f.requestLeases(ctx, b)
		} else if r, err = b.lease.Await(ctx, f.timeout, kv.KeysOf(b.calls), hedgeAt); err != nil && ctx.Err() != nil {
			return nil
		}
		*ready[i] = batch{shard: b.shard, lease: b.lease, calls: f.dispatch(b, r, err)}
		return nil
	})
	return slices.DeleteFunc(ready, isEmpty)
}

// errNoLease ends a refresh that another node runs, or that must back off.
var errNoLease = errors.New("no lease")

// requestLeases sends the first lease request of a batch.
func (f *fetch) requestLeases(ctx context.Context, b *batch) (lease.Response, error) {
	if b.shard.Err != nil || b.calls[0].outage != 0 {
		return lease.Response{}, errNoLease
	}
	var old []uint64
	for _, c := range b.calls {
		var since uint64
		c.tracking, since = b.shard.Track(c.Key)
		if c.advance(since); f.refresh {
			old = append(old, c.Version)
		}
	}
	deadline, keys := time.Now().Add(f.timeout), kv.KeysOf(b.calls)
	// Until the leader has applied an invalidation, it would let the call wait for an older load.
	if b.lease = b.shard.Claims.Load(f.Store.Config.Timeout); f.timeout == 0 || !b.shard.AwaitRemovals(deadline, keys) {
		return lease.Response{}, errs.ErrTimeout
	}
	return b.lease.Acquire(ctx, deadline, keys, old, f.RefreshAfter)
}

// advance records that the load reflects all changes up to a version.
func (c *call) advance(version uint64) {
	if version > c.since.Load() {
		c.since.Store(version)
	}
}

// dispatch applies the leader's response to a batch. It leaves the calls that keep waiting in the
// batch, and returns those to load.
func (f *fetch) dispatch(b *batch, r lease.Response, err error) (load []*call) {
	calls := b.calls
	if b.calls = nil; err != nil && f.refresh { // the values could not be stored either
		f.refreshFailed(err)
		f.group.finish(calls, &result{err: err})
		return nil
	} else if err != nil { // an earlier call may have just stored the values
		return f.takeEntries(calls, 0, true)
	}
	var found []*call
	for i, c := range calls {
		c.advance(r.Version)
		switch status := r.Statuses[i]; {
		case f.refresh && status != lease.Granted && status != lease.Denied:
			f.group.finish(calls[i:i+1], &result{err: errNoLease})
		case status == lease.Busy && !f.retry:
			b.calls = append(b.calls, c)
		case status == lease.Found:
			found = append(found, c)
		case status == lease.Absent && f.source.isMany() && f.IsEventual(): // a deposed leader may miss a removal
			f.group.finish(calls[i:i+1], &result{})
		default:
			load = append(load, c)
		}
	}
	if len(found) > 0 && b.shard.Claims.CatchUp(f.ctx, f.timeout, r.Index) {
		found = f.takeEntries(found, f.timeout, true)
	}
	return append(load, found...)
}

// takeEntries finishes the calls whose keys have a new, readable entry, and returns the others. Before
// the load, it records an unreadable entry as the one to replace.
func (f *fetch) takeEntries(calls []*call, timeout time.Duration, beforeLoad bool) (left []*call) {
	hits := make([]kv.Hit, len(calls))
	for i, c := range calls {
		hits[i].Shard, hits[i].Key = c.Shard, c.Key
	}
	if beforeLoad {
		f.group.startLookup(calls)
	}
	f.Probe(f.Store.Background.Closing, time.Now().Add(timeout), hits)
	for i, h := range hits {
		if h.Found() && (beforeLoad || h.Version != calls[i].Version) {
			_, err := f.Schema.Codec.DecodeAny(h.Bytes)
			if err == nil {
				f.group.finish(calls[i:i+1], &result{found: true, Value: kv.Value{Bytes: h.Bytes}})
				continue
			}
			if f.WarnUnreadable(err); beforeLoad {
				calls[i].Entry = h.Entry
			}
		}
		left = append(left, calls[i])
	}
	return left
}

// load calls the load function. It returns false if the fetch has been canceled.
func (f *fetch) load(batches []*batch) bool {
	var calls []*call
	for _, b := range batches {
		calls = append(calls, b.calls...)
	}
	if !f.group.startLoad(f, calls) {
		return false
	}
	for _, b := range batches {
		b.hold = b.lease.Hold(f.ctx, kv.KeysOf(b.calls), sinceOf(b.calls), func(r lease.Renewal) { f.renewed(b, r) })
	}
	start := time.Now()
	results, err := panics.Call(func() ([]result, error) { return f.source.load(f.ctx, kv.KeysOf(calls), f.Schema.Codec) })
	if f.Usage.Loads.Add(start, err); errors.Is(err, context.Canceled) && f.Store.Background.Closing.Err() != nil {
		err = f.Wrap(opLoad, fmt.Errorf("%w: %w", errs.ErrClosed, err))
	} else if err != nil && f.refresh {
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

// renewed takes the values that other nodes have stored during a slow load.
func (f *fetch) renewed(b *batch, r lease.Renewal) {
	for _, i := range r.Unchanged {
		b.calls[i].advance(r.Version)
	}
	var found []*call
	for _, i := range r.Found {
		found = append(found, b.calls[i])
	}
	if len(found) > 0 && b.shard.Claims.CatchUp(f.ctx, f.MaxResponseTime(), r.Index) {
		f.takeEntries(found, f.MaxResponseTime(), false)
	}
}
