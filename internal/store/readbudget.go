package store

import (
	"sync"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
)

const (
	// readsPerAdmission is the number of reads after which full read tables admit an entry. It must divide 256,
	// because the entry's counter has 8 bits and wraps around.
	readsPerAdmission = 16
	// maxSecondChances limits the number of recently read entries that one eviction spares.
	maxSecondChances = 64
	// evictionStep is the memory in bytes that a reader frees for a large value before it releases the mutex.
	evictionStep = 64 << 10
	// slotsPerStep is the number of slots for which a segment gets one step of the hand per round.
	slotsPerStep = 16
	// goldenStep is 1<<32 divided by the golden ratio. Steps of this size spread evenly over a segment, whereas a
	// sequential sweep would leave long probe sequences ahead of it.
	goldenStep = 0x9e3779b9
)

// A ReadBudget keeps the read tables of several maps within their memory.
//
// While there is free memory, it admits every entry that is read. After that, it admits only those that are read
// repeatedly: an admission costs more than decoding, and most entries would be evicted unread. It evicts by the
// CLOCK algorithm, with a hand that takes turns among the segments of all tables.
type ReadBudget struct {
	// These fields are written with mu held.
	limit atomic.Int64
	used  atomic.Int64 // never exceeds limit

	mu       sync.Mutex
	segments []*readSegment
	turn     int // the index of the segment that the hand is in
}

// sweepState is a segment's part of the CLOCK algorithm.
type sweepState struct {
	position int    // the index in ReadBudget.segments
	hand     uint32 // as a fraction of 1<<32
	credit   int    // the number of slots for which the hand has yet to take steps in this round
}

// fits reports whether an entry fits without evicting another.
func (b *ReadBudget) fits(cost int64) bool { return b.used.Load()+cost <= b.limit.Load() }

// admits reports whether a reader should add e, which has no slot. It takes no lock.
func (b *ReadBudget) admits(t *readTable, e *Entry) bool {
	return b.fits(max(t.lastCost.Load(), slotCost)) || e.countRead()%readsPerAdmission == 0
}

// add gives f.Entry a slot in t, with the decoded value if there is one. If the tables are full, it evicts other
// entries, unless it would have to wait for the mutex.
func (b *ReadBudget) add(t *readTable, hash uint32, f Found) {
	e := f.Entry
	cost := slotCost + f.Decoded.bytes()
	for room := int64(evictionStep); room < cost; room += evictionStep {
		if b.fits(room) {
			continue
		}
		evicted := b.tryEvictFor(room, cost)
		if !evicted {
			return
		}
	}
	if b.fits(cost) {
		b.mu.Lock()
		defer b.mu.Unlock()
	} else if b.mu.TryLock() {
		defer b.mu.Unlock()
	} else {
		return
	}
	if cost > b.limit.Load() || t.cleared || e.has(decodedBit) {
		return
	}
	b.evictFor(cost)
	t.lastCost.Store(cost)
	if !e.has(slotBit) {
		b.addSlot(t, hash, e)
	}
	s := t.segmentOf(hash)
	i := s.find(hash, e)
	if f.Decoded != nil {
		s.slots[i].decoded.Store(f.Decoded)
		b.charge(t, f.Decoded.bytes())
		e.localBits.Or(decodedBit)
	}
	if e.value.Load() != f.Value { // e has changed, and the writer may have missed the bits; see entryChanged
		b.remove(s, i)
	}
}

// tryEvictFor frees a part of the room for a large entry, so that the writer can take the mutex between the parts.
// It reports false if the mutex is taken, or if the entry cannot fit.
func (b *ReadBudget) tryEvictFor(room, cost int64) bool {
	if !b.mu.TryLock() {
		return false
	}
	defer b.mu.Unlock()
	if cost > b.limit.Load() {
		return false
	}
	b.evictFor(room)
	return true
}

func (b *ReadBudget) addSlot(t *readTable, hash uint32, e *Entry) {
	s := t.segmentOf(hash)
	if s == nil {
		s = t.init()
		b.addSegment(s)
	}
	if s.isFull() {
		b.resize(s, hash)
		s = t.segmentOf(hash)
	}
	slot := &s.slots[s.find(hash, e)]
	slot.hash.Store(hash)
	slot.reads.Store(0) // a reader may have counted a read after the slot was freed
	slot.entry.Store(e)
	s.count++
	b.charge(t, slotCost)
	e.localBits.Or(slotBit)
}

// remove frees slot i of s.
func (b *ReadBudget) remove(s *readSegment, i int) {
	slot := &s.slots[i]
	hash := slot.hash.Load()
	slot.entry.Load().localBits.And(^uint32(slotBit | decodedBit))
	b.charge(s.table, -slotCost-slot.decoded.Load().bytes())
	s.free(i)
	if s.isSparse() {
		b.resize(s, hash)
	}
}

func (b *ReadBudget) charge(t *readTable, bytes int64) {
	t.used += bytes
	b.used.Add(bytes)
}

// resize replaces old, the segment of hash.
func (b *ReadBudget) resize(old *readSegment, hash uint32) {
	replacements := old.table.resize(old, hash)
	replacements[0].sweepState = old.sweepState
	b.segments[old.position] = replacements[0]
	for _, s := range replacements[1:] {
		b.addSegment(s)
	}
}

func (b *ReadBudget) addSegment(s *readSegment) {
	s.position = len(b.segments)
	b.segments = append(b.segments, s)
}

func (b *ReadBudget) removeSegment(s *readSegment) {
	last := len(b.segments) - 1
	b.segments[s.position] = b.segments[last]
	b.segments[s.position].position = s.position
	b.segments[last] = nil
	b.segments = b.segments[:last]
}

// entryChanged frees the decoded value of an entry that was overwritten, and the slot of one that was removed. If
// only the expiry has changed, old is the previous value, and otherwise nil. A decoded value whose strings may point
// into old is freed too, or it would keep those bytes alive.
//
// The caller must modify the entry first, so that either entryChanged sees what a concurrent reader has added, or
// that reader sees the modification.
func (b *ReadBudget) entryChanged(t *readTable, x *index, e *Entry, old *Value) {
	if e.localBits.Load()&slotBit != 0 { // Entry.has would exceed the budget for inlining
		b.updateSlot(t, x, e, old)
	}
}

// updateSlot is entryChanged for an entry that has a slot.
func (b *ReadBudget) updateSlot(t *readTable, x *index, e *Entry, old *Value) {
	v := e.value.Load()
	if v != nil && !e.has(decodedBit) {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if t.cleared || !e.has(slotBit) {
		return
	}
	hash := uint32(x.hash(e.Key()))
	s := t.segmentOf(hash)
	i := s.find(hash, e)
	switch d := s.slots[i].decoded.Load(); {
	case v == nil:
		b.remove(s, i)
	case d == nil:
	case d.source.Load() == old && !value.MayShare(old.Bytes()): // otherwise d would keep old in memory
		d.setSource(v)
	default:
		s.slots[i].decoded.Store(nil)
		b.charge(t, -d.bytes())
		e.localBits.And(^uint32(decodedBit))
	}
}

// clear empties t, and makes it reject new entries.
func (b *ReadBudget) clear(t *readTable) {
	b.mu.Lock()
	defer b.mu.Unlock()
	t.cleared = true
	d := t.directory.Swap(nil)
	if d == nil {
		return
	}
	b.charge(t, -t.used)
	for i := 0; i < len(d.segments); {
		s := d.segments[i].Load()
		b.removeSegment(s)
		i += 1 << (d.depth - s.depth)
	}
}

// Limit returns the limit in bytes. It takes no lock.
func (b *ReadBudget) Limit() int64 { return b.limit.Load() }

// SetLimit sets the limit in bytes, and evicts the entries that exceed it.
func (b *ReadBudget) SetLimit(bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.limit.Store(bytes)
	b.evictFor(0)
}

// Used returns the estimated size of the read tables in bytes, with their decoded values.
func (b *ReadBudget) Used() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used.Load()
}

// evictFor evicts entries until another one of this cost fits.
func (b *ReadBudget) evictFor(cost int64) {
	for spared := 0; !b.fits(cost); {
		s, i := b.advanceHand()
		switch reads := s.slots[i].reads.Load(); {
		case s.slots[i].entry.Load() == nil:
		case reads > 0 && spared < maxSecondChances:
			spared++
			s.slots[i].reads.Store(reads - 1)
		default:
			spared = 0
			b.remove(s, i)
		}
	}
}

// advanceHand returns the next slot to examine. A segment gets steps in proportion to its size, so that the hand
// passes all slots equally often.
func (b *ReadBudget) advanceHand() (*readSegment, int) {
	for {
		b.turn %= len(b.segments)
		s := b.segments[b.turn]
		if s.credit >= slotsPerStep {
			s.credit -= slotsPerStep
			s.hand += goldenStep
			return s, s.at(s.hand)
		}
		if s.count > 0 {
			s.credit += len(s.slots)
		}
		b.turn++
	}
}

// A DecodedValue is a read table's record of a decoded Go value. The caller of [Map.Admit] allocates it together
// with that value, which saves each read a CPU cache miss.
//
// It points to the Value from which it was decoded, because of this interleaving: a reader loads value 1, a write
// stores value 2, and the reader then adds the decoded form of value 1. The next reader must detect that this is
// stale. Comparing versions is not enough, because a SetMany that contains a key twice writes both values under
// one version.
type DecodedValue struct {
	Value  any
	Format command.Format // that of the reader that has decoded it, with the mark of the stored value

	cost   int64
	source atomic.Pointer[Value]
	expiry atomic.Int64 // that of source, which saves reading it
}

// setSource sets the expiry first, so that a reader that finds the new source does not see the old expiry.
func (d *DecodedValue) setSource(v *Value) {
	d.expiry.Store(v.expiry)
	d.source.Store(v)
}

func (d *DecodedValue) bytes() int64 {
	if d == nil {
		return 0
	}
	return d.cost
}
