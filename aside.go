package imdgo

import "github.com/inelpandzic/imdgo/internal/loader"

// An Aside is only for data that can be reloaded: Get may miss right after Fill, so sessions belong in
// [Map.Set]. Use it for code that calls get, queries its database, and then calls set, as behind a cache
// interface. It splits [Map.GetOrLoad] into those two calls, but does not share a query among concurrent
// misses. It is safe for concurrent use.
//
// Call Fill once after each miss of Get. After a commit, call [Map.Invalidate] or [Map.InvalidateAll], not
// Fill. No Fill then undoes the invalidation, provided that the node still remembers its miss. A node forgets
// a miss after [WithTimeout], or sooner if memory is short or the key has had unmatched misses for twice
// that time.
//
// # Races
//
// Fill cannot tell which miss it matches. A Fill has no miss of its own if that was forgotten, or if it
// writes through after a commit, and it may then take the miss of a concurrent reader. Its value can be
// stored although it is old, or dropped although it is new. The reader's Fill repairs that by invalidating
// the key. A stale value stays until its TTL only if:
//   - the reader never calls Fill, as when its query fails or finds no row;
//   - the node forgets the reader's miss too, or the key is so hot that its Fill is merely dropped; or
//   - two write-throughs change a row and change it back, while another node reloads the entry.
//
// See the [guide] for a complete adapter.
//
// [guide]: https://github.com/inelpandzic/imdgo/blob/main/docs/migration/cache-interface.md
type Aside[K Key, V any] struct {
	loader loader.Aside[K, V]
}

// NewAside returns a cache-aside view of m, which must not be nil. All views of a map on one node share their misses.
// The map's options apply as in [Map.GetOrLoad], except that a view refreshes nothing for [RefreshAfter].
func NewAside[K Key, V any](m *Map[K, V]) *Aside[K, V] {
	return &Aside[K, V]{loader.Aside[K, V]{Typed: &m.loader}}
}

// Get returns the value under key. If it reports false, query the source, and then call [Aside.Fill]:
//
//	u, ok := users.Get(id)
//	if !ok {
//		if u, err = db.User(ctx, id); err != nil {
//			return err
//		}
//		users.Fill(id, u)
//	}
//
// Unlike [Map.Get], it misses within a minute if an invalidation may have been lost, and finds the values
// that this node has kept during an outage. It waits for no other node, unless the map is [Linearizable], and
// then for at most 100 ms. Callers share the value as with Map.Get.
//
// If you build another cached value from the result, give that one a TTL: after a lost invalidation, it may
// be rebuilt from parts that have yet to be reloaded. Nested calls of [Map.GetOrLoad] avoid that.
func (a *Aside[K, V]) Get(key K) (value V, found bool) { return a.loader.Get(key) }

// Fill offers the cache a value that the caller has read from the source, after a miss of [Aside.Get] on this
// node. It waits at most 100 ms for the cluster, and the caller may modify the value afterwards.
//
// Fill drops the value if the key, or one of the value's tags, has changed since a miss that is still waiting
// for its Fill. A key that stops changing is cached again within [WithTimeout], and usually after a few
// fills. A value that the cluster cannot take stays on this node, as in [Map.GetOrLoad].
//
// Fill cannot warm a cache, or write through. Without a preceding miss, the value may be older or newer than
// the cached one. Fill then stores nothing, and invalidates the key unless it can confirm that the cache
// holds the same value. Frequent calls of this kind log the event fill_without_miss.
//
// Fill returns no error. [Stats] counts dropped values as DiscardedLoads, and failures, such as a value that
// cannot be encoded, as LoadStoreErrors. After [Cache.Close], Fill does nothing. docs/limits.md has the exact
// rules.
func (a *Aside[K, V]) Fill(key K, value V, opts ...WriteOption) {
	a.loader.Fill(key, value, writeOptions(opts))
}
