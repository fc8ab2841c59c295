package imdgo

import (
	"context"
	"iter"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/loader"
)

// PartitionKeyer is an optional interface for key types. Implement it to keep related keys
// together. All keys of a map with the same PartitionKey are in one partition, so a SetMany of them
// is all or none. Keep each group small, because all of it must fit on one node.
type PartitionKeyer interface{ PartitionKey() string }

// OpenPartitionedMap returns the partitioned map with this name. The name has 1 to 255 bytes.
// OpenPartitionedMap checks its arguments, and sends nothing to other nodes. The first call of a
// method waits until the partitions exist, and applies the options.
//
// [MaxEntries] and [MaxBytes] are divided among the partitions, see [WithPartitionCount]. If a limit is
// too small for one entry in each partition, OpenPartitionedMap or the first call returns ErrInvalid.
func OpenPartitionedMap[K Key, V any](c *Cache, name string, opts ...MapOption) (*PartitionedMap[K, V], error) {
	m, err := kv.OpenPartitioned(c.storeOrNil(), name, kv.SchemaOf[K, V](), mapOptions(opts))
	if err != nil {
		return nil, err
	}
	return &PartitionedMap[K, V]{kv.NewTyped[K, V](&m.Map), loader.New[K, V](&m.Map, c.loads), m}, nil
}

// GetOrLoad returns the value under key. If there is no value, it calls load, stores the loaded
// value and returns it. If several callers miss the same key at the same time, load runs once for
// all of them, on one node of the cluster.
//
// If no node answers for the partition, GetOrLoad calls load after a second at most, and returns
// the loaded value. If another node was already loading the value, GetOrLoad can wait four seconds
// before it calls load.
//
// If V cannot hold the value under key, the loaded value replaces the old one. Everything else is
// as in [Map.GetOrLoad].
func (m *PartitionedMap[K, V]) GetOrLoad(ctx context.Context, key K, load func(context.Context, K) (V, error),
	opts ...WriteOption) (V, error) {
	return m.loader.Read(ctx, key, load, writeOptions(opts))
}

// GetOrLoadMany returns the values under several keys, and calls load once with the missing keys,
// see [Map.GetOrLoadMany]. It waits for other nodes as [PartitionedMap.GetOrLoad] does.
func (m *PartitionedMap[K, V]) GetOrLoadMany(ctx context.Context, keys []K,
	load func(ctx context.Context, missing []K) (map[K]V, error), opts ...WriteOption) (map[K]V, error) {
	return m.loader.ReadMany(ctx, keys, load, writeOptions(opts))
}

// PartitionedMap is a named map whose entries are spread over the nodes. Each entry has two copies,
// unless [WithReplicationFactor] says otherwise. So the capacity grows with the number of nodes, and a call
// can take a round trip to another node. It is safe for concurrent use.
//
// Options, errors, and the types of keys and values are those of [Map]. A Map and a PartitionedMap
// cannot share a name. If a replicated map already uses the name, calls return ErrMapMismatch.
// GetOrLoad is the exception: it returns the loaded value without storing it.
//
// A node always sees its own writes, and never reads an older value after it has read a newer one.
// Another node may miss a write for some milliseconds, see [PartitionedMap.Get]. If all copies of a
// partition are lost at once, its entries are absent, as after an eviction, see
// [Cluster.Partitions].
type PartitionedMap[K Key, V any] struct {
	typed  kv.Typed[K, V]
	loader loader.Typed[K, V]
	kv     *kv.Partitioned
}

// Get returns the value under key. If this node has a copy, it does not ask another one. If there
// is no entry, the error is ErrNotFound. If V cannot hold the value, the error is ErrMapMismatch.
// All callers on this node may share the value, and must not modify it. A []byte belongs to the
// caller.
//
// Like [Map.Get], Get ignores the map's [Consistency] option. It may miss another node's write for
// a few milliseconds. Where that matters, call [PartitionedMap.GetEntry] with [Linearizable] or [After].
func (m *PartitionedMap[K, V]) Get(ctx context.Context, key K) (V, error) {
	v, _, err := m.typed.Read(ctx, key, kv.Eventual)
	return v, m.kv.Wrap("getting", err)
}

// GetEntry returns the entry under key with its version and deadline. If there is no entry, the error
// is ErrNotFound. If V cannot hold the value, the error is ErrMapMismatch, and the returned entry
// has only a version and a deadline.
//
// Options set the consistency of this read. Without options, the consistency of the map applies.
// The default is [Eventual]. Despite the name, the read asks another node if this node has no copy.
// [MaxStaleness] costs as much as [Linearizable].
func (m *PartitionedMap[K, V]) GetEntry(ctx context.Context, key K, opts ...ReadOption) (Entry[V], error) {
	v, hit, err := m.typed.Read(ctx, key, readOptions(opts))
	return newEntry(v, m.kv.Meta(&hit.Entry)), m.kv.Wrap("reading", err)
}

// TTL returns the remaining time to live of the entry under key. 0 means that the entry has no
// deadline. If there is no entry, the error is ErrNotFound.
func (m *PartitionedMap[K, V]) TTL(ctx context.Context, key K) (left time.Duration, err error) {
	return m.kv.TTL(ctx, m.typed.Key(key))
}

// GetMany returns the values under several keys. It asks each node once. The result omits missing
// keys, and values that do not fit into V. Like [PartitionedMap.Get], it may miss a write of another
// node for some milliseconds. The values are not a snapshot: if a SetMany arrives during the call,
// the result may contain some of its values and miss others.
func (m *PartitionedMap[K, V]) GetMany(ctx context.Context, keys ...K) (map[K]V, error) {
	values, _, err := m.typed.ReadMany(ctx, keys)
	if err != nil {
		return nil, m.kv.Wrap("getting many", err)
	}
	return values, nil
}

// Len returns the number of entries. An expired entry counts until it leaves memory, which takes
// about a second. For each partition, Len asks one node that has a copy.
func (m *PartitionedMap[K, V]) Len(ctx context.Context) (n int, err error) {
	return m.kv.Len(ctx)
}

// All ranges over the entries, one partition after the other, in no particular order. An entry that
// exists during the whole loop appears exactly once, with its old or its new value. An entry that
// is added or removed during the loop may be missing. If an error occurs, it comes with an empty
// Item, and ends the loop.
func (m *PartitionedMap[K, V]) All(ctx context.Context) iter.Seq2[Item[K, V], error] {
	return items(&m.typed, m.kv.All(ctx))
}

// Set stores a value under key. It replaces the former value and its deadline. When Set returns
// nil, a majority of the copies has the value: with two copies, both have it. Do not modify the
// value before Set has returned.
func (m *PartitionedMap[K, V]) Set(ctx context.Context, key K, value V, opts ...WriteOption) error {
	return m.kv.Set(ctx, m.typed.Key(key), m.typed.Value(value), writeOptions(opts))
}

// SetIfAbsent stores a value under key if there is no entry, see [Map.SetIfAbsent].
func (m *PartitionedMap[K, V]) SetIfAbsent(ctx context.Context, key K, value V,
	opts ...WriteOption) (now Version, stored bool, err error) {
	v, stored, err := m.kv.SetIfAbsent(ctx, m.typed.Key(key), m.typed.Value(value), writeOptions(opts))
	return Version(v), stored, err
}

// SetIfVersion stores a value under key if the present version of the entry equals the parameter
// old, see [Map.SetIfVersion].
func (m *PartitionedMap[K, V]) SetIfVersion(ctx context.Context, key K, old Version, value V,
	opts ...WriteOption) (now Version, stored bool, err error) {
	v, stored, err := m.kv.SetIfVersion(ctx, m.typed.Key(key), uint64(old), m.typed.Value(value), writeOptions(opts))
	return Version(v), stored, err
}

// SetMany stores all values. In each partition, it stores all of its values or none, see
// [PartitionKeyer]. If some partitions fail, the error is a [*PartialError]. The limits are those
// of [Map.SetMany].
func (m *PartitionedMap[K, V]) SetMany(ctx context.Context, values map[K]V, opts ...WriteOption) error {
	return partial[K](m.kv.SetMany(ctx, len(values), m.typed.Entries(values), writeOptions(opts)))
}

// Delete removes the entries under several keys. In each partition, it removes all of them or none.
// If some partitions fail, the error is a [*PartialError]. Deleting a missing key is not an error.
// Maximum: 25,000 keys.
func (m *PartitionedMap[K, V]) Delete(ctx context.Context, keys ...K) error {
	return partial[K](m.kv.Delete(ctx, m.typed.Keys(keys)))
}

// DeleteIfVersion removes the entry under key if its present version equals the parameter old. It
// reports whether it has removed the entry.
func (m *PartitionedMap[K, V]) DeleteIfVersion(ctx context.Context, key K, old Version) (deleted bool, err error) {
	return m.kv.DeleteIfVersion(ctx, m.typed.Key(key), uint64(old))
}

// Expire replaces the TTL of the entry under key, see [Map.Expire].
func (m *PartitionedMap[K, V]) Expire(ctx context.Context, key K, ttl time.Duration) (found bool, err error) {
	return m.kv.Expire(ctx, m.typed.Key(key), ttl)
}

// Persist removes the deadline of the entry under key, see [Map.Persist].
func (m *PartitionedMap[K, V]) Persist(ctx context.Context, key K) (found bool, err error) {
	return m.kv.Persist(ctx, m.typed.Key(key))
}

// Clear removes all entries of the map. If some partitions fail, the error is a [*PartialError].
func (m *PartitionedMap[K, V]) Clear(ctx context.Context) error {
	return partial[K](m.kv.Clear(ctx))
}

// Update changes the value under key in one step, see [Map.Update].
func (m *PartitionedMap[K, V]) Update(ctx context.Context, key K, change func(old V, found bool) (V, error),
	opts ...WriteOption) (V, error) {
	return m.typed.Update(ctx, key, change, writeOptions(opts))
}

// Increment adds delta to the integer under key, and returns the sum, see [Map.Increment].
func (m *PartitionedMap[K, V]) Increment(ctx context.Context, key K, delta V, opts ...WriteOption) (V, error) {
	return m.typed.Increment(ctx, key, delta, writeOptions(opts))
}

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
	return (&kv.PartialError{Partitions: e.Partitions}).Error()
}

// Unwrap returns the errors of all partitions that have failed, sorted by partition number.
func (e *PartialError[K]) Unwrap() []error {
	return (&kv.PartialError{Partitions: e.Partitions}).Unwrap()
}

// partial gives the error of a write to several partitions its public type.
func partial[K Key](err error) error {
	p, ok := err.(*kv.PartialError)
	if !ok {
		return err
	}
	failed := make(map[K]error, len(p.Failed))
	for encoded, err := range p.Failed {
		key, _ := value.DecodeKey[K](encoded) // it was encoded from a K
		failed[key] = err
	}
	return &PartialError[K]{failed, p.Partitions}
}
