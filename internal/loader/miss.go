package loader

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/guard"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/panics"
)

// This file follows a miss from top to bottom. Everything up to store runs in the caller's goroutine.

// serve runs one request. Either all keys are too long to be cached, or none is.
func (l *loader) serve(ctx context.Context, keys []kv.Key, src source, opts kv.WriteOptions, values sink) error {
	outer := l.group.scopeOf(ctx)
	r := &request{loader: l, source: src, opts: opts, ctx: guard.Context(ctx), values: ctx, sink: values, outer: outer,
		sequence: l.group.sequence.Load()}
	switch {
	case l.Engine.IsClient() || l.mayUseTransaction(ctx):
		return r.loadUncached(ctx, outer.inner(l.Name, l.skipsCacheIn(outer)), keys, values)
	case l.skipsCacheIn(outer):
		l.warnUncached(outer)
		return r.loadUncached(ctx, outer.inner(l.Name, true), keys, values)
	case slices.ContainsFunc(keys, kv.Key.IsTooLarge):
		return r.loadUncached(ctx, outer.inner(l.Name, false), keys, values)
	}
	r.start(r.ctx, l.Engine.Config.Timeout, outer)
	if err := r.run(keys); err != nil {
		return l.wrap(err)
	}
	return r.failure
}

// run returns when each key has a result, or one has failed. Its error is never that of a load function.
func (r *request) run(keys []kv.Key) (err error) {
	defer r.catch(&err)
	waiters, err := r.route(keys)
	if err != nil {
		return err
	}
	missing := distinct(r.lookUpFirst(waiters))
	if len(missing) == 0 {
		return nil
	}
	if err := r.checkLoad(r.ctx); err != nil {
		return err
	}
	for _, w := range missing {
		w.Key = strings.Clone(w.Key) // write-backs and lease requests can outlive the caller
	}
	r.Shared.Observe()
	return r.await(missing)
}

// await joins or starts the loads of the waiters' keys, and takes their results.
func (r *request) await(all []*waiter) error {
	r.loadCtx, r.cancelLoad = context.WithCancel((*callerContext)(r))
	defer r.cancelLoad()
	r.woken = make(chan struct{}, 1)
	r.waiting = slices.Clone(all)
	earlier := r.group.join(all)
	defer r.group.leave(r, all)
	r.markFutile(earlier)
	for r.isWaiting() {
		if err := r.step(); err != nil {
			return err
		}
	}
	r.awaitFlights(all)
	return nil
}

// step takes the results that have arrived. If there are none, it loads the keys that nobody else does, or sleeps.
func (r *request) step() (err error) {
	r.updateFallbacks(r.waiting)
	answered, looking, f := r.group.poll(r)
	switch {
	case len(answered)+len(looking) > 0:
		for _, w := range answered {
			r.receive(w)
		}
		r.lookUpAgain(looking)
	case f == nil:
		err = r.sleep()
	case f.isBackground():
		f.runInBackground(max(f.reloadTime(), time.Until(r.halfTime)))
	default:
		r.loadTime = time.Time{}
		f.run()
	}
	r.waiting = withoutDone(r.waiting)
	return err
}

// run loads the keys whose leases it gets, and delivers the results, however the function ends.
func (f *fetch) run() {
	defer f.finishLoad()
	for _, flights := range split(f.flights, (*flight).hit) {
		f.batches = append(f.batches, &batch{shard: flights[0].Shard, flights: flights})
	}
	forEach(f.batches, f.acquire)
	loading := f.startLoad()
	if len(loading) > 0 {
		f.load(loading)
	}
}

// load calls the load function, and keeps its results on this node. Only in the background does it recover a panic.
func (f *fetch) load(flights []*flight) {
	var results []result
	err := errPanicked
	defer func() {
		f.setResults(flights, results, err)
		forEach(f.batches, f.prepareWriteBack)
	}()
	if f.isBackground() {
		defer catchInBackground(&err)
		results, err = f.callSource(&f.functionCtx, &f.scope, keysOf(flights))
		return
	}
	r := f.owner
	r.startWatching(f)
	defer r.stopWatching()
	r.isCalling = true
	results, err = f.callSource(&f.functionCtx, &f.scope, keysOf(flights))
	r.isCalling = false
}

// finishLoad lets the callers return, unless they must wait for a write-back, and starts that.
func (f *fetch) finishLoad() {
	f.deliverResults()
	if f.isBackground() {
		f.store()
		return
	}
	isCarried := f.joinCarrier()
	if isCarried {
		return
	}
	isStarted := f.Engine.Reuse(f.store)
	if !isStarted { // the cache is closed, so it only cleans up
		f.owner.cancelLoad() // or store would wait for the loads of other nodes
		f.store()
	}
}

// store writes the loaded values, and waits for the other nodes that load the rest.
func (f *fetch) store() {
	forEach(f.batches, f.runWriteBack)
	for _, fl := range f.flights {
		fl.tracking.Stop()
	}
	f.waits.Wait()
}

// catch is [errs.Catch], but lets a panic of the load function pass. It must be deferred directly.
func (r *request) catch(err *error) {
	if r.isCalling {
		return
	}
	if p := recover(); p != nil {
		defer errs.Catch(r.Engine.Fail, err)
		panic(panics.New(p))
	}
}
