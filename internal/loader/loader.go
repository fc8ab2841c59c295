package loader

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/guard"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/kv/local"
	"github.com/inelpandzic/imdgo/internal/panics"
)

const opLoad = "loading entries"

// loader loads the missing values of one map.
type loader struct {
	*kv.Map
	group *Group
}

func (l *loader) key(key string) local.Key { return local.Key{Map: l.Name, Key: key} }

// source is a load function.
type source interface {
	// load returns one result per key. After an error, there may be none.
	load(ctx context.Context, keys []string, m *kv.Map, opts kv.WriteOptions) ([]result, error)
	isMany() bool
	isNil() bool
}

// A request is one call of GetOrLoad or GetOrLoadMany, or one refresh.
type request struct {
	*loader
	source source
	opts   kv.WriteOptions
	ttl    command.TTL // the TTL for values that get none from TTLFunc

	// values is the caller's context, whose values the load function sees. It is nil in a map with RefreshAfter:
	// a refresh starts when its caller returns, and a server may then reuse the context for another request. The
	// first load gets no values either, so that a function that needs them fails on its first use.
	values context.Context

	ctx        context.Context
	timeout    time.Duration // how long to wait for each response from the cluster; 0 once the lookup has timed out
	hedgeAt    time.Time     // when to request a second lease, in case the first load hangs
	retryHash  uint64        // 0 on the first attempt; on the retry, a nonzero hash of the remaining keys
	sequence   uint64        // Group.sequence when the request first joined or started a call
	loadsAlone bool          // the request joins no call, because it needs values of its own that cannot be copied
}

// A waiter represents one key that a request is waiting for.
type waiter struct {
	kv.Hit
	index int // the key's index in the caller's slice

	cached      local.Value
	call        *call  // nil if the value is cached
	startedCall bool   // this request started the call, instead of joining it
	loadIsFresh bool   // the call's load started before this request, but is recent enough for it
	version     uint64 // the version of the key's group when the request joined a running load; otherwise 0
}

// getOrLoad looks up keys, and calls onHit with each result. It loads the keys for which onHit returns
// false, and calls onLoaded with their values. If [kv.Map.IsLocal] is true, the caller has already looked
// up the keys and missed, so onHit is not called.
func (l *loader) getOrLoad(callerCtx context.Context, keys []kv.Key, src source, opts kv.WriteOptions,
	onHit func(ctx context.Context, i int, h *kv.Hit) bool, onLoaded func(i int, r result)) error {
	if src.isNil() {
		return l.Wrap(opLoad, errs.Invalidf("load function is nil"))
	}
	ctx := guard.Context(callerCtx)
	left := l.Store.Config.Timeout
	if deadline, ok := ctx.Deadline(); ok {
		left = time.Until(deadline)
	}
	r := request{loader: l, source: src, opts: opts, ctx: ctx, timeout: l.ResponseTimeout(left),
		hedgeAt: time.Now().Add(left / 2)}
	if l.RefreshAfter == 0 {
		r.values = callerCtx
	}
	missing, err := r.lookUp(keys, onHit, onLoaded)
	if err != nil || len(missing) == 0 {
		return l.Wrap(opLoad, err)
	}
	var cancel context.CancelFunc
	r.ctx, cancel = l.Store.WithTimeout(ctx)
	defer cancel()
	l.Shared.Observe()
	if missing, err = r.await(missing, onLoaded); len(missing) > 0 {
		for _, w := range missing {
			r.retryHash += xxhash.Sum64String(w.Key) | 1
		}
		missing, err = r.await(missing, onLoaded)
	}
	if len(missing) > 0 && r.loadsAlone {
		_, err = r.await(missing, onLoaded)
	}
	return err
}

// lookUp returns a waiter for each distinct key that is neither in the map nor in the node-local cache.
func (r *request) lookUp(keys []kv.Key, onHit func(context.Context, int, *kv.Hit) bool,
	onLoaded func(int, result)) (_ []*waiter, err error) {
	defer errs.Catch(r.Store.Fail, &err)
	deadline := time.Now().Add(r.timeout)
	hits, err := r.Route(r.ctx, deadline, keys)
	if err != nil {
		return nil, err
	}
	if !r.IsLocal() && !r.Probe(r.ctx, deadline, hits) {
		r.timeout = 0
	}
	var waiters []*waiter
	for i, h := range hits {
		if r.IsLocal() {
			r.FindForeign(&h)
		} else if onHit(r.ctx, i, &hits[i]) {
			continue
		}
		hits[i] = kv.Hit{} // the key will be loaded, so exclude it from the refresh below
		waiters = append(waiters, &waiter{Hit: h, index: i})
	}
	missing := r.lookUpLocally(waiters, onLoaded)
	r.refresh(r.source, r.opts, hits)
	if len(missing) == 0 {
		return nil, nil
	}
	if err := r.Store.CheckUsable(r.ctx); err != nil && r.Store.Node.Failure() == nil { // a failed node still loads
		return nil, err
	}
	r.ttl, err = r.WriteTTL(r.opts)
	return missing, errors.Join(err, kv.CheckCount(len(missing)))
}

// lookUpLocally calls onLoaded with the values that the node-local cache holds, and returns the remaining
// waiters, without duplicate keys.
func (r *request) lookUpLocally(waiters []*waiter, onLoaded func(int, result)) []*waiter {
	for _, w := range waiters {
		w.cached = r.group.local.Get(r.Map, &w.Hit, w.Shard.Outage())
	}
	r.checkShadows(waiters)
	missing, seen := waiters[:0], make(map[string]bool)
	for _, w := range waiters {
		if r.Counters.CountRead(w.cached.Found); w.cached.Found {
			onLoaded(w.index, result{Value: kv.Value{Bytes: w.cached.Bytes}})
		} else if !seen[w.Key] {
			w.Key = strings.Clone(w.Key) // loads and lease requests can outlive the caller
			seen[w.Key] = true
			missing = append(missing, w)
		}
	}
	return missing
}

// await joins or starts a call for each waiter, and waits for the results. It returns the waiters that must
// be retried, because the result of their call does not apply to this request.
func (r *request) await(waiters []*waiter, onLoaded func(int, result)) (retry []*waiter, err error) {
	if err := r.join(waiters); err != nil {
		return nil, r.Wrap(opLoad, err)
	}
	defer r.group.leave(waiters)
	var tagged []joinedResult
	for _, w := range waiters {
		if w.cached.Found {
			r.Counters.Shared.Add(1)
			onLoaded(w.index, result{Value: kv.Value{Bytes: w.cached.Bytes}})
			continue
		}
		res, sequence, ok := r.group.wait(r.ctx, w.call)
		f := w.call.fetch
		// If the call belongs to another caller's batch, its error may have been caused by a different key.
		sharesError := w.startedCall || r.retryHash != 0 || !r.source.isMany() && !f.source.isMany() && !f.isRefresh
		// A call that started before this request may have found an entry just before its removal. That is
		// acceptable under Eventual consistency, unless the entry is tagged: the caller may be a load
		// function that started after the tags were invalidated, and would then derive its value from a
		// stale one.
		mayBeStale := !w.startedCall && !w.loadIsFresh && sequence < r.sequence &&
			(!r.IsEventual() || len(res.Tags) > 0)
		needsOwnLoad := ok && !w.startedCall && !r.mayShare(f, &res)
		r.loadsAlone = r.loadsAlone || needsOwnLoad
		switch {
		case !ok:
			return nil, r.Wrap(opLoad, errs.WithContext(r.ctx, errs.ErrTimeout))
		case res.panic != nil && !f.isRefresh:
			panic(res.panic)
		case res.err != nil && !sharesError,
			res.err == nil && !res.found && !r.source.isMany(), // GetOrLoad needs its own function's error
			mayBeStale, needsOwnLoad:
			retry = append(retry, &waiter{Hit: w.Hit, index: w.index})
			continue
		case len(res.Tags) > 0 && sequence < r.sequence:
			tagged = append(tagged, joinedResult{w, res, sequence})
			continue
		case res.found:
			onLoaded(w.index, res)
		}
		if res.err != nil {
			return nil, res.err
		}
		if !w.startedCall || w.call.start.At.IsZero() {
			r.Counters.Shared.Add(1)
		}
	}
	return append(retry, r.checkJoined(tagged, onLoaded)...), nil
}

// mayShare reports whether r can use a result of another request's fetch. With CopyOnRead, it needs a copy, so
// mayShare removes the load function's own value from the result.
func (r *request) mayShare(f *fetch, res *result) bool {
	if !r.Schema.CopyOnRead && !f.Schema.CopyOnRead {
		return true
	}
	res.original = nil
	return !res.found || res.err != nil || res.Err == nil && r.Schema.Plan.Validate(res.Bytes) == nil
}

// join attaches the waiters to calls whose values will be recent enough.
//
// Another node may have removed a key after its load started, without this node knowing yet. Before a
// request uses a running load, it therefore asks the leader whether the key has changed. If the leader does
// not respond, the request uses the load only if it started within the map's MaxStaleness.
func (r *request) join(waiters []*waiter) (err error) {
	defer errs.Catch(r.Store.Fail, &err)
	var running []*waiter
	r.group.join(r, waiters, func(w *waiter) bool {
		if r.loadsAlone {
			return false
		}
		if f := w.call.fetch; r.retryHash != 0 { // requests that retry the same keys share one attempt
			return f.retryHash == r.retryHash && f.source.isMany() == r.source.isMany() && w.call.sequence > r.sequence
		}
		if w.call.state >= loading {
			running = append(running, w)
		}
		return true
	})
	if len(running) == 0 {
		return nil
	}
	panics.ForEach(kv.Split(running), func(_ int, batch []*waiter) error {
		changes, confirmed := r.LatestChanges(r.ctx, r.timeout, batch[0].Shard, kv.KeysOf(batch))
		for i, w := range batch {
			changed := changes.Changed != nil && changes.Changed[i] > w.call.baseVersion.Load()
			w.version = changes.Version
			w.loadIsFresh = !changed && (confirmed || r.Store.Node.Since(w.call.start) < r.MaxStaleness())
		}
		return nil
	})
	stale := slices.DeleteFunc(running, func(w *waiter) bool { return w.loadIsFresh })
	r.group.leave(stale)
	for _, w := range stale {
		w.version = 0
	}
	r.group.join(r, stale, func(w *waiter) bool { return w.call.state == acquiring || w.call.sequence > r.sequence })
	return nil
}
