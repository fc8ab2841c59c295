package imdgo

import "github.com/inelpandzic/imdgo/internal/loader"

// An Aside is only for data that can be reloaded: Get may miss right after Fill, and sessions belong in [Map.Set]. It
// is the two halves of [Map.GetOrLoad], for code that calls get, queries its database, and then calls set. Unlike
// GetOrLoad, it does not share a query among concurrent misses. It is safe for concurrent use.
//
// After a commit, call [Map.Invalidate] or [Map.InvalidateAll], not Fill. No Fill then undoes the invalidation,
// provided that each one follows its own miss while the node remembers that. A node forgets a miss after
// [WithTimeout], or sooner if memory is short, or if the key has had unanswered misses for twice that time.
//
// # Races
//
// A Fill cannot tell which miss it answers. So one without a miss of its own, because that was forgotten or because it
// writes through after a commit, may take that of a concurrent reader. Its value can then be stored although it is
// old, or dropped although it is new. The reader's Fill repairs that, by invalidating the key. A stale value stays
// until its TTL only if:
//   - the reader never calls Fill, as when its query fails or finds no row;
//   - the node forgets the reader's miss too, or the key is so hot that its Fill is merely dropped; or
//   - two write-throughs change a row and change it back, while another node reloads the entry.
//
// See the [guide] for a complete adapter.
//
// [guide]: https://github.com/inelpandzic/imdgo/blob/main/docs/moving/cache-interface.md
type Aside[K Key, V any] struct {
	loader loader.Aside[K, V]
}

// NewAside returns a cache-aside view of m, which must not be nil. All views of a map on one node share their misses.
// The map's options apply as in [Map.GetOrLoad], except that a view refreshes nothing for [RefreshAfter].
func NewAside[K Key, V any](m *Map[K, V]) *Aside[K, V] {
	return &Aside[K, V]{loader.Aside[K, V]{Typed: &m.loader}}
}

// Get returns the value under key. If it reports false, query the source, and then call [Aside.Fill].
//
// It is the lookup of [Map.GetOrLoad]. So unlike [Map.Get], it misses within a minute if an invalidation may have been
// lost, and finds the values that this node has kept during an outage. It waits for no other node, unless the map is
// [Linearizable], and then for at most 100 ms. Callers share the value as with Map.Get.
//
// Get cannot tell that its caller builds another cached value from the result. That one is reloaded after a lost
// invalidation too, but perhaps before its parts, so give it a TTL, or load the parts with GetOrLoad inside a load.
func (a *Aside[K, V]) Get(key K) (value V, found bool) { return a.loader.Get(key) }

// Fill offers the value that the caller has read from the source after a miss of [Aside.Get] on this node. It waits at
// most 100 ms for the cluster, and the caller may modify the value afterwards.
//
// Fill answers the newest open miss of key. It stores the value if neither the key nor the value's tags have changed
// since the oldest. Otherwise it drops the value, unless so many fills agree on it that one must follow the change. A
// key that stops changing is thus cached again within [WithTimeout], and usually after a few fills. A value that the
// cluster cannot take stays on this node, as in [Map.GetOrLoad].
//
// Without an open miss, the value may be older or newer than the cached one. Fill then stores nothing, and invalidates
// the key, unless the leader holds the same value and this node has dropped no different one. If the value is not new
// to this node, the leader has 5 s to confirm it, in the background. So Fill cannot warm a cache, and frequent calls
// of this kind log the event fill_without_miss.
//
// [Stats] counts dropped values as DiscardedLoads, and failures, such as a value that cannot be encoded, as
// LoadStoreErrors. After [Cache.Close], Fill does nothing.
func (a *Aside[K, V]) Fill(key K, value V, opts ...WriteOption) {
	a.loader.Fill(key, value, writeOptions(opts))
}
