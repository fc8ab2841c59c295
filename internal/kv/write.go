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
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
)

// Map does the work for [Map] and [PartitionedMap] that does not depend on the place of the
// entries.
type Map[K value.Key, V any] struct {
	Schema[K, V]
	Router Router[K]
}

// Router knows the shards of a map.
type Router[K value.Key] interface {
	// Open returns the shards. The first call may wait until they exist.
	Open(ctx context.Context) ([]*Shard, error)
	// Locate returns the index of the shard that has a key. If a new key can be in any shard, and
	// there is no entry, the error is ErrNotFound.
	Locate(ctx context.Context, key K, encoded string, shards int) (int, error)
}

// SingleShard is the only shard of a replicated map.
type SingleShard[K value.Key] [1]*Shard

func (s *SingleShard[K]) Open(context.Context) ([]*Shard, error) { return s[:], nil }

func (s *SingleShard[K]) Locate(context.Context, K, string, int) (int, error) { return 0, nil }

// find returns the shard of a key.
func (e *Map[K, V]) find(ctx context.Context, key K, encoded string) (*Shard, error) {
	shards, err := e.Router.Open(ctx)
	if err != nil {
		return nil, err
	}
	i, err := e.Router.Locate(ctx, key, encoded, len(shards))
	if err != nil {
		return nil, err
	}
	return shards[i], nil
}

func (e *Map[K, V]) Set(ctx context.Context, key K, v V, opts WriteOptions) error {
	_, _, err := e.put(ctx, "setting", command.Set, key, 0, v, opts)
	return err
}

func (e *Map[K, V]) SetIfAbsent(ctx context.Context, key K, v V,
	opts WriteOptions) (now uint64, stored bool, err error) {
	return e.put(ctx, "setting if absent", command.SetIfAbsent, key, 0, v, opts)
}

func (e *Map[K, V]) SetIfVersion(ctx context.Context, key K, old uint64, v V,
	opts WriteOptions) (now uint64, stored bool, err error) {
	return e.put(ctx, "setting if the version is the same", command.SetIfVersion, key, old, v, opts)
}

// put has one of the operations applied that store a single value.
func (e *Map[K, V]) put(ctx context.Context, what string, kind command.Kind, key K, old uint64, v V,
	opts WriteOptions) (now uint64, stored bool, err error) {
	ttl, err := e.WriteTTL(opts)
	if err != nil {
		return 0, false, errs.Wrap(what, e.Name, err)
	}
	k, data, err := e.Encode(key, v)
	if err != nil {
		return 0, false, errs.Wrap(what, e.Name, err)
	}
	r, err := e.do(ctx, kind, what, key, k, len(data), func(dst []byte, patience uint64) []byte {
		if kind == command.SetIfVersion {
			return command.AppendSetIfVersion(dst, patience, e.Target, k, old, ttl, data)
		}
		return command.AppendSet(dst, kind, patience, e.Target, k, ttl, data)
	})
	return r.Version, r.Code == command.Applied, err
}

// do has one operation on a key applied. size is the size of the new value.
func (e *Map[K, V]) do(ctx context.Context, kind command.Kind, what string, key K, encoded string, size int,
	encode forward.Encode) (command.Result, error) {
	s, err := e.find(ctx, key, encoded)
	if err != nil {
		return command.Result{}, errs.Wrap(what, e.Name, err)
	}
	return s.Do(ctx, kind, what, len(encoded)+size, encode)
}

func (e *Map[K, V]) DeleteIfVersion(ctx context.Context, key K, old uint64) (deleted bool, err error) {
	const what = "deleting if the version is the same"
	k, err := EncodeKey(key)
	if err != nil {
		return false, errs.Wrap(what, e.Name, err)
	}
	r, err := e.do(ctx, command.DeleteIfVersion, what, key, k, 0, func(dst []byte, patience uint64) []byte {
		return command.AppendDeleteIfVersion(dst, patience, e.Target, k, old)
	})
	return r.Code == command.Applied, err
}

func (e *Map[K, V]) Expire(ctx context.Context, key K, ttl time.Duration) (found bool, err error) {
	const what = "changing a TTL"
	if ttl <= 0 {
		return false, errs.Wrap(what, e.Name, errs.Invalidf("TTL %v: it must be positive", ttl))
	}
	return e.setTTL(ctx, what, key, ttl)
}

func (e *Map[K, V]) Persist(ctx context.Context, key K) (found bool, err error) {
	return e.setTTL(ctx, "removing a deadline", key, 0)
}

func (e *Map[K, V]) setTTL(ctx context.Context, what string, key K, ttl time.Duration) (found bool, err error) {
	if e.Idle != 0 {
		return false, errs.Wrap(what, e.Name, ErrIdle)
	}
	k, err := EncodeKey(key)
	if err != nil {
		return false, errs.Wrap(what, e.Name, err)
	}
	r, err := e.do(ctx, command.SetTTL, what, key, k, 0, func(dst []byte, patience uint64) []byte {
		return command.AppendSetTTL(dst, patience, e.Target, k, int64(ttl))
	})
	return r.Code == command.Applied, err
}

// share is the part of a call with several keys that belongs to one shard.
type share[K value.Key] struct {
	*Shard
	keys    []K
	encoded []string // the keys of Delete
	pairs   []byte   // the keys and values of SetMany
}

func (e *Map[K, V]) SetMany(ctx context.Context, values map[K]V, opts WriteOptions) error {
	const what = "setting many"
	ttl, err := e.WriteTTL(opts)
	if err != nil {
		return errs.Wrap(what, e.Name, err)
	}
	shares, err := e.groupByShard(ctx, len(values), maps.Keys(values), func(s *share[K], key K, _ string) error {
		k, data, err := e.Encode(key, values[key])
		if err != nil {
			return err
		}
		if s.pairs = command.AppendPair(s.pairs, k, data); len(s.pairs) > s.Group.MaxOperation() {
			return s.tooMuch(len(s.pairs))
		}
		return nil
	})
	if err != nil {
		return errs.Wrap(what, e.Name, err)
	}
	return e.doShares(ctx, command.SetMany, what, shares, func(s *share[K]) (int, forward.Encode) {
		return len(s.pairs), func(dst []byte, patience uint64) []byte {
			return append(command.AppendSetMany(dst, patience, e.Target, ttl, len(s.keys)), s.pairs...)
		}
	})
}

func (e *Map[K, V]) Delete(ctx context.Context, keys []K) error {
	const what = "deleting"
	shares, err := e.groupByShard(ctx, len(keys), slices.Values(keys), func(s *share[K], _ K, k string) error {
		s.encoded = append(s.encoded, k)
		return nil
	})
	if err != nil {
		return errs.Wrap(what, e.Name, err)
	}
	return e.doShares(ctx, command.Delete, what, shares, func(s *share[K]) (size int, encode forward.Encode) {
		for _, k := range s.encoded {
			size += len(k) + 3
		}
		return size, func(dst []byte, patience uint64) []byte {
			return command.AppendDelete(dst, patience, e.Target, s.encoded)
		}
	})
}

func (e *Map[K, V]) Clear(ctx context.Context) error {
	const what = "clearing"
	shards, err := e.Router.Open(ctx)
	if err != nil {
		return errs.Wrap(what, e.Name, err)
	}
	shares := make([]*share[K], len(shards))
	for i, s := range shards {
		shares[i] = &share[K]{Shard: s}
	}
	return e.doShares(ctx, command.Clear, what, shares, func(*share[K]) (int, forward.Encode) {
		return 0, func(dst []byte, patience uint64) []byte { return command.AppendClear(dst, patience, e.Target) }
	})
}

// groupByShard returns the shares of all shards that have some of the keys. add adds a key to its share.
// Keys that no shard can have are left out.
func (e *Map[K, V]) groupByShard(ctx context.Context, count int, keys iter.Seq[K],
	add func(s *share[K], key K, encoded string) error) ([]*share[K], error) {
	if err := CheckCount(count); err != nil {
		return nil, err
	}
	shards, err := e.Router.Open(ctx)
	if err != nil {
		return nil, err
	}
	shares := make([]*share[K], len(shards))
	for key := range keys {
		k, err := EncodeKey(key)
		if err != nil {
			return nil, err
		}
		i, err := e.Router.Locate(ctx, key, k, len(shards))
		if errors.Is(err, errs.ErrNotFound) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if shares[i] == nil {
			shares[i] = &share[K]{Shard: shards[i]}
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
func (e *Map[K, V]) doShares(ctx context.Context, kind command.Kind, what string, shares []*share[K],
	operation func(*share[K]) (int, forward.Encode)) error {
	if len(shares) != 1 { // a shard checks both by itself
		if err := e.Store.Usable(ctx); err != nil {
			return errs.Wrap(what, e.Name, err)
		}
	}
	results := ForEach(shares, func(_ int, s *share[K]) error {
		size, encode := operation(s)
		_, err := s.Do(ctx, kind, what, size, encode)
		return err
	})
	joined := errors.Join(results...)
	if joined == nil || len(shares) == 1 {
		return joined
	}
	partial := &PartialError[K]{make(map[K]error), make(map[int]error)}
	for i, err := range results {
		if err == nil {
			continue
		}
		partial.Partitions[shares[i].number] = err
		for _, key := range shares[i].keys {
			partial.Failed[key] = err
		}
	}
	if len(partial.Partitions) == len(shares) && !errors.Is(joined, errs.ErrUnknownOutcome) {
		return joined
	}
	return partial
}

// Error implements error.
func (e *PartialError[K]) Error() string {
	return fmt.Sprintf("%d partitions have not confirmed the call: %v", len(e.Partitions),
		errors.Join(e.Unwrap()...))
}

// Unwrap returns the errors of all partitions that have failed, sorted by partition number.
func (e *PartialError[K]) Unwrap() []error {
	var all []error
	for _, number := range slices.Sorted(maps.Keys(e.Partitions)) {
		all = append(all, e.Partitions[number])
	}
	return all
}

// PartialError is imdgo.PartialError.
type PartialError[K value.Key] struct {
	Failed     map[K]error
	Partitions map[int]error
}
