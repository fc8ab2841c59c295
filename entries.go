package imdgo

import (
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// entries does the work for [Map] and [PartitionedMap] that does not depend on the place of the
// entries.
type entries[K Key, V any] struct {
	schema[K, V]
	places places[K]
}

// places knows the shards of a map.
type places[K Key] interface {
	// open returns the shards. The first call may wait until they exist.
	open(ctx context.Context) ([]*shard, error)
	// locate returns the index of the shard that has a key. If a new key can be in any shard, and
	// there is no entry, the error is ErrNotFound.
	locate(ctx context.Context, key K, encoded string, shards int) (int, error)
}

// everyNode is the only shard of a replicated map.
type everyNode[K Key] [1]*shard

func (s *everyNode[K]) open(context.Context) ([]*shard, error)              { return s[:], nil }
func (s *everyNode[K]) locate(context.Context, K, string, int) (int, error) { return 0, nil }

// find returns the shard of a key.
func (e *entries[K, V]) find(ctx context.Context, key K, encoded string) (*shard, error) {
	shards, err := e.places.open(ctx)
	if err != nil {
		return nil, err
	}
	i, err := e.places.locate(ctx, key, encoded, len(shards))
	if err != nil {
		return nil, err
	}
	return shards[i], nil
}

func (e *entries[K, V]) set(ctx context.Context, key K, v V, opts []WriteOption) error {
	_, _, err := e.store(ctx, "setting", command.Set, key, 0, v, opts)
	return err
}

func (e *entries[K, V]) setIfAbsent(ctx context.Context, key K, v V,
	opts []WriteOption) (now Version, stored bool, err error) {
	return e.store(ctx, "setting if absent", command.SetIfAbsent, key, 0, v, opts)
}

func (e *entries[K, V]) setIfVersion(ctx context.Context, key K, old Version, v V,
	opts []WriteOption) (now Version, stored bool, err error) {
	return e.store(ctx, "setting if the version is the same", command.SetIfVersion, key, old, v, opts)
}

// store has one of the operations applied that store a single value.
func (e *entries[K, V]) store(ctx context.Context, what string, kind command.Kind, key K, old Version, v V,
	opts []WriteOption) (now Version, stored bool, err error) {
	ttl, err := e.ttl(opts)
	if err != nil {
		return 0, false, wrap(what, e.name, err)
	}
	k, data, err := e.encode(key, v)
	if err != nil {
		return 0, false, wrap(what, e.name, err)
	}
	r, err := e.do(ctx, kind, what, key, k, len(data), func(dst []byte, patience uint64) []byte {
		if kind == command.SetIfVersion {
			return command.AppendSetIfVersion(dst, patience, e.target, k, uint64(old), ttl, data)
		}
		return command.AppendSet(dst, kind, patience, e.target, k, ttl, data)
	})
	return Version(r.Version), r.Code == command.Applied, err
}

// do has one operation on a key applied. size is the size of the new value.
func (e *entries[K, V]) do(ctx context.Context, kind command.Kind, what string, key K, encoded string, size int,
	encode forward.Encode) (command.Result, error) {
	s, err := e.find(ctx, key, encoded)
	if err != nil {
		return command.Result{}, wrap(what, e.name, err)
	}
	return s.do(ctx, kind, what, len(encoded)+size, encode)
}

func (e *entries[K, V]) deleteIfVersion(ctx context.Context, key K, old Version) (deleted bool, err error) {
	const what = "deleting if the version is the same"
	k, err := encodeKey(key)
	if err != nil {
		return false, wrap(what, e.name, err)
	}
	r, err := e.do(ctx, command.DeleteIfVersion, what, key, k, 0, func(dst []byte, patience uint64) []byte {
		return command.AppendDeleteIfVersion(dst, patience, e.target, k, uint64(old))
	})
	return r.Code == command.Applied, err
}

func (e *entries[K, V]) expire(ctx context.Context, key K, ttl time.Duration) (found bool, err error) {
	const what = "changing a TTL"
	if ttl <= 0 {
		return false, wrap(what, e.name, invalid("TTL %v: it must be positive", ttl))
	}
	return e.setTTL(ctx, what, key, ttl)
}

func (e *entries[K, V]) persist(ctx context.Context, key K) (found bool, err error) {
	return e.setTTL(ctx, "removing a deadline", key, 0)
}

func (e *entries[K, V]) setTTL(ctx context.Context, what string, key K, ttl time.Duration) (found bool, err error) {
	if e.idle != 0 {
		return false, wrap(what, e.name, errIdle)
	}
	k, err := encodeKey(key)
	if err != nil {
		return false, wrap(what, e.name, err)
	}
	r, err := e.do(ctx, command.SetTTL, what, key, k, 0, func(dst []byte, patience uint64) []byte {
		return command.AppendSetTTL(dst, patience, e.target, k, int64(ttl))
	})
	return r.Code == command.Applied, err
}

// share is the part of a call with several keys that belongs to one shard.
type share[K Key] struct {
	*shard
	keys    []K
	encoded []string // the keys of Delete
	pairs   []byte   // the keys and values of SetMany
}

func (e *entries[K, V]) setMany(ctx context.Context, values map[K]V, opts []WriteOption) error {
	const what = "setting many"
	ttl, err := e.ttl(opts)
	if err != nil {
		return wrap(what, e.name, err)
	}
	shares, err := e.divide(ctx, len(values), maps.Keys(values), func(s *share[K], key K, _ string) error {
		k, data, err := e.encode(key, values[key])
		if err != nil {
			return err
		}
		if s.pairs = command.AppendPair(s.pairs, k, data); len(s.pairs) > s.group.MaxOperation() {
			return s.tooMuch(len(s.pairs))
		}
		return nil
	})
	if err != nil {
		return wrap(what, e.name, err)
	}
	return e.doShares(ctx, command.SetMany, what, shares, func(s *share[K]) (int, forward.Encode) {
		return len(s.pairs), func(dst []byte, patience uint64) []byte {
			return append(command.AppendSetMany(dst, patience, e.target, ttl, len(s.keys)), s.pairs...)
		}
	})
}

func (e *entries[K, V]) delete(ctx context.Context, keys []K) error {
	const what = "deleting"
	shares, err := e.divide(ctx, len(keys), slices.Values(keys), func(s *share[K], _ K, k string) error {
		s.encoded = append(s.encoded, k)
		return nil
	})
	if err != nil {
		return wrap(what, e.name, err)
	}
	return e.doShares(ctx, command.Delete, what, shares, func(s *share[K]) (size int, encode forward.Encode) {
		for _, k := range s.encoded {
			size += len(k) + 3
		}
		return size, func(dst []byte, patience uint64) []byte {
			return command.AppendDelete(dst, patience, e.target, s.encoded)
		}
	})
}

func (e *entries[K, V]) clear(ctx context.Context) error {
	const what = "clearing"
	shards, err := e.places.open(ctx)
	if err != nil {
		return wrap(what, e.name, err)
	}
	shares := make([]*share[K], len(shards))
	for i, s := range shards {
		shares[i] = &share[K]{shard: s}
	}
	return e.doShares(ctx, command.Clear, what, shares, func(*share[K]) (int, forward.Encode) {
		return 0, func(dst []byte, patience uint64) []byte { return command.AppendClear(dst, patience, e.target) }
	})
}

// divide returns the shares of all shards that have some of the keys. add adds a key to its share.
// Keys that no shard can have are left out.
func (e *entries[K, V]) divide(ctx context.Context, count int, keys iter.Seq[K],
	add func(s *share[K], key K, encoded string) error) ([]*share[K], error) {
	if err := checkCount(count); err != nil {
		return nil, err
	}
	shards, err := e.places.open(ctx)
	if err != nil {
		return nil, err
	}
	shares := make([]*share[K], len(shards))
	for key := range keys {
		k, err := encodeKey(key)
		if err != nil {
			return nil, err
		}
		i, err := e.places.locate(ctx, key, k, len(shards))
		if errors.Is(err, ErrNotFound) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if shares[i] == nil {
			shares[i] = &share[K]{shard: shards[i]}
		}
		shares[i].keys = append(shares[i].keys, key)
		if err := add(shares[i], key, k); err != nil {
			return nil, err
		}
	}
	return slices.DeleteFunc(shares, func(s *share[K]) bool { return s == nil }), nil
}

// doShares has one operation applied in each shard that has a share. If no shard has applied its
// operation, and none may yet, the error is an ordinary one.
func (e *entries[K, V]) doShares(ctx context.Context, kind command.Kind, what string, shares []*share[K],
	operation func(*share[K]) (int, forward.Encode)) error {
	if len(shares) != 1 { // a shard checks both by itself
		if err := e.cache.usable(ctx); err != nil {
			return wrap(what, e.name, err)
		}
	}
	errs := each(shares, func(_ int, s *share[K]) error {
		size, encode := operation(s)
		_, err := s.do(ctx, kind, what, size, encode)
		return err
	})
	joined := errors.Join(errs...)
	if joined == nil || len(shares) == 1 {
		return joined
	}
	partial := &PartialError[K]{make(map[K]error), make(map[int]error)}
	for i, err := range errs {
		if err == nil {
			continue
		}
		partial.Partitions[shares[i].number] = err
		for _, key := range shares[i].keys {
			partial.Failed[key] = err
		}
	}
	if len(partial.Partitions) == len(shares) && !errors.Is(joined, ErrUnknownOutcome) {
		return joined
	}
	return partial
}
