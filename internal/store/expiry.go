package store

import (
	"math"
	"math/bits"
	"slices"
)

// tick is the default width of a slot in the expiry index. When there are no writes, the leader checks for
// expired entries once per tick, so an entry is removed at most one tick, plus the leader's reaction time,
// after it expires.
const tick = int64(250e6)

const (
	// The index creates one-tick slots while it has fewer than exactSlots slots, or fewer than one slot per
	// entriesPerExactSlot entries. Beyond that, it creates coarse slots, which span several ticks.
	exactSlots          = 256
	entriesPerExactSlot = 16
	// octaveBits sets the width of coarse slots: for any t, 1<<octaveBits of them cover the interval from
	// now+t to now+2t.
	octaveBits = 6
	// maxSlotEntries is the capacity of a slot; additional entries go to a narrower slot. Sorting a full
	// slot takes about a millisecond.
	maxSlotEntries = 4096
	// slotFanout is the number of narrower slots that cover the interval of a full one.
	slotFanout = 16
	// maxSortedPerCall is the approximate number of entries that one call of ExpiryQueue.Sort or Due sorts by
	// expiry. Sorting ahead of time spares later operations that work.
	maxSortedPerCall = 2 * maxSlotEntries
)

// endOfTick returns the last nanosecond of the tick that contains expiry.
func endOfTick(expiry int64) int64 {
	first := expiry - expiry%tick
	return first + min(tick-1, math.MaxInt64-first)
}

// expiryIndex orders the entries of a map by expiry time. It groups them into slots of one tick. An entry
// is added to a slot when it first gets an expiry. A write that extends or removes the expiry, as almost
// every overwrite does, leaves the entry where it is. When a slot becomes due, it is sorted, and entries
// that now expire later move to their proper slots.
//
// A heap or a map of buckets would make each overwrite slower. So would moving the entry to its new slot eagerly,
// which causes four cache misses among millions of entries.
//
// An entry stores its slot's ID and its index in that slot, which takes 8 bytes. The slot needs another 8
// to 15 bytes per expiring entry. Intrusive linked lists would take 24 bytes for every entry.
//
// A slot takes about 140 bytes. If expiry times were spread over a day, each entry could end up in its own
// slot and use 50% more memory than accounted. When there are many slots for few entries, new slots
// therefore cover several ticks, and more the further they lie in the future. At the other extreme, a
// million entries can expire within one tick. Slots are then narrower than a tick, because sorting a slot
// blocks writes.
//
// The slot layout differs between nodes and is not part of the replicated state. It does not affect the
// order in which entries expire.
type expiryIndex struct {
	queue    *ExpiryQueue
	onExpire func(*Entry) // removes an expired entry from the map

	unsorted   map[int64]*slot // unsorted slots, by start time
	slots      Heap[*slot]     // all slots, earliest expiry first
	slotsByID  []*slot         // all slots; ID 0 is unused
	freeIDs    []uint32        // IDs of dropped slots, for reuse
	entryCount int             // number of entries in slots
	expiring   int             // number of those entries that still have an expiry

	next    expiryKey // lower bound of the earliest expiry, as of the last requeue
	heapPos int32     // 1-based position in the ExpiryQueue; 0 if not queued
}

// An ExpiryQueue orders the expiry indexes of all maps by their next expiry. Maps without expiring entries are
// not in it, so they cost nothing in a check for expired entries.
type ExpiryQueue struct {
	maps     Heap[*expiryIndex]
	expiring int // number of entries with an expiry, in all maps
}

// Before implements [HeapItem].
func (x *expiryIndex) Before(other *expiryIndex) bool { return x.next.before(other.next) }

// HeapIndex implements [HeapItem].
func (x *expiryIndex) HeapIndex() *int32 { return &x.heapPos }

// schedule records the new expiry of e, where 0 means none. now only determines the width of a new slot, so
// it may be approximate.
func (x *expiryIndex) schedule(e *Entry, expiry, now int64) {
	x.setExpiring(e, expiry != 0)
	if e.slotID != 0 {
		if s := x.slotsByID[e.slotID]; !s.sorted && (expiry == 0 || expiry >= s.first.expiry) {
			return // e moves when the slot is sorted
		}
		x.unlink(e)
	}
	if expiry != 0 {
		x.insert(e, expiry, now)
	}
}

// setExpiring records whether e has an expiry, and updates the counts.
func (x *expiryIndex) setExpiring(e *Entry, expiring bool) {
	if expiring == e.expiring {
		return
	}
	e.expiring = expiring
	delta := 1
	if !expiring {
		delta = -1
	}
	x.expiring += delta
	x.queue.expiring += delta
}

func (x *expiryIndex) insert(e *Entry, expiry, now int64) {
	s := x.slotFor(expiry, now)
	s.add(e)
	x.entryCount++
	if first := (expiryKey{expiry: expiry}); s.size() == 1 || first.before(s.first) {
		s.first = first
		x.slots.Update(s)
	}
	if x.heapPos == 0 || x.slots[0].first.before(x.next) {
		x.requeue()
	}
}

// requeue updates the map's position in the ExpiryQueue.
func (x *expiryIndex) requeue() {
	if len(x.slots) == 0 {
		x.queue.maps.Remove(x)
		return
	}
	x.next = x.slots[0].first
	x.queue.maps.Update(x)
}

// slotFor returns the slot for an expiry time. The caller must add an entry to it, because it may be new.
func (x *expiryIndex) slotFor(expiry, now int64) *slot {
	width := tick
	if len(x.unsorted) >= max(exactSlots, x.entryCount/entriesPerExactSlot) && x.unsorted[expiry-expiry%tick] == nil {
		width = coarseWidth(expiry - now)
	}
	for {
		start := expiry - expiry%width
		s := x.unsorted[start]
		if s == nil {
			s = x.newSlot()
			s.start = start
			x.unsorted[start] = s
			return s
		}
		if s.size() < maxSlotEntries || width == 1 {
			return s
		}
		width = max(width/slotFanout, 1)
	}
}

// coarseWidth returns the width of a coarse slot that lies the given time ahead: at most 1/64 of that time,
// and at least one tick.
func coarseWidth(ahead int64) int64 {
	if ahead < tick<<(octaveBits+1) {
		return tick
	}
	return tick << (bits.Len64(uint64(ahead/tick)) - octaveBits - 1)
}

// newSlot allocates an empty slot and its ID. The slot is not yet in x.unsorted or x.slots.
func (x *expiryIndex) newSlot() *slot {
	if x.slotsByID == nil {
		x.unsorted = make(map[int64]*slot)
		x.slotsByID = []*slot{nil}
	}
	s := new(slot)
	if last := len(x.freeIDs) - 1; last >= 0 {
		s.id = x.freeIDs[last]
		x.freeIDs = x.freeIDs[:last]
		x.slotsByID[s.id] = s
	} else {
		s.id = uint32(len(x.slotsByID))
		x.slotsByID = append(x.slotsByID, s)
	}
	return s
}

func (x *expiryIndex) dropSlot(s *slot) {
	x.slots.Remove(s)
	if !s.sorted {
		delete(x.unsorted, s.start)
	}
	x.slotsByID[s.id] = nil
	x.freeIDs = append(x.freeIDs, s.id)
}

// remove removes e from the index.
func (x *expiryIndex) remove(e *Entry) {
	x.setExpiring(e, false)
	if e.slotID != 0 {
		x.unlink(e)
	}
}

// unlink removes e from its slot, and drops the slot if that leaves it empty. If empty slots were kept
// until they became due, repeatedly shortening long TTLs would accumulate them.
func (x *expiryIndex) unlink(e *Entry) {
	s := x.slotsByID[e.slotID]
	s.remove(e)
	x.entryCount--
	if s.size() == 0 {
		x.dropSlot(s)
	} else if s.sorted {
		s.first = s.last().expiryKey()
		x.slots.Update(s)
	}
}

// clear detaches the index from the ExpiryQueue when the map is cleared.
func (x *expiryIndex) clear() {
	x.queue.maps.Remove(x)
	x.queue.expiring -= x.expiring
}

// sort replaces s with a sorted slot. Entries that expire more than a tick from now move to other slots.
func (x *expiryIndex) sort(s *slot, now int64) {
	type item struct {
		expiryKey
		*Entry
	}
	var items []item
	x.dropSlot(s)
	x.entryCount -= s.size()
	for i := range s.size() {
		e := *s.at(i)
		e.slotID = 0
		if !e.expiring {
			continue
		}
		if at := e.expiryKey(); at.expiry-tick > now {
			x.insert(e, at.expiry, now)
		} else {
			items = append(items, item{at, e})
		}
	}
	if len(items) == 0 {
		return
	}
	slices.SortFunc(items, func(a, b item) int { return b.compare(a.expiryKey) })
	sorted := x.newSlot()
	for _, i := range items {
		sorted.add(i.Entry)
	}
	sorted.sorted = true
	sorted.first = items[len(items)-1].expiryKey
	x.entryCount += len(items)
	x.slots.Update(sorted)
}

// hasExpired reports whether the map's earliest entry has expired. If so, that entry is x.slots[0].last().
// It sorts slots as needed and deducts their sizes from *quota; once the quota is used up, it returns
// false.
func (x *expiryIndex) hasExpired(now int64, quota *int) bool {
	for len(x.slots) > 0 && x.slots[0].first.expiry <= now {
		s := x.slots[0]
		if s.sorted {
			return true
		}
		if *quota <= 0 {
			return false
		}
		*quota -= s.size()
		x.sort(s, now)
	}
	return false
}

// expireNext removes the earliest entry if it has expired, along with all entries that have the same
// expiryKey. It returns the number removed.
func (x *expiryIndex) expireNext(now int64) (n int) {
	var first expiryKey
	unlimited := math.MaxInt
	for x.hasExpired(now, &unlimited) {
		s := x.slots[0]
		if n > 0 && s.first != first {
			break
		}
		first = s.first
		x.onExpire(s.last())
		n++
	}
	return n
}

// next returns the expiry index that holds the earliest expired entry, or nil if there is none. It also
// returns nil if finding that entry would require sorting more than about quota entries.
func (q *ExpiryQueue) next(now int64, quota int) *expiryIndex {
	for len(q.maps) > 0 && q.maps[0].next.expiry <= now {
		d := q.maps[0]
		expired := d.hasExpired(now, &quota)
		if expired && d.slots[0].first == d.next {
			return d
		}
		d.requeue()
		if !expired && quota <= 0 {
			break
		}
	}
	return nil
}

// Len returns the number of entries that have an expiry.
func (q *ExpiryQueue) Len() int { return q.expiring }

// Due reports whether expired entries should be removed at time now. Removal is batched in ticks of 250 ms: an entry
// is due at the end of the tick in which it expires. Due sorts a bounded number of entries, and reports false if that
// is not enough to tell.
func (q *ExpiryQueue) Due(now int64) bool {
	x := q.next(now, maxSortedPerCall)
	return x != nil && endOfTick(x.next.expiry) <= now
}

// NextDue returns the earliest time at which [ExpiryQueue.Due] can report true, unless a map changes. It returns
// false if no entry has an expiry.
func (q *ExpiryQueue) NextDue() (at int64, ok bool) {
	if q.expiring == 0 {
		return 0, false
	}
	return endOfTick(q.maps[0].next.expiry), true
}

// Sort sorts a bounded number of the entries that may have expired at time now, to spare later calls that work.
func (q *ExpiryQueue) Sort(now int64) { q.next(now, maxSortedPerCall) }

// ExpireNext removes the earliest entry of all maps if it has expired, along with those of the same map that have
// the same expiry and version. It returns the number removed.
func (q *ExpiryQueue) ExpireNext(now int64) int {
	if d := q.next(now, math.MaxInt); d != nil {
		return d.expireNext(now)
	}
	return 0
}
