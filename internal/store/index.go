package store

import (
	"hash/maphash"
	"math"
	"sync"
	"sync/atomic"

	cmap "github.com/orcaman/concurrent-map/v2"
)

const (
	// An index that has held at least minShrinkEntries entries is rebuilt when it shrinks to 1/shrinkRatio
	// of its peak.
	minShrinkEntries = 1 << 16
	shrinkRatio      = 8
	// rebuildStep is the number of cache entries that a rebuild moves in one step. Moving them
	// takes about a millisecond.
	rebuildStep = 4096
)

// index finds the entries of a map by key. It is a concurrent map from key hashes to entries. Compared with
// string keys, an element takes 16 bytes instead of 24, the garbage collector has one pointer fewer to
// follow, and a lookup has one cache miss fewer. If two keys have the same hash, the second entry is stored
// in collisions.
//
// A concurrent map never shrinks. When most entries have been removed, the index therefore fills a new
// concurrent map from the sequence, in small steps, and then drops the old one.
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
		x.peakEntries = count
		x.cursor = 0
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
		scratch, x.cursor, more = s.after(x.cursor, scratch[:0])
		if !more {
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
	if existing, ok := m.current.Get(hash); (ok && existing == e) || x.collisions.has(e) {
		return
	}
	x.put(m, hash, e)
}

// seed is per process and not part of the replicated state. It affects only where the index and the read
// table store an entry.
var seed = maphash.MakeSeed()

// hashOf returns the hash of a key in this process. The seed is random, so an attacker cannot
// choose keys with equal hashes.
func hashOf(key string) uint64 { return maphash.String(seed, key) }

// shards is the number of shards of a concurrent map.
const shards = 32

// shardOf maps the top ten bits of a hash to a shard. The shards deliberately differ in size, the largest
// being nearly twice the smallest. A Go map doubles its memory when it is full, so equal shards would all
// double at about the same time, whereas unequal ones double in turn. The index therefore needs about the
// same memory per entry at any size, which the memory accounting relies on.
var shardOf = func() (shard [1 << 10]uint8) {
	for i := range shard {
		shard[i] = uint8(shards * math.Log2(1+float64(i)/float64(len(shard))))
	}
	return shard
}()

// sharding is the sharding function of the index.
func sharding(hash uint64) uint32 { return uint32(shardOf[hash>>54]) }

// collisions holds the entries that the index cannot store in its hash map, because another key has the
// same hash. With 64-bit hashes this is very rare: among maps with a hundred million keys, one in four
// thousand has a collision. The set is therefore usually empty, which a lookup detects with one atomic
// load.
//
// An entry stays here until it is removed, even if the entry that it collided with is removed first. If it
// moved to the hash map, a reader that had already searched the hash map but not yet the collisions would
// miss it.
type collisions struct {
	count atomic.Int64
	mu    sync.RWMutex
	byKey map[string]*Entry // the key string points into the entry
}

func (c *collisions) empty() bool { return c.count.Load() == 0 }

func (c *collisions) get(key string) (*Entry, bool) {
	if c.empty() {
		return nil, false
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	e, ok := c.byKey[key]
	return e, ok
}

func (c *collisions) has(e *Entry) bool {
	existing, _ := c.get(e.Key())
	return existing == e
}

func (c *collisions) add(e *Entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byKey == nil {
		c.byKey = make(map[string]*Entry)
	}
	c.byKey[e.Key()] = e
	c.count.Store(int64(len(c.byKey)))
}

// remove removes e if it is in collisions.
func (c *collisions) remove(e *Entry) {
	if !c.has(e) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.byKey, e.Key())
	c.count.Store(int64(len(c.byKey)))
}
