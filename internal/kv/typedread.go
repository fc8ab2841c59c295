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
// ARCHITECTURE.md. This is the hot path: for an entry in the read table, it takes no lock, and allocates nothing
// unless it must decode or copy the value.
func (t *Typed[K, V]) Get(key K, v *V) (hit bool) {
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
	if t.isRestricted() && !t.m.mayReadLocally(k) {
		return t.miss()
	}

	// 2. Look the key up.
	var found store.Found
	if t.pendingTags.IsActive() {
		found = t.m.local.findVisible(k)
	} else {
		found = t.table.Find(t.kind, k)
	}
	if found.Value == nil {
		return t.getWriteBack(k, v)
	}

	// 3. Check the expiry. An entry is due if it has expired, or needs a renewal. GetOrLoad also checks for doubt.
	due := t.node.Expired(found.Expiry() - t.renewThreshold)
	if due {
		found = t.recheckExpiry(found)
		if found.Value == nil {
			return t.getWriteBack(k, v)
		}
	}
	if t.missesDoubtful && t.mayNeedReload(found.Entry, found.Value) {
		if t.format.CanRead(found.Value.Format()) { // the next step counts a foreign entry
			return false
		}
	}

	// 4. Take the value that another reader has decoded, or decode it.
	if shared, ok := t.sharedValue(found).(*decodedAs[V]); ok {
		*v = shared.value
	} else if err := t.decodeAndShare(t.table, found, v); err != nil {
		t.m.Checker.warnUnreadable(err)
		return t.getWriteBack(k, v)
	}

	// 5. Record the read.
	if due {
		t.m.renewer.renewLocal(t.m.local, found.Entry, found.Value)
	}
	t.table.MarkRead(found.Entry)
	t.hits.add()
	return true
}

// getWriteBack completes a [Typed.Get] that has found no readable entry, with a value that this node has just loaded.
func (t *Typed[K, V]) getWriteBack(key string, v *V) bool {
	if t.callerCountsMisses || !t.m.Shared.observed.Load() {
		return t.miss()
	}
	format, data, found := t.m.findWriteBack(key)
	if !found {
		return t.miss()
	}
	decoded, err := t.decodeFormat(format, data)
	if err != nil {
		return t.miss()
	}
	*v = decoded
	t.hits.add()
	return true
}

// GetMany is [Typed.Get] for several keys.
func (t *Typed[K, V]) GetMany(keys []K) map[K]V {
	values := make(map[K]V, len(keys))
	for _, key := range keys {
		var v V
		if t.Get(key, &v) {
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

// GetEntry is Read with the application's context. A local hit does not pay for [guard.Context].
func (t *Typed[K, V]) GetEntry(ctx context.Context, key K, opts ReadOptions) (V, Hit, error) {
	if opts.Err == nil {
		opts.Err = t.m.awaitContact(ctx, &opts)
	}
	if opts.Explicit || opts.Err != nil || !guard.IsActive(ctx) {
		return t.Read(guard.Context(ctx), key, opts)
	}
	h := t.Peek(key)
	if !h.Found() || !t.format.CanRead(h.Format) { // a write-back may replace a foreign entry
		return t.Read(guard.Context(ctx), key, opts)
	}
	v, err := t.DecodeHit(context.Background(), &h)
	return v, h, err
}

// Find is like GetEntry, but returns ErrNotFound for a foreign entry.
func (t *Typed[K, V]) Find(ctx context.Context, key K) (V, error) {
	v, _, err := t.GetEntry(ctx, key, ReadOptions{})
	if _, foreign := err.(schemaError); foreign {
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
