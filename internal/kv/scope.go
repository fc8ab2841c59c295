package kv

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/guard"
)

// Suppose that a transaction changes a price from 3 to 4, and calls Invalidate. Before it commits, another request
// misses, loads 3, and caches that until its TTL.
//
// So a call of AroundCommit is a scope, which collects the invalidations that are made with its context, and sends them
// when it ends. The transaction must not read the 3 either, and Get has no context. So each invalidation is also sent
// at once.
//
// The context may hold a transaction whichever cache receives it, so a scope applies to all caches of the process. The
// functions in this file take the application's context, not a guarded one.

// OpenScopes counts the scopes that have not ended. It spares a hit the search of its context. Other packages only read
// it.
var OpenScopes atomic.Int64

// A commitScope is one call of AroundCommit, as the calls within it see it.
type commitScope struct {
	outer    *commitScope // may be nil, or have ended
	hasEnded atomic.Bool  // written with mu held; a goroutine may keep the context beyond the call

	mu       sync.Mutex // guards removals
	removals []removal  // in the order of their calls, including those of inner scopes
}

// A removal is an invalidation that waits for the end of a scope. It counts as a running write of its engine.
type removal struct {
	engine   *Engine
	m        *Map // nil for tags
	send     func(context.Context) error
	keyBytes int // the memory of the keys or tags that send retains

	queuedAt *atomic.Pointer[time.Time] // when a scope last queued its repeat; all its scopes share it
}

type commitScopeKey struct{}

// InScope reports whether ctx belongs to a call of AroundCommit that is still running.
func InScope(ctx context.Context) bool { return scopeOf(ctx) != nil }

// scopeOf returns the innermost scope of ctx that has not ended, or nil.
func scopeOf(ctx context.Context) *commitScope {
	if OpenScopes.Load() == 0 {
		return nil
	}
	c, _ := guard.Value(ctx, commitScopeKey{}).(*commitScope)
	return c.innermostOpen()
}

// innermostOpen returns c, which may be nil, or if that has ended, the next scope around it that has not.
func (c *commitScope) innermostOpen() *commitScope {
	for c != nil && c.hasEnded.Load() {
		c = c.outer
	}
	return c
}

// beginScope opens a scope within outer, which may be nil. The caller must end it.
func beginScope(outer *commitScope) *commitScope {
	OpenScopes.Add(1)
	return &commitScope{outer: outer}
}

// collect adds r to c and reports true, unless c has ended.
func (c *commitScope) collect(r removal) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hasEnded.Load() {
		return false
	}
	r.engine.writes.begin()
	c.removals = append(c.removals, r)
	return true
}

// end returns what c has collected.
func (c *commitScope) end() []removal {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hasEnded.Store(true)
	OpenScopes.Add(-1)
	removals := c.removals
	c.removals = nil
	return removals
}

// sendAndCollect sends r, and adds it to each scope of ctx, because any of them may contain the commit. Within a scope,
// it does not wait, because the transaction may hold locks. An error can still cause a rollback.
func (r removal) sendAndCollect(ctx context.Context) error {
	isCollected := false
	innermost := scopeOf(ctx)
	if innermost != nil && !r.engine.IsClosed() {
		r.queuedAt = new(atomic.Pointer[time.Time])
		for c := innermost; c != nil; c = c.outer {
			isAdded := c.collect(r)
			isCollected = isCollected || isAdded
		}
	}
	switch {
	case !isCollected:
		return r.send(guard.Context(ctx))
	case r.engine.IsClient(): // it reads no entries, so it only checks its request
		unsent, _ := withJoint(noWait)
		return r.send(unsent)
	}
	return r.send(noWait)
}

// AfterCommit calls send, which invalidates entries of m: now, at the end of each scope of ctx, and again if that scope
// has failed. keyBytes is the sum of [RetainedSize] for the keys that send retains.
//
// A map with Authoritative ignores scopes. Nothing reloads its entries before the commit, its caller needs the error,
// and a repeat would delete an entry's successor.
func (m *Map) AfterCommit(ctx context.Context, keyBytes int, send func(context.Context) error) error {
	if m.Authoritative {
		return send(guard.Context(ctx))
	}
	return removal{engine: m.Engine, m: m, send: send, keyBytes: keyBytes}.sendAndCollect(ctx)
}

// InvalidateAfterCommit is [Map.Invalidate], again at the end of the scope of ctx. It may modify and retain the slice.
func (m *Map) InvalidateAfterCommit(ctx context.Context, keys []Key) error {
	if !InScope(ctx) {
		return m.Invalidate(guard.Context(ctx), keys)
	}
	keyBytes := 0
	for i, key := range keys {
		keys[i] = key.clone()
		keyBytes += RetainedSize(key.Encoded)
	}
	return m.AfterCommit(ctx, keyBytes, func(ctx context.Context) error {
		return m.Invalidate(ctx, slices.Clone(keys))
	})
}

// InvalidateAllAfterCommit is [Map.InvalidateAll], again at the end of the scope of ctx.
func (m *Map) InvalidateAllAfterCommit(ctx context.Context) error {
	return m.AfterCommit(ctx, 0, m.InvalidateAll)
}

// InvalidateTagsAfterCommit is [Engine.InvalidateTags], again at the end of the scope of ctx.
func (eng *Engine) InvalidateTagsAfterCommit(ctx context.Context, names []string) error {
	if !InScope(ctx) {
		_, err := eng.InvalidateTags(guard.Context(ctx), names)
		return err
	}
	if err := checkTagNames(names); err != nil { // or the scope would report them again
		return errs.Wrap("invalidating tags", "", err)
	}
	own := make([]string, len(names))
	keyBytes := 0
	for i, name := range names {
		own[i] = strings.Clone(name)
		keyBytes += RetainedSize(name)
	}
	send := func(ctx context.Context) error {
		_, err := eng.InvalidateTags(ctx, own)
		return err
	}
	return removal{engine: eng, send: send, keyBytes: keyBytes}.sendAndCollect(ctx)
}
