package store

import "sync/atomic"

const (
	// A segment is resized to targetLoad when its load leaves the range from minLoad to maxLoad percent.
	minLoad, targetLoad, maxLoad = 35, 45, 65
	// slotCost is the memory that a readTable takes per entry, in bytes: slots of 24 bytes, about half of them used.
	slotCost = 48
	// A segment that has to grow beyond maxSegmentEntries is split instead. That bounds the time for which a resize
	// holds the mutex of the ReadBudget, which the writer may need.
	maxSegmentEntries = 1024
	// maxDepth limits the directory to 512 KiB, which is enough for 50 million entries.
	maxDepth = 16
	// maxSlotReads is the value at which readSlot.reads saturates, so that the readers of a hot key write nothing.
	maxSlotReads = 3
)

// A readTable holds the popular entries of one map with their decoded values, in front of the map's index. It is
// local to a node, and a [ReadBudget] decides what it holds.
//
// Dependent CPU cache misses dominate a read in a large cache. Through the index, they are for the index's slot, the
// entry, the value and the decoded value. A slot of this table points to both the entry and its decoded value, which
// leaves two dependent misses, and no lock. BenchmarkLookup in package fsm compares the two paths.
//
// It uses extendible hashing (Fagin et al., 1979): the first bits of a key's hash select a segment, which is a
// small hash table with linear probing.
//
//	directory ─▶ segment ─▶ slot ─┬─▶ Entry ────────▶ Value
//	                              └─▶ DecodedValue ───┘
//
// Readers take no lock, so they may miss an entry that is being moved, see a segment that has been replaced, or
// combine the fields of two slots. All of that is harmless. After a miss they use the index, and they trust a slot
// only as far as its entry confirms it: a removed entry never has a value again, and a decoded value counts only
// if the entry still holds its source.
type readTable struct {
	directory atomic.Pointer[directory] // nil until the first entry is added
	lastCost  atomic.Int64              // cost of the last added entry, which predicts the next

	// The mutex of the ReadBudget guards the fields below, and all changes of the directory and its segments.
	used    int64 // bytes
	cleared bool
}

type directory struct {
	depth    uint                          // the number of hash bits that index segments
	segments []atomic.Pointer[readSegment] // a segment of a lower depth occurs several times
}

// A readSegment holds the entries whose hashes share their first depth bits. Its size never changes.
type readSegment struct {
	slots []readSlot // at least one is free
	depth uint

	table *readTable
	count int
	sweepState
}

// A readSlot points to both an entry and its decoded value, so that their CPU cache misses overlap.
type readSlot struct {
	hash, reads atomic.Uint32
	entry       atomic.Pointer[Entry]        // nil if the slot is free
	decoded     atomic.Pointer[DecodedValue] // nil for a raw value, and after a write
}

func (s *readSlot) copyFrom(from *readSlot) {
	s.hash.Store(from.hash.Load())
	s.reads.Store(from.reads.Load())
	s.decoded.Store(from.decoded.Load())
	s.entry.Store(from.entry.Load())
}

// index returns the position of a hash in the directory.
func (d *directory) index(hash uint32) int { return int(uint64(hash) << d.depth >> 32) }

// segmentOf returns the segment of a hash, or nil if the table has never held an entry.
func (t *readTable) segmentOf(hash uint32) *readSegment {
	d := t.directory.Load()
	if d == nil {
		return nil
	}
	return d.segments[d.index(hash)].Load()
}

// find looks key up in the table, which takes no lock, and otherwise in x, the index of the table's map. It does both
// so that a hit costs a single call.
func (t *readTable) find(key string, x *index) Found {
	hash := x.hash(key)
	if s := t.segmentOf(uint32(hash)); s != nil {
		for i := s.home(uint32(hash)); ; i = s.next(i) {
			slot := &s.slots[i]
			e := slot.entry.Load()
			if e == nil {
				break
			}
			if slot.hash.Load() != uint32(hash) {
				continue
			}
			d := slot.decoded.Load()
			v := e.value.Load()
			// This precedes the comparison of keys, so that both are fetched together.
			if d != nil && d.source.Load() != v {
				d = nil
			}
			if e.Key() != key {
				continue
			}
			if n := slot.reads.Load(); n < maxSlotReads {
				slot.reads.Store(n + 1)
			}
			if v == nil {
				break
			}
			return Found{e, v, d}
		}
	}
	e, ok := x.get(hash, key)
	if !ok {
		return Found{}
	}
	return Found{Entry: e, Value: e.value.Load()}
}

// at maps a fraction of 1<<32 to a slot.
func (s *readSegment) at(fraction uint32) int {
	return int(uint64(fraction) * uint64(len(s.slots)) >> 32)
}

// home returns the slot at which the probe sequence of a hash starts.
func (s *readSegment) home(hash uint32) int { return s.at(hash << (s.depth % 32)) }

func (s *readSegment) next(i int) int {
	if i+1 == len(s.slots) {
		return 0
	}
	return i + 1
}

// find returns the slot of e, or else the free slot where it belongs.
func (s *readSegment) find(hash uint32, e *Entry) int {
	for i := s.home(hash); ; i = s.next(i) {
		if found := s.slots[i].entry.Load(); found == nil || found == e {
			return i
		}
	}
}

// free frees slot i, and moves later slots back to close the gap in their probe sequences.
func (s *readSegment) free(i int) {
	for j := s.next(i); s.slots[j].entry.Load() != nil; j = s.next(j) {
		// Both distances wrap around as the slots do.
		fromHome := uint(j - s.home(s.slots[j].hash.Load()))
		fromGap := uint(j - i)
		if fromHome >= fromGap {
			s.slots[i].copyFrom(&s.slots[j])
			i = j
		}
	}
	s.slots[i].copyFrom(new(readSlot))
	s.count--
}

// isFull reports whether the segment must grow before it takes another entry.
func (s *readSegment) isFull() bool { return 100*(s.count+1) > maxLoad*len(s.slots) }

// isSparse reports whether the segment should shrink.
func (s *readSegment) isSparse() bool {
	return 100*s.count < minLoad*len(s.slots) && slotsFor(s.count) < len(s.slots)
}

// slotsFor returns the size of a new segment, which has room for one more entry.
func slotsFor(count int) int { return 100*max(count, 1)/targetLoad + 2 }

// init creates the directory, and returns its only segment.
func (t *readTable) init() *readSegment {
	s := &readSegment{slots: make([]readSlot, slotsFor(0)), table: t}
	d := &directory{segments: make([]atomic.Pointer[readSegment], 1)}
	d.segments[0].Store(s)
	t.directory.Store(d)
	return s
}

// resize replaces old, the segment of hash, with one or two of the right size, and returns them.
func (t *readTable) resize(old *readSegment, hash uint32) []*readSegment {
	if old.count <= maxSegmentEntries || old.depth == maxDepth {
		return []*readSegment{t.copySegment(old, hash, old.depth)}
	}
	if d := t.directory.Load(); old.depth == d.depth {
		doubled := &directory{d.depth + 1, make([]atomic.Pointer[readSegment], 2*len(d.segments))}
		for i := range doubled.segments {
			doubled.segments[i].Store(d.segments[i/2].Load())
		}
		t.directory.Store(doubled)
	}
	nextBit := uint32(1) << (31 - old.depth)
	return []*readSegment{t.copySegment(old, hash, old.depth+1), t.copySegment(old, hash^nextBit, old.depth+1)}
}

// copySegment publishes a new segment with the entries of old that share the first depth bits of hash.
func (t *readTable) copySegment(old *readSegment, hash uint32, depth uint) *readSegment {
	belongs := func(slot *readSlot) bool {
		return slot.entry.Load() != nil && (slot.hash.Load()^hash)>>(32-depth) == 0
	}
	s := &readSegment{depth: depth, table: t}
	for i := range old.slots {
		if belongs(&old.slots[i]) {
			s.count++
		}
	}
	s.slots = make([]readSlot, slotsFor(s.count))
	for i := range old.slots {
		if slot := &old.slots[i]; belongs(slot) {
			s.slots[s.find(slot.hash.Load(), nil)].copyFrom(slot)
		}
	}
	d := t.directory.Load()
	copies := 1 << (d.depth - depth)
	first := d.index(hash) &^ (copies - 1)
	for i := range copies {
		d.segments[first+i].Store(s)
	}
	return s
}
