package imdgo

import (
	"context"
	"time"
)

// Set stores a value under key on all nodes. It replaces the former value and its deadline. When
// Set returns nil, a majority of the voters has the value, and Get on this node returns it. Do not
// modify the value before Set has returned.
func (m *Map[K, V]) Set(ctx context.Context, key K, value V, opts ...WriteOption) error {
	return m.entries.set(ctx, key, value, opts)
}

// SetIfAbsent stores a value under key if there is no entry. It returns the version of the entry
// after the call, and whether it has stored the value. SetIfAbsent does not replace an entry whose
// value does not fit into V. To replace it, pass its version to [Map.SetIfVersion].
func (m *Map[K, V]) SetIfAbsent(ctx context.Context, key K, value V,
	opts ...WriteOption) (now Version, stored bool, err error) {
	return m.entries.setIfAbsent(ctx, key, value, opts)
}

// SetIfVersion stores a value under key if the present version of the entry equals the parameter
// old. If old is 0, it stores the value if there is no entry. Like Set, it replaces the deadline.
// The first result is the entry's version after the call, or 0 if there is no entry. The second
// result reports whether the value was stored.
func (m *Map[K, V]) SetIfVersion(ctx context.Context, key K, old Version, value V,
	opts ...WriteOption) (now Version, stored bool, err error) {
	return m.entries.setIfVersion(ctx, key, old, value, opts)
}

// SetMany stores all values or none.
//
// No other write runs in the middle of a SetMany. While a node applies SetMany, its local reads may
// see a mix of old and new values. As soon as any reader has seen one new value, [Linearizable]
// reads see all of them. When SetMany has returned, local reads on this node see all new values.
//
// Maximum: 25,000 entries, and 16 MiB of keys and values. Without a data directory, there is a
// second limit for the size: about a 30th of the smallest memory budget in the cluster. Other
// writes wait while a large operation is applied: for a quarter of a second at most, if the machine
// is not busy. If there are more entries, call SetMany several times.
func (m *Map[K, V]) SetMany(ctx context.Context, values map[K]V, opts ...WriteOption) error {
	return m.entries.setMany(ctx, values, opts)
}

// Delete removes the entries under several keys, all or none. Deleting a missing key is not an
// error. Maximum: 25,000 keys. No other write runs in the middle of a Delete. For a moment, local
// reads may see some keys deleted and others still present, see [Map.SetMany]. To remove all
// entries of a map, call [Map.Clear].
func (m *Map[K, V]) Delete(ctx context.Context, keys ...K) error {
	return m.entries.delete(ctx, keys)
}

// DeleteIfVersion removes the entry under key if its present version equals the parameter old. It
// reports whether it has removed the entry.
func (m *Map[K, V]) DeleteIfVersion(ctx context.Context, key K, old Version) (deleted bool, err error) {
	return m.entries.deleteIfVersion(ctx, key, old)
}

// Expire replaces the TTL of the entry under key. The new TTL counts from now on. Minimum: more
// than 0. To remove the deadline, call [Map.Persist]. The version of the entry does not change.
// Expire reports whether there was an entry.
func (m *Map[K, V]) Expire(ctx context.Context, key K, ttl time.Duration) (found bool, err error) {
	return m.entries.expire(ctx, key, ttl)
}

// Persist removes the deadline of the entry under key. The version of the entry does not change.
// Persist reports whether there was an entry.
func (m *Map[K, V]) Persist(ctx context.Context, key K) (found bool, err error) {
	return m.entries.persist(ctx, key)
}

// Clear removes all entries of the map. The time that Clear takes does not depend on the number of
// entries.
func (m *Map[K, V]) Clear(ctx context.Context) error {
	return m.entries.clear(ctx)
}
