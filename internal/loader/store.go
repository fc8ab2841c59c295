package loader

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/guard"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/kv/local"
	"github.com/inelpandzic/imdgo/internal/panics"
)

const (
	// maxStoreWait is how long callers wait for a loaded value to be written to the cache.
	maxStoreWait = 100 * time.Millisecond
	// maxBackgroundWrites limits the number of writes that keep running after maxStoreWait has elapsed and their
	// callers have returned. Without a limit, their values could exhaust the memory.
	maxBackgroundWrites = 64
	// maxStoreAttempts limits the attempts of a conditional write, which can fail spuriously when unrelated
	// keys are deleted; see storeUnchanged.
	maxStoreAttempts = 8
)

// store stores the loaded values of a batch, releases its leases, and wakes its callers.
func (f *fetch) store(_ int, b *batch) error {
	g, absent := f.group, make([]bool, len(b.calls))
	defer g.finish(b.calls, nil)
	defer b.hold.Release(absent)
	var calls, shadows []*call
	outage := b.shard.Outage()
	for i, c := range b.calls {
		r := &c.loaded
		absent[i] = !r.found && r.err == nil
		cacheable := r.found && r.err == nil && r.TTL != command.Remove && f.recordStoreError(1, f.CheckValue(r.Value))
		switch otherSchemaLive := f.IsContested(&c.Entry); {
		case cacheable && otherSchemaLive && outage == 0:
			shadows = append(shadows, c)
		case cacheable:
			calls = append(calls, c)
		case c.Found() && !otherSchemaLive && outage == 0 && f.shouldDeleteOld(r):
			r.TTL, r.Tags, calls = command.Remove, nil, append(calls, c)
		}
	}
	if f.cacheLocally(shadows, 0); len(calls) == 0 {
		return nil
	}
	if outage != 0 || b.lease == nil {
		if outage != 0 {
			f.cacheLocally(calls, outage)
		}
		f.recordStoreError(len(calls), cmp.Or(b.shard.Err, errs.ErrNoLeader))
		return nil
	}
	ctx, cancel := context.WithCancel(context.Background()) // no deadline needed: the write applies the cache's timeout
	defer cancel()
	late := panics.AfterFunc(f.Store.Fail, maxStoreWait, func() {
		// Writes may be stuck even though the leader responds to lease requests, so other nodes must not
		// keep waiting for this value either.
		panics.AfterFunc(f.Store.Fail, f.MaxResponseTimeout()-maxStoreWait, func() { b.hold.Release(absent) })
		g.finish(b.calls, nil)
		if g.backgroundWrites.Add(1) > maxBackgroundWrites {
			cancel()
		}
	})
	if discarded, overwritten := f.storeUnchanged(ctx, b.shard, calls); discarded > 0 {
		f.Counters.Discarded.Add(uint64(discarded))
		f.finishFromCache(overwritten, maxStoreWait, false) // return the newer value that won, if possible
	}
	b.hold.Release(absent)
	if !late.Stop() {
		g.backgroundWrites.Add(-1)
	}
	return nil
}

// shouldDeleteOld reports whether the key's old entry must be deleted, given that r cannot be stored. That
// is the case if TTLFunc rejected the value, or if a refresh found no value or an unstorable one.
func (f *fetch) shouldDeleteOld(r *result) bool {
	return r.TTL == command.Remove || f.isRefresh && (r.err == nil || guard.Is(r.err, errs.ErrNotFound))
}

// cacheLocally adds loaded values to the node-local cache. If outage is nonzero, it adds only those whose
// load started during that outage. If outage is 0, the values shadow entries that another release of the
// application wrote; see package local. It skips the keys that this node has written since the call was
// created.
func (f *fetch) cacheLocally(calls []*call, outage uint64) {
	for _, c := range calls {
		if _, err := f.Schema.Codec.DecodeAny(c.loaded.Bytes); err != nil || outage != 0 && c.outage != outage {
			continue
		}
		e := local.Entry{Bytes: c.loaded.Bytes, Map: f.Map, TTL: f.Lifetime(c.loaded.TTL.Or(f.ttl)), Outage: outage,
			Version: c.Version, Schema: c.Format.Schema()}
		if outage == 0 && f.RefreshAfter != 0 { // local values are never refreshed, so expire them instead
			e.TTL = min(cmp.Or(e.TTL, f.RefreshAfter), f.RefreshAfter)
		}
		f.group.addLocal(c, e)
	}
}

func (g *Group) addLocal(c *call, e local.Entry) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(c.loaded.Tags) > 0 {
		e.Tagged = &local.Tagged{Tags: c.loaded.Tags, Sequence: c.sequence}
		e.Tagged.Version.Store(c.tagsVersion)
	}
	if e.Start = c.start; !c.superseded {
		g.local.Add(c.fetch.key(c.Key), e)
	}
}

// storeUnchanged stores the values whose keys and tags have not changed since their load started. It
// returns the number of discarded values, and the calls whose keys another writer has set, but not removed,
// in the meantime.
//
// The conditional write can fail spuriously after other keys were removed; see fsm.Machine.Track. It is
// therefore retried with the latest version at which the keys are known to be unchanged.
func (f *fetch) storeUnchanged(ctx context.Context, s *kv.Shard, calls []*call) (discarded int, overwritten []*call) {
	discarded = len(calls)
	for attempt, skipped := 0, 1; attempt < maxStoreAttempts && skipped > 0; attempt++ {
		if attempt > 0 || f.IsReplicated() {
			calls = f.withValidTags(ctx, f.filterUnchanged(ctx, s, calls, &overwritten))
		}
		var values []kv.Loaded
		tagsVersion := uint64(math.MaxUint64)
		for _, c := range calls {
			if v := &c.loaded; c.inSameCluster() && !s.Hides(c.Key) && !s.HidesTags(v.Tags) {
				values = append(values, kv.Loaded{Key: c.Key, Bytes: v.Bytes, TTL: v.TTL, Tags: v.Tags, Old: c.Version})
				tagsVersion = min(tagsVersion, c.tagsVersion)
			}
		}
		conflicts, failed, err := s.SetIfUnchanged(ctx, values, minBaseVersion(calls), tagsVersion, f.ttl)
		skipped, discarded = conflicts, discarded-len(values)+conflicts
		if !f.recordStoreError(failed, err) {
			break
		}
	}
	return discarded, overwritten
}

// filterUnchanged returns the calls whose keys have not changed, and advances them to the current version.
// It appends to *overwritten the calls whose keys were written but not removed.
func (f *fetch) filterUnchanged(ctx context.Context, s *kv.Shard, calls []*call,
	overwritten *[]*call) (unchanged []*call) {
	r := s.Changes(ctx, f.MaxResponseTimeout(), kv.KeysOf(calls))
	for i, changed := range r.Changed {
		if c := calls[i]; changed <= c.baseVersion.Load() {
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

// recordStoreError counts and logs that n values could not be stored, unless err is nil. It reports whether err
// is nil.
func (f *fetch) recordStoreError(n int, err error) bool {
	if err != nil && f.Store.Background.Closing.Err() == nil {
		if total := f.Counters.StoreErrors.Add(uint64(n)); f.Store.LogLimiter.Allow("unstored") {
			f.Store.Log.Warn("failed to store loaded value", "event", "load_store_failed", "map", f.Name,
				"error", err, "total", total)
		}
	}
	return err == nil
}
