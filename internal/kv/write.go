package kv

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/panics"
)

// Set stores v under key.
func (m *Map) Set(ctx context.Context, key Key, v Value, opts WriteOptions) error {
	_, _, err := m.put(ctx, "setting entry", command.Set, key, 0, v, opts)
	return err
}

// SetIfAbsent stores v if key has no entry, and returns the entry's version after the call.
func (m *Map) SetIfAbsent(ctx context.Context, key Key, v Value,
	opts WriteOptions) (version uint64, stored bool, err error) {
	return m.put(ctx, "setting entry if absent", command.SetIfAbsent, key, 0, v, opts)
}

// SetIfVersion stores v if the entry's version is old, and returns its version after the call.
func (m *Map) SetIfVersion(ctx context.Context, key Key, old uint64, v Value,
	opts WriteOptions) (version uint64, stored bool, err error) {
	return m.put(ctx, "conditionally setting entry", command.SetIfVersion, key, old, v, opts)
}

// put submits a write of one value, and waits for its result.
func (m *Map) put(ctx context.Context, op string, kind command.Kind, key Key, old uint64, v Value,
	opts WriteOptions) (version uint64, stored bool, err error) {
	ttl, err := m.WriteTTL(opts)
	switch {
	case err != nil:
	case v.TTL != command.Remove:
		ttl, err = v.TTL.Or(ttl), m.checkEntry(key, v)
	case kind == command.Set:
		return 0, false, m.Delete(ctx, []Key{key})
	default:
		err = errUncacheable
	}
	if err != nil {
		m.forget(key)
		return 0, false, m.Wrap(op, err)
	}
	k, data, tags := key.Encoded, v.Bytes, v.Tags
	r, err := m.do(ctx, op, kind, key, len(data)+len(tags), func(dst []byte, timeout uint64) []byte {
		target := m.opened.WithOptions(m.Target)
		if kind == command.SetIfVersion {
			return command.AppendSetIfVersion(dst, timeout, target, k, old, ttl, data, tags)
		}
		return command.AppendSet(dst, kind, timeout, target, k, ttl, data, tags)
	})
	return r.Version, r.Code == command.Applied, err
}

// do submits an operation on key to its shard. size is the size of the new value, if any.
func (m *Map) do(ctx context.Context, op string, kind command.Kind, key Key, size int,
	encode forward.Encode) (command.Result, error) {
	if err := key.Check(); err != nil {
		return command.Result{}, m.Wrap(op, err)
	}
	m.forget(key)
	s, err := m.shardOf(ctx, key)
	if err != nil {
		return command.Result{}, m.Wrap(op, err)
	}
	return s.Do(ctx, kind, op, len(key.Encoded)+size, encode)
}

// DeleteIfVersion removes the entry under key if its version is old.
func (m *Map) DeleteIfVersion(ctx context.Context, key Key, old uint64) (deleted bool, err error) {
	const op = "conditionally deleting entry"
	r, err := m.do(ctx, op, command.DeleteIfVersion, key, 0, func(dst []byte, timeout uint64) []byte {
		return command.AppendDeleteIfVersion(dst, timeout, m.Target, key.Encoded, old)
	})
	return r.Code == command.Applied, err
}

// Expire replaces the TTL of the entry under key.
func (m *Map) Expire(ctx context.Context, key Key, ttl time.Duration) (found bool, err error) {
	const op = "changing a TTL"
	if ttl <= 0 {
		return false, m.Wrap(op, errs.Invalidf("TTL %v is not positive", ttl))
	}
	m.Store.warnIfUnitless(m.Name, "Expire", ttl)
	return m.setTTL(ctx, op, key, ttl)
}

// Persist removes the TTL of the entry under key.
func (m *Map) Persist(ctx context.Context, key Key) (found bool, err error) {
	return m.setTTL(ctx, "removing a TTL", key, 0)
}

func (m *Map) setTTL(ctx context.Context, op string, key Key, ttl time.Duration) (found bool, err error) {
	if m.Idle != 0 {
		return false, m.Wrap(op, errTTLWithMaxIdle)
	}
	r, err := m.do(ctx, op, command.SetTTL, key, 0, func(dst []byte, timeout uint64) []byte {
		return command.AppendSetTTL(dst, timeout, m.Target, key.Encoded, int64(ttl))
	})
	return r.Code == command.Applied, err
}

// shardBatch is the part of a multi-key write that belongs to one shard.
type shardBatch struct {
	shard *Shard
	keys  []string
	pairs []byte // the encoded keys and values; used only by SetMany
}

// SetMany stores n entries, atomically within each shard. It stops collecting entries as soon as a
// shard's batch is too large.
func (m *Map) SetMany(ctx context.Context, n int, entries iter.Seq2[Key, Value], opts WriteOptions) error {
	const op = "setting entries"
	ttl, err := m.WriteTTL(opts)
	if err != nil {
		return m.Wrap(op, err)
	}
	b, err := m.newBatcher(ctx, n)
	for key, v := range entries {
		m.forget(key)
		if err == nil {
			err = b.addEntry(ctx, key, v)
		}
		if err != nil && !m.Shared.observed.Load() { // an Observer must be told all keys, even after an error
			break
		}
	}
	if err != nil {
		return m.Wrap(op, err)
	}
	target := m.opened.WithOptions(m.Target)
	return b.submit(ctx, op, command.SetMany, func(b *shardBatch) (int, forward.Encode) {
		return len(b.pairs), func(dst []byte, timeout uint64) []byte {
			return append(command.AppendSetMany(dst, timeout, target, ttl, len(b.keys)), b.pairs...)
		}
	})
}

// Delete removes the entries under keys, atomically within each shard.
func (m *Map) Delete(ctx context.Context, keys []Key) error {
	const op = "deleting entries"
	m.forget(keys...)
	b, err := m.newBatcher(ctx, len(keys))
	if err != nil {
		return m.Wrap(op, err)
	}
	for _, key := range keys {
		if _, err := b.addKey(ctx, key); err != nil {
			return m.Wrap(op, err)
		}
	}
	return b.submit(ctx, op, command.Delete, func(b *shardBatch) (size int, encode forward.Encode) {
		for _, k := range b.keys {
			size += keySize(k)
		}
		return size, func(dst []byte, timeout uint64) []byte {
			return command.AppendDelete(dst, timeout, m.Target, b.keys)
		}
	})
}

// Clear removes all entries.
func (m *Map) Clear(ctx context.Context) error {
	const op = "clearing"
	m.Store.ForgetAll(m.Name)
	b, err := m.newBatcher(ctx, 0)
	if err != nil {
		return m.Wrap(op, err)
	}
	for i, s := range b.shards {
		b.batches[i] = &shardBatch{shard: s}
	}
	return b.submit(ctx, op, command.Clear, func(*shardBatch) (int, forward.Encode) {
		return 0, func(dst []byte, timeout uint64) []byte { return command.AppendClear(dst, timeout, m.Target) }
	})
}

// batcher groups the keys of a write by shard.
type batcher struct {
	m       *Map
	shards  []*Shard
	batches []*shardBatch // indexed like shards; nil for a shard without keys
}

// newBatcher returns a batcher for a write of n keys.
func (m *Map) newBatcher(ctx context.Context, n int) (batcher, error) {
	if err := CheckCount(n); err != nil {
		return batcher{}, err
	}
	shards, err := m.Shards(ctx)
	return batcher{m, shards, make([]*shardBatch, len(shards))}, err
}

// addKey adds key to the batch of its shard, and returns that batch. It returns nil if router.locate cannot
// determine the key's shard.
func (b batcher) addKey(ctx context.Context, key Key) (*shardBatch, error) {
	if err := key.Check(); err != nil {
		return nil, err
	}
	i, err := b.m.router.locate(ctx, key, len(b.shards))
	if errors.Is(err, errs.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if b.batches[i] == nil {
		b.batches[i] = &shardBatch{shard: b.shards[i]}
	}
	b.batches[i].keys = append(b.batches[i].keys, key.Encoded)
	return b.batches[i], nil
}

func (b batcher) addEntry(ctx context.Context, key Key, v Value) error {
	batch, err := b.addKey(ctx, key)
	if batch == nil {
		return err
	}
	if err := b.m.CheckValue(v); err != nil && v.TTL != command.Remove {
		return err
	}
	batch.pairs = command.AppendPair(batch.pairs, key.Encoded, v.Bytes, v.TTL, v.Tags)
	if len(batch.pairs) > batch.shard.Group.MaxOperation() {
		return batch.shard.tooLargeError(len(batch.pairs))
	}
	return nil
}

// submit submits one operation per batch, concurrently. It returns a *PartialError if some shards have
// applied their operation, or still may, and others have not.
func (b batcher) submit(ctx context.Context, op string, kind command.Kind,
	operation func(*shardBatch) (size int, encode forward.Encode)) error {
	batches := slices.DeleteFunc(b.batches, func(batch *shardBatch) bool { return batch == nil })
	if len(batches) != 1 { // for a single batch, Shard.Do performs these checks
		if err := b.m.Store.CheckUsable(ctx); err != nil {
			return b.m.Wrap(op, err)
		}
	}
	results := panics.ForEach(batches, func(_ int, batch *shardBatch) error {
		size, encode := operation(batch)
		_, err := batch.shard.Do(ctx, kind, op, size, encode)
		return err
	})
	joined := errors.Join(results...)
	if joined == nil || len(batches) == 1 {
		return joined
	}
	partial := &PartialError{make(map[string]error), make(map[int]error)}
	for i, err := range results {
		if err == nil {
			continue
		}
		partial.Partitions[batches[i].shard.at.Index] = err
		for _, key := range batches[i].keys {
			partial.Failed[key] = err
		}
	}
	if len(partial.Partitions) == len(batches) && !errors.Is(joined, errs.ErrUnknownOutcome) {
		return joined
	}
	return partial
}

// PartialError is imdgo.PartialError with encoded keys.
type PartialError struct {
	Failed     map[string]error
	Partitions map[int]error
}

// Error implements error.
func (e *PartialError) Error() string {
	return fmt.Sprintf("%d partitions did not acknowledge the write: %v", len(e.Partitions),
		errors.Join(e.Unwrap()...))
}

// Unwrap returns the errors of the failed partitions, ordered by partition.
func (e *PartialError) Unwrap() []error {
	var all []error
	for _, id := range slices.Sorted(maps.Keys(e.Partitions)) {
		all = append(all, e.Partitions[id])
	}
	return all
}

// keySize returns the maximum size of a key in an operation's key list, including its length prefix.
func keySize(key string) int { return len(key) + 3 }
