package fsm

import "sync/atomic"

const (
	// readCacheSets is the number of sets with two slots each. The table takes 32 KiB.
	readCacheSets = 1 << 10
	// A map with fewer than minReadCacheEntries entries has no read cache.
	minReadCacheEntries = 256
	// An entry replaces another at every conflictsPerReplacement-th conflict. If more than two hot keys
	// share a set and every conflict replaced an entry, the readers would write to the set all the time.
	conflictsPerReplacement = 16
)

// readCache finds recently read entries without a lock. A reader of a concurrent map writes to the
// lock of a shard. If two cores read the same hot keys, the cache line of the lock moves between
// them, and a Get takes 64 ns instead of 47 ns.
//
// An entry loses its value for good before the map forgets it. So an entry in the cache is the
// current entry of its key as long as it has a value. If a reader finds an entry without a value,
// it searches the index. Each mapState has a read cache of its own.
type readCache struct {
	table atomic.Pointer[readCacheTable]
}

type readCacheTable [readCacheSets][2]readCacheSlot

// readCacheSlot holds an entry and the hash of its key. The two are not written atomically, so a
// reader also compares the key.
type readCacheSlot struct {
	hash  atomic.Uint64
	entry atomic.Pointer[Entry]
}

// get returns the entry of key and its value if the entry is cached. hash is the hash of key.
func (c *readCache) get(hash uint64, key string) (*Entry, *Value) {
	t := c.table.Load()
	if t == nil {
		return nil, nil
	}
	set := &t[hash%readCacheSets]
	for i := range set {
		if set[i].hash.Load() != hash {
			continue
		}
		if e := set[i].entry.Load(); e != nil && e.Key() == key {
			return e, e.value.Load()
		}
	}
	return nil, nil
}

// add caches an entry that the index has found.
func (c *readCache) add(hash uint64, e *Entry, entries int64) {
	t := c.table.Load()
	if t == nil {
		if entries < minReadCacheEntries {
			return
		}
		c.table.CompareAndSwap(nil, new(readCacheTable))
		t = c.table.Load()
	}
	set := &t[hash%readCacheSets]
	for i := range set {
		if set[i].entry.Load() == nil || set[i].hash.Load() == hash {
			set[i].set(hash, e)
			return
		}
	}
	if n := e.increment(conflictCounter); n%conflictsPerReplacement == 0 {
		set[(hash/readCacheSets+uint64(n/conflictsPerReplacement))%2].set(hash, e)
	}
}

func (p *readCacheSlot) set(hash uint64, e *Entry) {
	p.hash.Store(hash)
	p.entry.Store(e)
}

// remove removes an entry that leaves the map. A concurrent reader may add the entry again. The
// entry then stays until another one needs the slot.
func (c *readCache) remove(hash uint64, e *Entry) {
	t := c.table.Load()
	if t == nil {
		return
	}
	set := &t[hash%readCacheSets]
	for i := range set {
		set[i].entry.CompareAndSwap(e, nil)
	}
}
