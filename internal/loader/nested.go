package loader

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/guard"
	"github.com/inelpandzic/imdgo/internal/kv"
)

// maxUncachedDepth limits the nesting of calls that skip the cache. They wait for nothing, so a cycle of them would
// overflow the stack.
const maxUncachedDepth = 1000

// A scope is one call of a load function, as the calls that are nested in it see it.
type scope struct {
	mapName string
	depth   int     // the number of calls that have skipped the cache, up to this one
	caller  *timing // nil unless the function runs for a request
	fetch   *fetch  // the innermost one that waits for the function, or nil

	neededBy time.Time // that of caller when the fetch was created

	// isPartitioned is true if the function loads for a partitioned map, or for a call that has skipped the cache
	// because of one. It is set when the scope is created. The calls within it skip the cache too; see skipsCacheIn.
	isPartitioned bool
	// hasReturned is true once the function has returned. callSource sets it. The function may have passed its context
	// to a goroutine, whose later calls contribute nothing to the value, and so are not nested.
	hasReturned atomic.Bool
}

// inner returns the scope of an uncached load within s, which may be nil.
func (s *scope) inner(mapName string, isPartitioned bool) *scope {
	inner := &scope{mapName: mapName, depth: 1, isPartitioned: isPartitioned}
	if s != nil {
		inner.depth += s.depth
		inner.caller = s.caller
		inner.fetch = s.fetch
		inner.neededBy = s.neededBy
	}
	return inner
}

// scopeKey is the key under which the context of a load function holds its scope.
type scopeKey struct{ group *Group }

// scopeOf returns the scope in which a call with the given context is nested, or nil.
func (g *Group) scopeOf(ctx context.Context) *scope {
	s, _ := guard.Value(ctx, scopeKey{g}).(*scope)
	if s == nil || s.hasReturned.Load() {
		return nil
	}
	return s
}

// isInLoad reports whether ctx belongs to a load function that is running.
func (g *Group) isInLoad(ctx context.Context) bool {
	return g.scopes.all.Load() != 0 && g.scopeOf(ctx) != nil
}

// openScopes counts the load functions that are running. It spares most hits the search of their context.
type openScopes struct{ all, partitioned atomic.Int64 }

func (o *openScopes) add(s *scope, n int64) {
	o.all.Add(n)
	if s.isPartitioned {
		o.partitioned.Add(n)
	}
}

// skippingScopes returns the counter of the scopes that make the calls of the map skip the cache.
func (l *loader) skippingScopes() *atomic.Int64 {
	if l.IsReplicated() {
		return &l.group.scopes.partitioned
	}
	return &l.group.scopes.all
}

// callSource calls the load function. ctx must hold s.
func (j *job) callSource(ctx context.Context, s *scope, keys []string) ([]result, error) {
	j.group.scopes.add(s, 1)
	defer j.group.scopes.add(s, -1)
	defer s.hasReturned.Store(true)
	return j.source.load(ctx, keys, j.Map, j.opts)
}

// skipsCacheIn reports whether a call in scope outer, which may be nil, must not use the cache. Only the replicated
// maps apply invalidations in a common order. With any other pair, the outer value could be built from an entry whose
// removal is still on its way, and be stored after its own.
func (l *loader) skipsCacheIn(outer *scope) bool {
	return outer != nil && (outer.isPartitioned || !l.IsReplicated())
}

// skipsCache is skipsCacheIn for the scope of ctx, and is also true within AroundCommit.
func (l *loader) skipsCache(ctx context.Context) bool {
	return l.mayUseTransaction(ctx) || (l.skippingScopes().Load() != 0 && l.skipsCacheIn(l.group.scopeOf(ctx)))
}

// mayUseTransaction reports whether a load with ctx may read uncommitted rows.
func (l *loader) mayUseTransaction(ctx context.Context) bool {
	return !l.NonTransactional && kv.InScope(ctx)
}

// loadUncached serves a call that skips the cache. It calls the load function directly, in scope s, because even a
// shared load may have read cached values.
func (j *job) loadUncached(ctx context.Context, s *scope, keys []kv.Key, values sink) error {
	var distinct []string
	indexes := make(map[string]int)
	for i, key := range keys {
		j.Counters.CountRead(false)
		if _, ok := indexes[key.Encoded]; !ok {
			distinct = append(distinct, key.Encoded)
		}
		indexes[key.Encoded] = i
	}
	if err := j.checkLoad(guard.Context(ctx)); err != nil || len(distinct) == 0 {
		return j.wrap(err)
	}
	if s.depth > maxUncachedDepth {
		return j.wrap(errs.Invalidf("more than %d loads are nested; they may form a cycle", maxUncachedDepth))
	}
	start := time.Now()
	results, err := j.callSource(context.WithValue(ctx, scopeKey{j.group}, s), s, distinct)
	j.Counters.Loads.Add(start, err)
	for i := range results {
		results[i].err = err
		if results[i].found {
			values.putResult(indexes[distinct[i]], &results[i])
		}
	}
	return err
}

// warnUncached logs once per pair of maps that nested calls skip the cache.
func (l *loader) warnUncached(outer *scope) {
	_, hasWarned := l.group.uncachedPairs.LoadOrStore([2]string{outer.mapName, l.Name}, nil)
	if !hasWarned {
		l.Engine.Log.Warn("GetOrLoad within a load function skips the cache if its own map or an outer one is "+
			"partitioned; open both with OpenMap to cache the inner values", "event", "nested_load_uncached",
			"map", l.Name, "outer_map", outer.mapName)
	}
}
