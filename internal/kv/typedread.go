package kv

import (
	"context"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/guard"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/store"
)

// This file implements the reads of a [Typed].

// Get reads the local value under key in a replicated map into *v, which must be zero, in the five steps of
// ARCHITECTURE.md. meta is nil, except for GetEntry. loadCtx is nil, except for GetOrLoad, which has more hits after a
// gap if it is not nested.
//
// This is the hot path. For an entry in the read table, it allocates nothing unless it must decode or copy the value,
// and takes no lock, except for a map's first read after a [tally] has been summed.
func (t *Typed[K, V]) Get(key K, v *V, meta *Meta, loadCtx context.Context) (hit bool) {
	r := &t.reader
	if meta != nil {
		r = &t.entryReader
	}
	defer func() {
		if !hit { // skip the cost of recover on a hit
			t.m.Engine.failOnPanic(recover())
		}
	}()
	k, isString := t.keys.AsString(key)
	if !isString {
		k = t.keys.EncodeIn(new(value.KeyBuffer), key)
	}

	// 1. Miss if an invalidation is pending, or the replica may be too stale.
	if r.isRestricted() && !r.mayRead(k) {
		return r.miss()
	}

	// 2. Look the key up. A write-back that is running now may end at any time.
	hadWriteBacks := r.writeBacks.Load() != 0
	var found store.Found
	if r.pendingTags.IsActive() {
		found = r.m.local.findVisible(k)
	} else {
		found = r.table.Find(r.kind, k)
	}
	if found.Value == nil && hadWriteBacks {
		return t.getWriteBack(r, true, k, v)
	}
	if found.Value == nil {
		if meta != nil {
			meta.isAbsent = true
		}
		return r.miss()
	}

	// 3. Check the expiry. An entry is due if it has expired, or needs a renewal. GetOrLoad also checks whether the
	// entry may need a reload or a refresh.
	dueAt := found.Expiry() - r.renewThreshold
	due := !r.node.IsFarOff(dueAt) && r.node.Expired(dueAt)
	if due {
		found = r.recheckExpiry(found)
		if found.Value == nil {
			return t.getWriteBack(r, hadWriteBacks, k, v)
		}
	}
	if (r.missesDoubtful && r.mayNeedReload(found.Entry, found.Value) && !r.isTrusted(loadCtx, k, found)) ||
		(r.missesAging && r.m.Refresh.mayBeDue(found.Value)) {
		if r.format.CanRead(found.Value.Format()) { // the next step counts a foreign entry
			return false
		}
	}

	// 4. Take the value that another reader has decoded, or decode it.
	if shared, ok := r.sharedValue(found).(*decodedAs[V]); ok {
		*v = shared.value
	} else if err := t.decodeAndShare(r.table, found, v); err != nil {
		if meta == nil { // GetEntry returns the error instead
			r.m.Checker.warnUnreadable(err)
		}
		return t.getWriteBack(r, hadWriteBacks, k, v)
	}
	if meta != nil {
		*meta = Meta{Version: found.Value.Version(), Expiry: found.Value.Expiry()}
	}

	// 5. Record the read.
	if due {
		r.m.renewer.renewLocal(r.m.local, found.Entry, found.Value)
	}
	r.table.MarkRead(found.Entry)
	r.counters.Hits.add() // CountRead would not be inlined
	r.counters.markChanged()
	return true
}

// getWriteBack completes a [Typed.Get] that has found no readable entry, with a value that this node has just loaded.
// If no write-back was running before the lookup, the replica had all values that GetOrLoad had returned.
func (t *Typed[K, V]) getWriteBack(r *reader, hadWriteBacks bool, key string, v *V) bool {
	if r.callerCountsMisses || !hadWriteBacks {
		return r.miss()
	}
	format, data, found := r.m.findWriteBack(key)
	if !found {
		return r.miss()
	}
	decoded, err := t.decodeFormat(format, data)
	if err != nil {
		return r.miss()
	}
	*v = decoded
	r.counters.CountRead(true)
	return true
}

// GetMany is [Typed.Get] for several keys.
func (t *Typed[K, V]) GetMany(keys []K) map[K]V {
	values := make(map[K]V, len(keys))
	for _, key := range keys {
		var v V
		if t.Get(key, &v, nil, nil) {
			values[key] = v
		}
	}
	return values
}

// Peek returns the entry under key if this node holds it, and can provide the map's consistency without waiting. It
// counts no read, and does not allocate.
func (t *Typed[K, V]) Peek(key K) Hit {
	k, isString := t.keys.AsString(key)
	if !isString {
		k = t.keys.EncodeIn(new(value.KeyBuffer), key)
	}
	return t.m.readLocally(t.routed(key, k))
}

// TTL returns the remaining time to live of the local entry under key in a replicated map. It
// reports false if Get would miss.
func (t *Typed[K, V]) TTL(key K) (time.Duration, bool) {
	defer panics.Catch(t.m.Engine.Fail)
	if !t.m.isCurrent() {
		return 0, false
	}
	e, _ := t.m.local.lookup(context.Background(), t.keys.Encode(key), node.Guarantee{}) // errors count as misses
	// Check that the value decodes. A raw value in the map's own format always does.
	if e.Found() && (t.codec.Plan.Encoding() != value.Raw || e.Format != t.format) {
		if _, err := t.decode(t.m.local, &e); err != nil {
			t.m.Checker.warnUnreadable(err)
			return 0, false
		}
	}
	return t.m.remaining(&e)
}

// Read returns the value under key, and its entry. If V cannot hold the value, it returns the entry
// and ErrMapMismatch. The caller wraps the error.
func (t *Typed[K, V]) Read(ctx context.Context, key K, opts ReadOptions) (v V, h Hit, err error) {
	if t.m.Authoritative {
		h, err = t.m.readConfirmingMiss(ctx, t.Key(key), opts)
	} else {
		h, err = t.m.read(ctx, t.Key(key), opts)
	}
	if err != nil {
		return v, Hit{}, err
	}
	v, err = t.DecodeHit(ctx, &h)
	return v, h, err
}

// GetEntry is Read with the application's context. It fills in *v and *meta, which must be zero. A local hit does not
// pay for [guard.Context], and in a replicated map, a hit or a miss is normally a [Typed.Get].
func (t *Typed[K, V]) GetEntry(ctx context.Context, key K, opts *ReadOptions, v *V, meta *Meta) (err error) {
	isPlain := !opts.Explicit && opts.Err == nil && guard.IsActive(ctx)
	if isPlain && t.entryReader.mayServeEntries() {
		before := t.m.replicaState()
		hit := t.Get(key, v, meta, nil)
		if hit {
			return nil
		}
		if meta.isAbsent && t.m.trustsMiss(before) && t.m.Engine.Err() == nil && t.m.checkType() == nil {
			t.miss()
			return errs.ErrNotFound
		}
	}
	if opts.Err == nil {
		opts.Err = t.m.awaitContact(ctx, opts)
	}
	var h Hit
	if isPlain && t.table == nil && opts.Err == nil {
		h = t.Peek(key)
	}
	if h.Found() && t.format.CanRead(h.Format) {
		*v, err = t.DecodeHit(context.Background(), &h)
	} else {
		*v, h, err = t.Read(guard.Context(ctx), key, *opts)
	}
	if err != nil && t.m.mustConfirmRefusal(err, opts) {
		latest := ReadOptions{Guarantee: node.Guarantee{Linearizable: true}, Explicit: true}
		*v, h, err = t.Read(guard.Context(ctx), key, latest)
	}
	*meta = Meta{Version: h.Version, Expiry: h.Expiry}
	return err
}

// mustConfirmRefusal reports whether a read has refused a renamed field in the replica of a partition, which may lack
// the write that has replaced that value. [Map.readConfirmingMiss] does not decode, so it takes the value for a hit.
func (m *Map) mustConfirmRefusal(err error, opts *ReadOptions) bool {
	return !m.IsReplicated() && !m.isLinearizable(m.guaranteeOf(*opts)) && isRenameError(err)
}

// Find is like GetEntry, but returns ErrNotFound for a foreign entry.
func (t *Typed[K, V]) Find(ctx context.Context, key K) (v V, err error) {
	err = t.GetEntry(ctx, key, new(ReadOptions), &v, new(Meta))
	if isForeignError(err) {
		err = errs.ErrNotFound
	}
	return v, err
}

// ReadMany returns the values under keys in a partitioned map. The caller wraps the error.
func (t *Typed[K, V]) ReadMany(ctx context.Context, keys []K) (map[K]V, error) {
	values := make(map[K]V, len(keys))
	err := t.m.readMany(ctx, t.Keys(keys), func(i int, h Hit) error {
		v, err := t.DecodeHit(ctx, &h)
		if err == nil {
			values[keys[i]] = v
		}
		return err
	})
	return values, err
}
