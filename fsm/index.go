package fsm

import (
	"sync/atomic"

	cmap "github.com/orcaman/concurrent-map/v2"
)

const (
	// An index that has held at least minShrinkEntries entries is rebuilt when it shrinks to 1/shrinkRatio
	// of its peak.
	minShrinkEntries = 1 << 16
	shrinkRatio      = 8
	// rebuildStep is the number of cache entries that a rebuild moves after each log entry. Moving them
	// takes about a millisecond.
	rebuildStep = 4096
)

// index finds the entries of a map by key. It is a concurrent map from key hashes to entries. Compared with
// string keys, an element takes 16 bytes instead of 24, the garbage collector has one pointer fewer to
// follow, and a lookup has one cache miss fewer. If two keys have the same hash, the second entry is stored
// in collisions.
//
// A concurrent map never shrinks. When most entries have been removed, the index therefore fills a new
// concurrent map from the sequence, a few entries per log entry, and then drops the old one.
//
// Readers search the new map, then the old map, then the collisions. New entries are added to the new map
// or the collisions, moved entries stay in both maps until the rebuild completes, and removals apply to all
// three. A reader therefore finds every entry that exists throughout its lookup, whichever maps it started
// with.
type index struct {
	maps            atomic.Pointer[indexMaps]
	collisions      collisions
	ignoredHashBits uint64 // hash bits to clear; tests use it to force collisions
	peakEntries     int64  // largest number of entries in the current map
	cursor          uint64 // during a rebuild, the Entry.Number up to which entries have been moved
}

type indexMaps struct {
	current hashMap
	old     *hashMap // the map that is being replaced; nil except during a rebuild
}

type hashMap = cmap.ConcurrentMap[uint64, *Entry]

func newHashMap() hashMap {
	return cmap.NewWithCustomShardingFunction[uint64, *Entry](sharding)
}

func (x *index) init(ignored uint64) {
	x.ignoredHashBits = ignored
	x.maps.Store(&indexMaps{current: newHashMap()})
}

func (x *index) hash(key string) uint64 { return hashOf(key) &^ x.ignoredHashBits }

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

// add adds e unless its key exists, and reports whether it did. count is the number of entries including e.
func (x *index) add(hash uint64, e *Entry, count int64) bool {
	m := x.maps.Load()
	fastPath := m.old == nil && x.collisions.empty()
	if !fastPath || !m.current.SetIfAbsent(hash, e) {
		if _, ok := x.get(hash, e.Key()); ok {
			return false
		}
		x.put(m, hash, e)
	}
	x.peakEntries = max(x.peakEntries, count)
	return true
}

// put adds an entry that the current map does not contain.
func (x *index) put(m *indexMaps, hash uint64, e *Entry) {
	if !m.current.SetIfAbsent(hash, e) {
		x.collisions.add(e)
	}
}

// remove removes e and reports whether that started a rebuild. count is the number of remaining entries.
func (x *index) remove(hash uint64, e *Entry, count int64) (startedRebuild bool) {
	m := x.maps.Load()
	isEntry := func(_ uint64, existing *Entry, _ bool) bool { return existing == e }
	m.current.RemoveCb(hash, isEntry)
	x.collisions.remove(e)
	if m.old != nil {
		m.old.RemoveCb(hash, isEntry)
	} else if x.peakEntries >= minShrinkEntries && count <= x.peakEntries/shrinkRatio {
		old := m.current
		x.maps.Store(&indexMaps{current: newHashMap(), old: &old})
		x.peakEntries, x.cursor = count, 0
		return true
	}
	return false
}

// rebuilding reports whether a rebuild is in progress.
func (x *index) rebuilding() bool { return x.maps.Load().old != nil }

// rebuild advances a rebuild in progress by about rebuildStep entries. It reuses and returns scratch.
func (x *index) rebuild(s *sequence, scratch []*Entry) []*Entry {
	m := x.maps.Load()
	if m.old == nil {
		return scratch
	}
	for moved := 0; moved < rebuildStep; moved += len(scratch) {
		var more bool
		if scratch, x.cursor, more = s.after(x.cursor, scratch[:0]); !more {
			x.maps.Store(&indexMaps{current: m.current})
			break
		}
		for _, e := range scratch {
			x.move(m, e)
		}
	}
	clear(scratch[:cap(scratch)]) // scratch must not keep removed entries alive
	return scratch[:0]
}

// move copies an entry to the new map, unless the entry is already there.
func (x *index) move(m *indexMaps, e *Entry) {
	hash := x.hash(e.Key())
	if existing, ok := m.current.Get(hash); ok && existing == e || x.collisions.has(e) {
		return
	}
	x.put(m, hash, e)
}
