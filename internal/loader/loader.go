package loader

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/guard"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/kv/local"
	"github.com/inelpandzic/imdgo/internal/lease"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/panics"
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

// responseTimeout returns how long GetOrLoad waits for a response from the cluster. left is the time until
// the caller's deadline, most of which is reserved for the load function.
func (s *settings) responseTimeout(left time.Duration) time.Duration {
	if s.isLocal() {
		return min(lease.Timeout, left/4)
	}
	// A timeout turns a hit into a load, so even a caller with a short deadline spends up to half of it
	// here.
	return min(s.maxResponseTimeout(), max(left/4, min(left/2, lease.Timeout)))
}

// loader loads the missing values of one map.
type loader struct {
	settings
	group    *Group
	table    table
	schema   schema
	localMap local.Map
}

func newLoader(g *Group, t table, schema schema, s settings) *loader {
	m := local.Map{Name: s.name, Signature: s.signature, MaxStaleness: s.maxStaleness(), Schemas: schema}
	return &loader{settings: s, group: g, table: t, schema: schema, localMap: m}
}

func (l *loader) key(key string) local.Key { return local.Key{Map: l.name, Key: key} }

// wrap prefixes err with the operation and the map's name. It returns nil if err is nil.
func (l *loader) wrap(err error) error { return errs.Wrap("loading entries", l.name, err) }

// findLocal returns the value in the node-local cache for a lookup that found no usable entry.
func (l *loader) findLocal(miss *hit, outage uint64) local.Value {
	var contested uint64
	if l.schema.IsContested(miss.Entry) {
		contested = miss.Version
	}
	return l.group.local.Get(&l.localMap, miss.Key, contested, outage)
}

// source is a load function.
type source interface {
	// load returns one result per key. After an error, there may be none.
	load(ctx context.Context, keys []string, t table, opts kv.WriteOptions) ([]result, error)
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
	hit
	index int // the key's index in the caller's slice

	cached      local.Value
	call        *call  // nil if the value is cached
	startedCall bool   // this request started the call, instead of joining it
	loadIsFresh bool   // the call's load started before this request, but is recent enough for it
	version     uint64 // the version of the key's group when the request joined a running load; otherwise 0
}

// getOrLoad looks up keys, and calls onHit with each result. It loads the keys for which onHit returns
// false, and calls onLoaded with their values. If isLocal is true, the caller has already looked
// up the keys and missed, so onHit is not called.
func (l *loader) getOrLoad(callerCtx context.Context, keys []kv.Key, src source, opts kv.WriteOptions,
	onHit func(ctx context.Context, i int, h *hit) bool, onLoaded func(i int, r result)) error {
	if src.isNil() {
		return l.wrap(errs.Invalidf("load function is nil"))
	}
	ctx := guard.Context(callerCtx)
	left := l.group.timeout
	if deadline, ok := ctx.Deadline(); ok {
		left = time.Until(deadline)
	}
	r := request{loader: l, source: src, opts: opts, ctx: ctx, timeout: l.responseTimeout(left),
		hedgeAt: time.Now().Add(left / 2)}
	if l.refreshAfter == 0 {
		r.values = callerCtx
	}
	missing, err := r.lookUp(keys, onHit, onLoaded)
	if err != nil || len(missing) == 0 {
		return l.wrap(err)
	}
	var cancel context.CancelFunc
	r.ctx, cancel = l.group.store.WithTimeout(ctx)
	defer cancel()
	l.table.Observe()
	missing, err = r.await(missing, onLoaded)
	if len(missing) > 0 {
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
func (r *request) lookUp(keys []kv.Key, onHit func(context.Context, int, *hit) bool,
	onLoaded func(int, result)) (_ []*waiter, err error) {
	defer errs.Catch(r.group.store.Fail, &err)
	deadline := time.Now().Add(r.timeout)
	hits, err := r.table.Route(r.ctx, deadline, keys)
	if err != nil {
		return nil, err
	}
	if !r.isLocal() {
		responded := r.table.Probe(r.ctx, deadline, hits)
		if !responded {
			r.timeout = 0
		}
	}
	var waiters []*waiter
	for i, h := range hits {
		if r.isLocal() {
			if e, ok := r.table.FindForeign(h.Key); ok {
				h.Entry = e
			}
		} else if onHit(r.ctx, i, &hits[i]) {
			continue
		}
		hits[i] = hit{} // the key will be loaded, so exclude it from the refresh below
		waiters = append(waiters, &waiter{hit: h, index: i})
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

// lookUpLocally calls onLoaded with the values that the node-local cache holds, and returns the remaining
// waiters, without duplicate keys.
func (r *request) lookUpLocally(waiters []*waiter, onLoaded func(int, result)) []*waiter {
	for _, w := range waiters {
		w.cached = r.findLocal(&w.hit, w.shard.Outage())
	}
	r.checkShadows(waiters)
	missing := waiters[:0]
	seen := make(map[string]bool)
	for _, w := range waiters {
		r.counters.CountRead(w.cached.Found)
		if w.cached.Found {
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
		return nil, r.wrap(err)
	}
	defer r.group.leave(waiters)
	var tagged []joinedResult
	for _, w := range waiters {
		if w.cached.Found {
			r.counters.Shared.Add(1)
			onLoaded(w.index, result{Value: kv.Value{Bytes: w.cached.Bytes}})
			continue
		}
		res, sequence, ok := r.group.wait(r.ctx, w.call)
		f := w.call.fetch
		// If the call belongs to another caller's batch, its error may have been caused by a different key.
		bothSingle := !r.source.isMany() && !f.source.isMany() && !f.isRefresh
		sharesError := w.startedCall || r.retryHash != 0 || bothSingle
		// A call that started before this request may have found an entry just before its removal. Not even
		// Eventual consistency permits that: the caller may be a load function that started after the removal,
		// and would then derive its value from a stale one.
		predatesRequest := !w.startedCall && !w.loadIsFresh && sequence < r.sequence
		mayBeStale := predatesRequest && (!r.isEventual() || res.found)
		needsOwnError := res.err == nil && !res.found && !r.source.isMany() // GetOrLoad returns its function's error
		needsCopy := !w.startedCall && (r.copyOnRead || f.copyOnRead)
		needsOwnLoad := false
		if ok && needsCopy {
			res.original = nil // only the request that started the call may get the load function's own value
			needsOwnLoad = !r.canCopy(&res)
		}
		r.loadsAlone = r.loadsAlone || needsOwnLoad
		switch {
		case !ok:
			return nil, r.wrap(errs.WithContext(r.ctx, errs.ErrTimeout))
		case res.panic != nil && !f.isRefresh:
			panic(res.panic)
		case res.err != nil && !sharesError, needsOwnError, mayBeStale, needsOwnLoad:
			retry = append(retry, &waiter{hit: w.hit, index: w.index})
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

// join attaches the waiters to calls whose values will be recent enough.
//
// Another node may have removed a key after its load started, without this node knowing yet. Before a
// request uses a running load, it therefore asks the leader whether the key has changed. If the leader does
// not respond, the request uses the load only if it started within the map's MaxStaleness.
func (r *request) join(waiters []*waiter) (err error) {
	defer errs.Catch(r.group.store.Fail, &err)
	var running []*waiter
	r.group.join(r, waiters, func(w *waiter) bool {
		if r.loadsAlone {
			return false
		}
		if r.retryHash != 0 { // requests that retry the same keys share one attempt
			f := w.call.fetch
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
	panics.ForEach(split(running), func(_ int, batch []*waiter) error {
		changes, confirmed := batch[0].shard.LatestChanges(r.ctx, r.timeout, keysOf(batch), r.isEventual())
		for i, w := range batch {
			changed := changes.Changed != nil && changes.Changed[i] > w.call.baseVersion.Load()
			w.version = changes.Version
			w.loadIsFresh = !changed && (confirmed || r.group.host.Since(w.call.start) < r.maxStaleness())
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
