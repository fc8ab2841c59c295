package imdgo

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/panics"
)

// PartialError means that a call has failed in some partitions, but may have succeeded in others.
// SetMany, Delete and Clear of a [PartitionedMap] can return it.
type PartialError[K Key] struct {
	// Failed has the error of each key that was not written. Failed is empty if the error comes
	// from [PartitionedMap.Clear].
	Failed map[K]error
	// Partitions has the error of each partition that has failed, by its number in
	// [Cluster.Partitions].
	Partitions map[int]error
}

// Error implements error.
func (e *PartialError[K]) Error() string {
	return fmt.Sprintf("%d partitions have not confirmed the call: %v", len(e.Partitions),
		errors.Join(e.Unwrap()...))
}

// Unwrap returns the errors of all partitions that have failed, sorted by partition number.
func (e *PartialError[K]) Unwrap() []error {
	var errs []error
	for _, number := range slices.Sorted(maps.Keys(e.Partitions)) {
		errs = append(errs, e.Partitions[number])
	}
	return errs
}

// each calls f for all partitions at the same time.
func each[P any](all []P, f func(i int, p P) error) []error {
	if len(all) == 1 {
		return []error{f(0, all[0])}
	}
	errs := make([]error, len(all))
	var running panics.Group
	for i, p := range all {
		running.Go(func() { errs[i] = f(i, p) })
	}
	running.Wait()
	return errs
}

// Set stores a value under key. It replaces the former value and its deadline. When Set returns
// nil, a majority of the copies has the value: with two copies, both have it. Do not modify the
// value before Set has returned.
func (m *PartitionedMap[K, V]) Set(ctx context.Context, key K, value V, opts ...WriteOption) error {
	return m.entries.set(ctx, key, value, opts)
}

// SetIfAbsent stores a value under key if there is no entry, see [Map.SetIfAbsent].
func (m *PartitionedMap[K, V]) SetIfAbsent(ctx context.Context, key K, value V,
	opts ...WriteOption) (now Version, stored bool, err error) {
	return m.entries.setIfAbsent(ctx, key, value, opts)
}

// SetIfVersion stores a value under key if the present version of the entry equals the parameter
// old, see [Map.SetIfVersion].
func (m *PartitionedMap[K, V]) SetIfVersion(ctx context.Context, key K, old Version, value V,
	opts ...WriteOption) (now Version, stored bool, err error) {
	return m.entries.setIfVersion(ctx, key, old, value, opts)
}

// SetMany stores all values. In each partition, it stores all of its values or none, see
// [PartitionKeyer]. If some partitions fail, the error is a [*PartialError]. The limits are those
// of [Map.SetMany].
func (m *PartitionedMap[K, V]) SetMany(ctx context.Context, values map[K]V, opts ...WriteOption) error {
	return m.entries.setMany(ctx, values, opts)
}

// Delete removes the entries under several keys. In each partition, it removes all of them or none.
// If some partitions fail, the error is a [*PartialError]. Deleting a missing key is not an error.
// Maximum: 25,000 keys.
func (m *PartitionedMap[K, V]) Delete(ctx context.Context, keys ...K) error {
	return m.entries.delete(ctx, keys)
}

// DeleteIfVersion removes the entry under key if its present version equals the parameter old. It
// reports whether it has removed the entry.
func (m *PartitionedMap[K, V]) DeleteIfVersion(ctx context.Context, key K, old Version) (deleted bool, err error) {
	return m.entries.deleteIfVersion(ctx, key, old)
}

// Expire replaces the TTL of the entry under key, see [Map.Expire].
func (m *PartitionedMap[K, V]) Expire(ctx context.Context, key K, ttl time.Duration) (found bool, err error) {
	return m.entries.expire(ctx, key, ttl)
}

// Persist removes the deadline of the entry under key, see [Map.Persist].
func (m *PartitionedMap[K, V]) Persist(ctx context.Context, key K) (found bool, err error) {
	return m.entries.persist(ctx, key)
}

// Clear removes all entries of the map. If some partitions fail, the error is a [*PartialError].
func (m *PartitionedMap[K, V]) Clear(ctx context.Context) error {
	return m.entries.clear(ctx)
}
