package loader

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/kv/local"
	"github.com/inelpandzic/imdgo/internal/panics"
)

const (
	// maxStoreWait is how long callers wait for the store.
	maxStoreWait = 100 * time.Millisecond
	// maxLateStores limits the stores that continue after that, so that their values cannot fill the memory.
	maxLateStores = 64
	// maxStoreAttempts limits the attempts of a store that collides with the removals of other keys.
	maxStoreAttempts = 8
)

// store stores the loaded values of a batch, releases its leases, and wakes its callers.
func (f *fetch) store(_ int, b *batch) error {
	g, absent := f.group, make([]bool, len(b.calls))
	defer g.finish(b.calls, nil)
	defer b.hold.Release(absent)
	var calls []*call
	for i, c := range b.calls {
		absent[i] = !c.loaded.found && c.loaded.err == nil
		if c.loaded.found && c.loaded.err == nil && f.stored(1, f.CheckValue(c.loaded.Value)) {
			calls = append(calls, c)
		}
	}
	if len(calls) == 0 {
		return nil
	}
	if outage := b.shard.Outage(); outage != 0 || b.lease == nil {
		f.keepLocally(calls, outage)
		f.stored(len(calls), cmp.Or(b.shard.Err, errs.ErrNoLeader))
		return nil
	}
	ctx, cancel := context.WithCancel(context.Background()) // the queue applies the timeout, and closes with the cache
	defer cancel()
	late := panics.AfterFunc(f.Store.Fail, maxStoreWait, func() {
		// Writes may be stuck while the leader responds, so other nodes must not keep waiting either.
		panics.AfterFunc(f.Store.Fail, f.MaxResponseTime()-maxStoreWait, func() { b.hold.Release(absent) })
		g.finish(b.calls, nil)
		if g.lateStores.Add(1) > maxLateStores {
			cancel()
		}
	})
	if discarded, written := f.storeUnchanged(ctx, b.shard, calls); discarded > 0 {
		f.Usage.Discarded.Add(uint64(discarded))
		f.takeEntries(written, maxStoreWait, false) // callers get a value that was written during the load
	}
	b.hold.Release(absent)
	if !late.Stop() {
		g.lateStores.Add(-1)
	}
	return nil
}

// keepLocally caches the values of loads that ran within one outage, unless this node has written
// their keys since.
func (f *fetch) keepLocally(calls []*call, outage uint64) {
	e := local.Entry{Type: f.Schema.ValueType, Outage: outage, TTL: f.Lifetime(f.ttl)}
	calls = slices.DeleteFunc(slices.Clone(calls), func(c *call) bool {
		_, err := f.Schema.Codec.DecodeAny(c.loaded.Bytes)
		return err != nil || outage == 0 || c.outage != outage
	})
	f.group.mu.Lock()
	defer f.group.mu.Unlock()
	for _, c := range calls {
		if e.Bytes, e.Start = c.loaded.Bytes, c.start; !c.forgotten {
			f.group.local.Add(f.key(c.Key), e)
		}
	}
}

// storeUnchanged stores the values whose keys have not changed since their load started. It returns the
// number of the others, and the calls whose keys have been written, but not removed.
//
// The write's condition also fails after the removal of some other keys; see fsm.Machine.Track. So it
// names the latest version at which the keys are known to be unchanged, and is retried.
func (f *fetch) storeUnchanged(ctx context.Context, s *kv.Shard, calls []*call) (discarded int, written []*call) {
	discarded = len(calls)
	for attempt, skipped := 0, 1; attempt < maxStoreAttempts && skipped > 0; attempt++ {
		if attempt > 0 || f.IsReplicated() {
			calls = f.unchanged(ctx, s, calls, &written)
		}
		var values []kv.Loaded
		for _, c := range calls {
			data, ok := c.loaded.Bytes, c.inCluster() && !s.Hides(c.Key)
			if ok && c.Found() && !f.refresh {
				data, ok = value.Replace(c.Bytes, data, f.Store.Node.Began())
			}
			if ok {
				values = append(values, kv.Loaded{Key: c.Key, Bytes: data, Old: c.Version})
			}
		}
		n, failed, err := s.SetIfUnchanged(ctx, values, sinceOf(calls), f.ttl)
		skipped, discarded = n, discarded-len(values)+n
		if !f.stored(failed, err) {
			break
		}
	}
	return discarded, written
}

// unchanged returns the calls whose keys have not changed, and advances them to the current version.
func (f *fetch) unchanged(ctx context.Context, s *kv.Shard, calls []*call, written *[]*call) (left []*call) {
	r := s.Changes(ctx, f.MaxResponseTime(), kv.KeysOf(calls))
	for i, changed := range r.Changed {
		if c := calls[i]; changed <= c.since.Load() {
			c.advance(r.Version)
			left = append(left, c)
		} else if r.Removed[i] <= c.since.Load() {
			*written = append(*written, c)
		}
	}
	return left
}

// sinceOf returns the latest version that the loads of all calls reflect.
func sinceOf(calls []*call) uint64 {
	if len(calls) == 0 {
		return 0
	}
	oldest := slices.MinFunc(calls, func(a, b *call) int { return cmp.Compare(a.since.Load(), b.since.Load()) })
	return oldest.since.Load()
}

// stored reports whether err is nil. Otherwise it records that n values could not be stored.
func (f *fetch) stored(n int, err error) bool {
	if err != nil && f.Store.Background.Closing.Err() == nil {
		if total := f.Usage.Unstored.Add(uint64(n)); f.Store.Reminders.Due("unstored") {
			f.Store.Log.Warn("GetOrLoad could not store a loaded value", "event", "load_store_failed", "map", f.Name,
				"error", err, "total", total)
		}
	}
	return err == nil
}
