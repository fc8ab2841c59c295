package loader

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/guard"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/panics"
	entries "github.com/inelpandzic/imdgo/internal/store"
)

const (
	// maxStoreWait is how long callers wait for a loaded value to be written to the cache.
	maxStoreWait = 100 * time.Millisecond
	// maxBackgroundBytes limits the memory of the writes that keep waiting after maxStoreWait has elapsed and
	// their callers have returned. Each counts as its values plus backgroundOverhead, for its goroutine.
	maxBackgroundBytes = 32 << 20
	backgroundOverhead = 16 << 10
	// storeOverhead is added to the size of a write in a [window], which thus also limits their number.
	storeOverhead = 512
	// maxStoreAttempts limits the attempts of a conditional write, which can fail spuriously when unrelated
	// keys are deleted; see storeUnchanged.
	maxStoreAttempts = 8
)

// store stores the loaded values of a batch, releases its leases, and wakes its callers.
func (f *fetch) store(_ int, b *batch) error {
	g := f.group
	b.loadEnd = g.host.Now()
	absent := make([]bool, len(b.calls))
	defer g.finish(b.calls, nil)
	defer b.releaseHold(absent)
	var values, removals, shadows []*call
	outage := b.shard.Outage()
	mayWrite := outage == 0 && b.lease != nil && !slices.ContainsFunc(b.calls, (*call).precedesJoin)
	for i, c := range b.calls {
		r := &c.loaded
		absent[i] = !r.found && r.err == nil && !r.precedesGap
		cacheable := f.checkCacheable(r)
		isContested := b.hasShadows || f.schema.IsContested(c.Entry)
		switch {
		case r.precedesGap: // in the cache, it would pass for a value from after the gap
		case cacheable && isContested && outage == 0:
			shadows = append(shadows, c)
		case cacheable:
			values = append(values, c)
		case !f.shouldDeleteOld(c): // whatever the key holds stays
		case isContested || !c.Found():
			f.dropLocal(c)
		case mayWrite:
			c.shard.SetValidation(c.Entry, entries.Superseded) // the write may take long, or fail
			f.dropLocal(c)
			r.TTL = command.Remove
			r.Tags = nil
			removals = append(removals, c)
		default:
			f.supersede(c)
			f.dropLocal(c)
		}
	}
	f.keepShadows(shadows)
	calls := slices.Concat(values, removals)
	if len(calls) == 0 {
		return nil
	}
	if !mayWrite {
		f.keep(values)
		f.recordStoreError(len(values), cmp.Or(b.shard.Err(), errs.ErrNoLeader))
		return nil
	}
	ctx, cancel := context.WithCancel(context.Background()) // no deadline needed: the write applies the cache's timeout
	defer cancel()
	memory := int64(sizeOf(calls...) + backgroundOverhead)
	var keeping sync.Once
	defer keeping.Do(func() {}) // the calls must not be used after the fetch has ended
	late := panics.AfterFunc(f.group.store.Fail, maxStoreWait, func() {
		keeping.Do(func() { f.keep(values) }) // the write may wait for seconds, and then be skipped
		// Writes may be stuck even though the leader responds to lease requests, so other nodes must not
		// keep waiting for this value either.
		panics.AfterFunc(f.group.store.Fail, f.maxResponseTimeout()-maxStoreWait, func() { b.releaseHold(absent) })
		g.finish(b.calls, nil)
		// A fetch holds all of its values until its last write ends, so it gains nothing by canceling some.
		total := g.backgroundBytes.Add(memory)
		own := f.backgroundBytes.Add(memory)
		if total-own > maxBackgroundBytes {
			cancel()
		}
	})
	panics.ForEach(splitWrites(calls), func(_ int, calls []*call) error {
		f.write(ctx, b, calls)
		return nil
	})
	b.releaseHold(absent)
	if !late.Stop() {
		g.backgroundBytes.Add(-memory)
		f.backgroundBytes.Add(-memory)
	}
	return nil
}

// checkCacheable reports whether r holds a value to cache. It records an error if the value is invalid.
func (f *fetch) checkCacheable(r *result) bool {
	if !r.found || r.err != nil || r.TTL == command.Remove {
		return false
	}
	err := f.table.CheckValue(r.Value)
	f.recordStoreError(1, err)
	return err == nil
}

// sizeOf returns the approximate encoded size of the calls' loaded values.
func sizeOf(calls ...*call) (size int) {
	const pairOverhead = 16
	for _, c := range calls {
		size += len(c.Key) + len(c.loaded.Bytes) + len(c.loaded.Tags) + pairOverhead
	}
	return size
}

// splitWrites divides calls into writes. The removals form one of their own, because they are not optional.
func splitWrites(calls []*call) (writes [][]*call) {
	var removals []*call
	room := 0
	for _, c := range calls {
		if c.loaded.TTL == command.Remove {
			removals = append(removals, c)
			continue
		}
		if sizeOf(c) > room {
			writes = append(writes, nil)
			room = command.OptionalBatchSize
		}
		room -= sizeOf(c)
		writes[len(writes)-1] = append(writes[len(writes)-1], c)
	}
	if len(removals) > 0 {
		writes = append(writes, removals)
	}
	return writes
}

// write performs one of the writes of splitWrites. The values that the cluster cannot take stay on this node.
func (f *fetch) write(ctx context.Context, b *batch, calls []*call) {
	isRemoval := calls[0].loaded.TTL == command.Remove
	if !isRemoval {
		release, ok := f.enterWindow(ctx, sizeOf(calls...)+storeOverhead)
		if !ok {
			f.recordStoreError(len(calls), errs.ErrSkipped)
			f.keep(calls)
			return
		}
		defer release()
		ctx = context.Background() // canceling would free the window, but not the link
	}
	discarded, overwritten, err := f.storeUnchanged(ctx, b, calls)
	isRefused := err != nil && !errors.Is(err, errs.ErrTooLarge)
	for i, c := range calls {
		if !isRemoval && (isRefused || c.isHidden()) {
			f.keep(calls[i : i+1])
		} else {
			f.dropLocal(c)
		}
	}
	if discarded > 0 {
		f.counters.Discarded.Add(uint64(discarded))
		f.finishFromCache(overwritten, maxStoreWait, false) // return the newer value that won, if possible
	}
}

// isHidden reports whether this node has a pending invalidation that would remove the loaded value.
func (c *call) isHidden() bool { return c.shard.Hides(c.Key) || c.shard.HidesTags(c.loaded.Tags) }

func (f *fetch) window() *window {
	if f.replicated {
		return &f.group.replicatedStores
	}
	return &f.group.partitionedStores
}

// enterWindow waits until this node may send size more bytes of loaded values; see [window.acquire].
func (f *fetch) enterWindow(ctx context.Context, size int) (release func(), ok bool) {
	w := f.window()
	ok = w.acquire(ctx, size)
	if !ok {
		return nil, false
	}
	if f.replicated {
		return func() { w.release(size) }, true
	}
	releaseOnce := sync.OnceFunc(func() { w.release(size) })
	timer := panics.AfterFunc(f.group.store.Fail, maxWindowUse, releaseOnce)
	return func() {
		timer.Stop()
		releaseOnce()
	}, true
}

// shouldDeleteOld reports whether the key's old entry must be deleted, given that the result of c cannot be stored.
// That is the case if TTLFunc rejected the value, or if a refresh or a reload found no value or an unstorable one.
func (f *fetch) shouldDeleteOld(c *call) bool {
	r := &c.loaded
	if r.TTL == command.Remove {
		return true
	}
	return (f.isRefresh || c.isReload) && (r.err == nil || guard.Is(r.err, errs.ErrNotFound))
}

// storeUnchanged stores the values whose keys and tags have not changed since their load started. It
// returns the number of discarded values, the calls whose keys another writer has set, but not removed,
// in the meantime, and the error of the write.
//
// The conditional write can fail spuriously after other keys were removed; see fsm.History.Track. It is
// therefore retried with the latest version at which the keys are known to be unchanged.
func (f *fetch) storeUnchanged(ctx context.Context, b *batch, calls []*call) (discarded int, overwritten []*call,
	_ error) {
	discarded = len(calls)
	for attempt := range maxStoreAttempts {
		if attempt > 0 || f.replicated {
			calls = f.filterUnchanged(ctx, b.shard, calls, &overwritten)
			calls = f.withValidTags(ctx, calls)
		}
		var values []kv.Loaded
		tagsVersion := uint64(math.MaxUint64)
		for _, c := range calls {
			v := &c.loaded
			if c.inSameCluster() && !c.isHidden() {
				values = append(values, kv.Loaded{Key: c.Key, Bytes: v.Bytes, TTL: v.TTL, Tags: v.Tags, Old: c.Version})
				tagsVersion = min(tagsVersion, c.tagsVersion)
			}
		}
		start := time.Now()
		since := minBaseVersion(calls)
		conflicts, failed, err := b.shard.SetIfUnchanged(ctx, values, since, tagsVersion, b.loadEnd, f.ttl)
		if err == nil && len(values) > 0 {
			f.window().observe(time.Since(start))
		}
		discarded -= len(values) - conflicts
		f.recordStoreError(failed, err)
		if err != nil || conflicts == 0 {
			return discarded, overwritten, err
		}
	}
	return discarded, overwritten, nil
}

// filterUnchanged returns the calls whose keys have not changed, and advances them to the current version.
// It appends to *overwritten the calls whose keys were written but not removed.
func (f *fetch) filterUnchanged(ctx context.Context, s shard, calls []*call,
	overwritten *[]*call) (unchanged []*call) {
	r := s.Changes(ctx, f.maxResponseTimeout(), keysOf(calls))
	for i, changed := range r.Changed {
		c := calls[i]
		if changed <= c.baseVersion.Load() {
			c.advance(r.Version)
			unchanged = append(unchanged, c)
		} else if r.Removed[i] <= c.baseVersion.Load() {
			*overwritten = append(*overwritten, c)
		}
	}
	return unchanged
}

// minBaseVersion returns the lowest base version of the calls. All of their loads reflect the changes up to it.
func minBaseVersion(calls []*call) uint64 {
	if len(calls) == 0 {
		return 0
	}
	oldest := slices.MinFunc(calls, func(a, b *call) int {
		return cmp.Compare(a.baseVersion.Load(), b.baseVersion.Load())
	})
	return oldest.baseVersion.Load()
}

// recordStoreError counts and logs that n values could not be stored, unless err is nil.
func (f *fetch) recordStoreError(n int, err error) {
	if err == nil || f.group.store.Closing().Err() != nil {
		return
	}
	if errors.Is(err, errs.ErrSkipped) {
		f.counters.Skipped.Add(uint64(n))
	}
	total := f.counters.StoreErrors.Add(uint64(n))
	if f.group.logLimiter.Allow("unstored") {
		f.group.log.Warn("failed to store loaded value", "event", "load_store_failed", "map", f.name,
			"error", err, "total", total)
	}
}
