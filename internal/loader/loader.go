package loader

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/guard"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/kv/local"
	"github.com/inelpandzic/imdgo/internal/lease"
	"github.com/inelpandzic/imdgo/internal/node"
)

// partitionTimeout is the maximum time that a lookup in a partitioned map waits for a response. It is long
// enough for a partition to elect a new leader, because every lookup that times out causes a load.
const partitionTimeout = time.Second

// settings describes one map.
type settings struct {
	name         string
	signature    any // comparable; see [kv.Signature]
	counters     *kv.Counters
	plan         *value.Plan    // of the value type
	guarantee    node.Guarantee // the consistency of lookups
	refreshAfter time.Duration
	replicated   bool // every node holds all entries
	hasTags      bool // the map has a TagsFunc
	copyOnRead   bool // no two callers get the same decoded value
}

// isLocal reports whether lookups are served from the local replica alone; see [kv.Map.IsLocal].
func (s *settings) isLocal() bool { return s.replicated && !s.guarantee.Linearizable }

// isEventual reports whether lookups may be arbitrarily stale.
func (s *settings) isEventual() bool { return !s.guarantee.Linearizable && !s.guarantee.Bounded }

// maxStaleness returns how stale the result of GetOrLoad may be.
func (s *settings) maxStaleness() time.Duration {
	switch {
	case s.guarantee.Linearizable:
		return 0
	case s.guarantee.Bounded:
		return s.guarantee.Staleness
	}
	return math.MaxInt64
}

// maxResponseTimeout returns the maximum time that GetOrLoad waits for a response from the cluster.
func (s *settings) maxResponseTimeout() time.Duration {
	if s.replicated || s.guarantee.Linearizable {
		return lease.Timeout
	}
	return partitionTimeout
}

// loader loads the missing values of one map.
type loader struct {
	settings
	group  *Group
	table  table
	schema schema
}

func newLoader(g *Group, t table, schema schema, s settings) *loader {
	return &loader{settings: s, group: g, table: t, schema: schema}
}

func (l *loader) key(key string) local.Key { return local.Key{Map: l.name, Key: key} }

// wrap prefixes err with the operation and the map's name. It returns nil if err is nil.
func (l *loader) wrap(err error) error { return errs.Wrap("loading entries", l.name, err) }

// source is a load function.
type source interface {
	// load returns one result per key. After an error, there may be none.
	load(ctx context.Context, keys []string, t table, opts kv.WriteOptions) ([]result, error)
	isMany() bool
	isNil() bool
}

// A job describes how to load and store values.
type job struct {
	*loader
	source source
	opts   kv.WriteOptions
	ttl    command.TTL // the TTL for values that get none from TTLFunc

	// values is the caller's context, whose values the load function sees. It is nil in a map with RefreshAfter:
	// a refresh starts when its caller returns, and a server may then reuse the context for another request. The
	// first load gets no values either, so that a function that needs them fails on its first use.
	values context.Context
}

// A request is one call of GetOrLoad or GetOrLoadMany.
type request struct {
	job
	timing
	ctx       context.Context
	sequence  uint64 // Group.sequence when the request arrived
	allowance allowance
	woken     chan struct{} // buffered; signals that the calls of one of its keys have changed

	// Guarded by Group.mu.
	isLoading bool   // its function is running
	isOrphan  bool   // it is nested, and the caller whose function made it has left
	retryHash uint64 // of the keys for which another caller's load has failed; 0 if there are none
}

// getOrLoad looks up keys, and calls onHit with each usable entry. It loads the other keys, and those for which
// onHit returns false, and calls onLoaded with their values. If isLocal is true, the caller has already looked up the
// keys and missed.
func (l *loader) getOrLoad(callerCtx context.Context, keys []kv.Key, src source, opts kv.WriteOptions,
	onHit func(ctx context.Context, i int, h *hit) bool, onLoaded func(i int, r result)) error {
	if src.isNil() {
		return l.wrap(errs.Invalidf("load function is nil"))
	}
	ctx := guard.Context(callerCtx)
	now := time.Now()
	r := request{job: job{loader: l, source: src, opts: opts}, ctx: ctx, sequence: l.group.sequence.Load()}
	r.timing = l.group.newTiming(ctx, callerCtx, now)
	r.allowance.init(r.deadline.Sub(now), l.maxResponseTimeout(), r.outerBudget)
	if l.refreshAfter == 0 {
		r.values = callerCtx
	}
	missing, err := r.lookUp(keys, onHit, onLoaded)
	if err != nil || len(missing) == 0 {
		return l.wrap(err)
	}
	l.table.Observe()
	r.woken = make(chan struct{}, 1)
	for len(missing) > 0 {
		missing, err = r.await(missing, onLoaded)
	}
	return err
}

// lookUp returns a waiter for each distinct key that is neither in the map nor in the node-local cache.
func (r *request) lookUp(keys []kv.Key, onHit func(context.Context, int, *hit) bool,
	onLoaded func(int, result)) (_ []*waiter, err error) {
	defer errs.Catch(r.group.store.Fail, &err)
	start := time.Now()
	deadline := start.Add(r.allowance.timeout())
	hits, err := r.table.Route(r.ctx, deadline, keys)
	if err != nil {
		return nil, err
	}
	if !r.isLocal() {
		responded := r.table.Probe(r.ctx, deadline, hits)
		if !responded {
			r.allowance.perResponse = 0
		}
	}
	var waiters []*waiter
	for i := range hits {
		if w := r.useEntry(i, &hits[i], onHit); w != nil {
			hits[i] = hit{} // the key will be loaded, so exclude it from the refresh below
			waiters = append(waiters, w)
		}
	}
	if len(waiters) > 0 {
		r.allowance.spend(start)
	}
	missing := r.lookUpLocally(waiters, onLoaded)
	r.refresh(r.source, r.opts, hits)
	if len(missing) == 0 {
		return nil, nil
	}
	// A failed node still loads.
	if err := r.group.store.CheckUsable(r.ctx); err != nil && r.group.host.Failure() == nil {
		return nil, err
	}
	r.ttl, err = r.table.WriteTTL(r.opts)
	return missing, errors.Join(err, kv.CheckCount(len(missing)))
}

// useEntry passes the entry of the key at index i to onHit, if r may have it. If that yields no value, it returns a
// waiter for the key.
func (r *request) useEntry(i int, h *hit, onHit func(context.Context, int, *hit) bool) *waiter {
	if r.isLocal() {
		if e, ok := r.table.FindLocal(h.Key); ok {
			h.Entry = e
		}
	}
	r.findRevalidated(h)
	d := r.doubtOf(h)
	isReload := !d.permits(r.outer != nil)
	isCounted := r.isLocal() && !r.isReadable(h) // the caller's lookup has counted a foreign entry
	if !isReload && !isCounted {
		isHit := onHit(r.ctx, i, h)
		if isHit {
			return nil
		}
	}
	w := &waiter{hit: *h, index: i, request: r, isReload: isReload}
	if isReload && r.refreshAfter != 0 && !d.isSuperseded {
		w.fallback, _ = r.resultOf(h, d) // an entry that does not decode is no fallback
	}
	return w
}

// await waits for the outcomes of the waiters, and calls onLoaded with their values. It returns new waiters for the
// values that turn out not to apply to this request.
func (r *request) await(waiters []*waiter, onLoaded func(int, result)) (retry []*waiter, err error) {
	failed, err := r.wait(waiters)
	if err != nil {
		return nil, r.wrap(err)
	}
	if failed != nil {
		waiters = []*waiter{failed}
	}
	var tagged []*waiter
	for _, w := range waiters {
		res := &w.result
		r.noteResult(res)
		if w.call == nil {
			onLoaded(w.index, *res)
			continue
		}
		isOwn := w.call.owner == w
		needsCopy := !isOwn && (r.copyOnRead || w.call.fetch.copyOnRead)
		if needsCopy {
			res.original = nil // only the request that started the call may get the load function's own value
		}
		switch {
		case res.panic != nil:
			panic(res.panic)
		case needsCopy && !r.canCopy(res):
			retry = append(retry, w.retry(math.MaxUint64))
			continue
		case len(res.Tags) > 0 && w.sequence <= r.sequence:
			tagged = append(tagged, w)
			continue
		case res.found:
			onLoaded(w.index, *res)
		}
		if res.err != nil {
			return nil, res.err
		}
		if !isOwn || w.call.start.At.IsZero() {
			r.counters.Shared.Add(1)
		}
	}
	invalidated := r.checkJoined(tagged, onLoaded)
	return append(retry, invalidated...), nil
}

// canCopy reports whether r can decode its own copy of the value in res, if there is one.
func (r *request) canCopy(res *result) bool {
	if !res.found || res.err != nil {
		return true
	}
	return res.Err == nil && r.plan.Validate(res.Bytes) == nil
}
