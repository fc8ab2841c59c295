package kv

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/guard"
)

// Suppose that a transaction changes a price from 3 to 4, and calls Invalidate. Before it commits, another request
// misses, loads 3, and caches that until its TTL.
//
// So a call of AroundCommit is a scope, which collects the invalidations that are made with its context, and sends them
// when it ends. That context may hold a transaction whichever cache receives it, so a scope applies to all caches of
// the process. The functions in this file take the application's context, not a guarded one.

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
	m        *Shared // identifies the map; nil for tags
	send     func(context.Context) error
	keyBytes int // the memory of the keys that send retains
}

// mayRepeat reports whether r may be sent again. A tag applies to all maps, so its repeat could remove a later session.
func (r removal) mayRepeat() bool { return r.m != nil }

type commitScopeKey struct{}

// InScope reports whether ctx belongs to a call of AroundCommit that is still running.
func InScope(ctx context.Context) bool { return scopeOf(ctx) != nil }

// scopeOf returns the innermost scope of ctx that has not ended, or nil.
func scopeOf(ctx context.Context) *commitScope {
	if OpenScopes.Load() == 0 {
		return nil
	}
	c, _ := guard.Value(ctx, commitScopeKey{}).(*commitScope)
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

// collectOrSend adds r to each scope of ctx, because any of them may contain the commit. Without a scope, it sends r
// now. It also does so after Close, so that the error can still cause a rollback.
func (r removal) collectOrSend(ctx context.Context) error {
	isCollected := false
	if !r.engine.IsClosed() {
		for c := scopeOf(ctx); c != nil; c = c.outer {
			isAdded := c.collect(r)
			isCollected = isCollected || isAdded
		}
	}
	if isCollected {
		return nil
	}
	return r.send(guard.Context(ctx))
}

// AfterCommit calls send, which invalidates entries of m, at the end of each scope of ctx, and again if that scope has
// failed. Without a scope, it calls send now. keyBytes is the sum of [RetainedSize] for the keys that send retains.
//
// A map with Authoritative ignores scopes. Nothing reloads its entries before the commit, its caller needs the error,
// and a repeat would delete an entry's successor.
func (m *Map) AfterCommit(ctx context.Context, keyBytes int, send func(context.Context) error) error {
	if m.Authoritative {
		return send(guard.Context(ctx))
	}
	return removal{engine: m.Engine, m: m.Shared, send: send, keyBytes: keyBytes}.collectOrSend(ctx)
}

// InvalidateAfterCommit is [Map.Invalidate] at the end of the scope of ctx. It may modify and retain the slice.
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

// InvalidateAllAfterCommit is [Map.InvalidateAll] at the end of the scope of ctx.
func (m *Map) InvalidateAllAfterCommit(ctx context.Context) error {
	return m.AfterCommit(ctx, 0, m.InvalidateAll)
}

// InvalidateTagsAfterCommit is [Engine.InvalidateTags] at the end of the scope of ctx. It rejects invalid tags at once.
func (s *Engine) InvalidateTagsAfterCommit(ctx context.Context, names []string) error {
	if !InScope(ctx) {
		_, err := s.InvalidateTags(guard.Context(ctx), names)
		return err
	}
	if err := checkTagNames(names); err != nil {
		return errs.Wrap("invalidating tags", "", err)
	}
	own := make([]string, len(names))
	for i, name := range names {
		own[i] = strings.Clone(name)
	}
	send := func(ctx context.Context) error {
		_, err := s.InvalidateTags(ctx, own)
		return err
	}
	return removal{engine: s, send: send}.collectOrSend(ctx)
}
