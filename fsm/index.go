package fsm

import (
	"sync/atomic"

	cmap "github.com/orcaman/concurrent-map/v2"
)

const (
	// An index is rebuilt if it has had at least minShrinkEntries entries and only 1/shrinkRatio
	// of them is left.
	minShrinkEntries = 1 << 16
	shrinkRatio      = 8
	// rebuildStep is the number of entries that one log entry moves. That takes about a
	// millisecond.
	rebuildStep = 4096
)

// index finds the entries of a map by key. It is a concurrent map from the hash of a key to the
// entry. Compared with a map of strings, an element takes 16 bytes instead of 24, the garbage
// collector has no pointer to the key to follow, and a lookup has one cache miss less. If two keys
// have the same hash, the second entry is in collisions.
//
// A concurrent map never frees the memory of its shards. When a map has lost most of its entries,
// the index therefore fills a new concurrent map from the sequence, a few entries with every log
// entry, and then replaces the old one.
//
// Readers search the new map first, then the old map, then the collisions. A new entry goes into
// the new map or the collisions. A moved entry is in both maps until the rebuild ends. A removed
// entry leaves all of them. So a reader finds every entry that exists during the whole lookup,
// whichever maps the reader started with.
type index struct {
	maps       atomic.Pointer[indexMaps]
	collisions collisions
	ignored    uint64 // bits of each hash; tests make collisions with them
	maxEntries int64  // largest number of entries in the current map
	reached    uint64 // during a rebuild: the last moved sequence number
}

type indexMaps struct {
	current hashMap
	old     *hashMap // nil unless a rebuild fills current
}

type hashMap = cmap.ConcurrentMap[uint64, *Entry]

func newHashMap() hashMap {
	return cmap.NewWithCustomShardingFunction[uint64, *Entry](sharding)
}

func (x *index) init(ignored uint64) {
	x.ignored = ignored
	x.maps.Store(&indexMaps{current: newHashMap()})
}

func (x *index) hash(key string) uint64 { return hashOf(key) &^ x.ignored }

// get returns the entry of key. hash is the hash of key.
func (x *index) get(hash uint64, key string) (*Entry, bool) {
	m := x.maps.Load()
	if e, ok := m.current.Get(hash); ok && e.Key() == key {
		return e, true
	}
	if m.old != nil {
		if e, ok := m.old.Get(hash); ok && e.Key() == key {
			return e, true
		}
	}
	return x.collisions.get(key)
}

// add adds an entry and returns true, unless the key exists. count is the number of entries after
// the call.
func (x *index) add(hash uint64, e *Entry, count int64) bool {
	m := x.maps.Load()
	alone := m.old == nil && x.collisions.empty()
	if !alone || !m.current.SetIfAbsent(hash, e) {
		if _, ok := x.get(hash, e.Key()); ok {
			return false
		}
		x.put(m, hash, e)
	}
	x.maxEntries = max(x.maxEntries, count)
	return true
}

// put adds an entry that the current map does not contain.
func (x *index) put(m *indexMaps, hash uint64, e *Entry) {
	if !m.current.SetIfAbsent(hash, e) {
		x.collisions.add(e)
	}
}

// remove removes an entry. count is the number of remaining entries. It reports whether a rebuild
// has begun.
func (x *index) remove(hash uint64, e *Entry, count int64) (rebuilds bool) {
	m := x.maps.Load()
	itself := func(_ uint64, there *Entry, _ bool) bool { return there == e }
	m.current.RemoveCb(hash, itself)
	x.collisions.remove(e)
	if m.old != nil {
		m.old.RemoveCb(hash, itself)
	} else if x.maxEntries >= minShrinkEntries && count <= x.maxEntries/shrinkRatio {
		old := m.current
		x.maps.Store(&indexMaps{current: newHashMap(), old: &old})
		x.maxEntries, x.reached = count, 0
		return true
	}
	return false
}

// rebuilding reports whether a rebuild is in progress.
func (x *index) rebuilding() bool { return x.maps.Load().old != nil }

// rebuild moves some entries to the new map. It reuses scratch.
func (x *index) rebuild(s *sequence, scratch []*Entry) []*Entry {
	m := x.maps.Load()
	if m.old == nil {
		return scratch
	}
	for moved := 0; moved < rebuildStep; moved += len(scratch) {
		var more bool
		if scratch, x.reached, more = s.after(x.reached, scratch[:0]); !more {
			x.maps.Store(&indexMaps{current: m.current})
			break
		}
		for _, e := range scratch {
			x.move(m, e)
		}
	}
	clear(scratch[:cap(scratch)]) // scratch must not keep removed entries in memory, nor those of an earlier round
	return scratch[:0]
}

// move copies an entry to the new map, unless the entry is already there.
func (x *index) move(m *indexMaps, e *Entry) {
	hash := x.hash(e.Key())
	if there, ok := m.current.Get(hash); ok && there == e || x.collisions.has(e) {
		return
	}
	x.put(m, hash, e)
}
