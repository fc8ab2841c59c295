package store

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// expiringEntry returns an entry that belongs to no map.
func expiringEntry(expiry int64) *Entry {
	e := new(Entry)
	e.value.Store(NewValue(Header{Version: 1, Expiry: expiry}, nil, nil))
	return e
}

// Entries are removed from a slot in random order, at every chunk count. The remaining entries keep a
// correct index.
func TestSlotAddAndRemoveInAnyOrder(t *testing.T) {
	random := rand.New(rand.NewPCG(7, 8))
	d := expiryIndex{queue: new(ExpiryQueue)}
	present := make(map[*Entry]bool)
	var entries []*Entry
	check := func() {
		t.Helper()
		if err := d.invariants(len(entries), func(e *Entry) bool { return present[e] }); err != nil {
			t.Fatalf("with %d entries: %v", len(entries), err)
		}
	}
	for _, until := range []int{5 * chunkSize, chunkSize - 1, 2*chunkSize + 1, 0, 1, 0} {
		for len(entries) != until {
			if grow := len(entries) < until; grow == (random.IntN(4) > 0) || len(entries) == 0 {
				e := expiringEntry(hour)
				d.schedule(e, hour, 0)
				entries, present[e] = append(entries, e), true
			} else {
				i, last := random.IntN(len(entries)), len(entries)-1
				d.remove(entries[i])
				delete(present, entries[i])
				entries[i] = entries[last]
				entries = entries[:last]
			}
			check()
		}
	}
}

// Slot IDs are reused, so short-lived slots do not grow the table.
func TestSlotIDsAreReused(t *testing.T) {
	d := expiryIndex{queue: new(ExpiryQueue)}
	var window [10]*Entry
	for i := range int64(1000) {
		if old := window[i%10]; old != nil {
			d.remove(old)
		}
		window[i%10] = expiringEntry(1 + i*tick)
		d.schedule(window[i%10], 1+i*tick, 0)
		if err := d.invariants(int(min(i+1, 10)), func(*Entry) bool { return true }); err != nil {
			t.Fatal(err)
		}
	}
	if ids := len(d.slotsByID) - 1; ids != len(window) {
		t.Errorf("index allocated %d slot IDs, want %d", ids, len(window))
	}
}

// A full chunk is never copied, however many entries are added and removed after it.
func TestFullChunkIsNotCopied(t *testing.T) {
	d := expiryIndex{queue: new(ExpiryQueue)}
	entries := make([]Entry, 10*chunkSize)
	for i := range entries {
		d.schedule(&entries[i], hour, 0)
		if room := cap(d.slots[0].tail); room > chunkSize {
			t.Fatalf("the last chunk has capacity %d, want at most %d", room, chunkSize)
		}
	}
	first := d.slots[0].at(0)
	for i := range entries[chunkSize:] {
		d.remove(&entries[chunkSize+i])
	}
	if d.slots[0].at(0) != first || d.slots[0].size() != chunkSize {
		t.Error("the first chunk was copied")
	}
}

func TestEarliestEntriesExpireFirst(t *testing.T) {
	const entries = 3 * maxSlotEntries
	m, random := newTestMap(t), rand.New(rand.NewPCG(7, 0))
	m.fill(entries, func(int) int64 { return 1 + random.Int64N(entries/2) })
	var want []expiryKey
	m.Each(func(e *Entry) { want = append(want, e.expiryKey()) })
	slices.SortFunc(want, expiryKey.compare)
	for i, key := range want {
		if n := m.queue.ExpireNext(second); n != 1 || m.expired[i] != key.version {
			t.Fatalf("call %d removed the versions %v, want %d", i, m.expired[i:], key.version)
		}
	}
}

// A node that has applied every write and one that restored a snapshot must remove the same entries.
func TestOrderOfExpiryDoesNotDependOnSlotLayout(t *testing.T) {
	const entries = 400
	random := rand.New(rand.NewPCG(5, 6))
	veteran := newTestMap(t)
	for round := range int64(20) { // mostly with later expiries, so that the entries stay in old slots
		veteran.fill(entries, func(int) int64 { return 1 + round*second + random.Int64N(10*second) })
	}
	restored := newTestMap(t)
	veteran.Each(func(e *Entry) { restored.Insert(e.Key(), e.value.Load(), 0) })
	if len(veteran.expiries.slots) == len(restored.expiries.slots) {
		t.Fatal("both indexes have the same number of slots: this test needs different layouts")
	}
	veteran.expire(hour)
	restored.expire(hour)
	if len(veteran.expired) != entries || !slices.Equal(veteran.expired, restored.expired) {
		t.Errorf("the versions expired in the orders\n%v and\n%v", veteran.expired, restored.expired)
	}
}

// An entry whose expiry was extended is rescheduled when its old slot becomes due, and Due does not report it.
func TestDueReschedulesExtendedEntries(t *testing.T) {
	m := newTestMap(t)
	m.fill(100, func(i int) int64 { return 1 + int64(i)*tick })
	m.fill(100, func(int) int64 { return hour })
	if m.queue.Due(100 * second) {
		t.Error("Due found an expired entry, want none")
	}
	if slots := len(m.expiries.slots); slots != 1 {
		t.Errorf("got %d slots for a single expiry time, want 1", slots)
	}
	m.expire(2 * hour)
	if len(m.expired) != 100 {
		t.Errorf("%d entries have expired, want 100", len(m.expired))
	}
}

func TestEntryWithRemovedExpiryLeavesWhenItsSlotIsDue(t *testing.T) {
	m := newTestMap(t)
	m.fill(100, func(i int) int64 { return 1 + int64(i)*tick })
	m.fill(100, never)
	if m.queue.Len() != 0 || m.expiries.entryCount != 100 {
		t.Errorf("%d entries expire, and %d are in slots; want 0 and 100", m.queue.Len(), m.expiries.entryCount)
	}
	if m.queue.Due(100*second) || len(m.expiries.slots) != 0 {
		t.Errorf("an entry is due, or some of %d slots are left", len(m.expiries.slots))
	}
}

// Sort and Due reschedule a bounded number of entries, so that they do not block writes for long. The next call
// continues the work.
func TestIndexReschedulesBoundedNumber(t *testing.T) {
	testtier.Standard(t)
	const entries = 5 * maxSortedPerCall
	m := newTestMap(t)
	m.fill(entries, func(i int) int64 { return second + int64(i) })
	m.fill(entries, func(i int) int64 { return int64(i%2) * hour })
	m.set("last", "v", 2*second)
	pending := func() (n int) {
		for _, s := range m.expiries.slots {
			if s.first.expiry < 2*second {
				n += s.size()
			}
		}
		return n
	}
	for n := 1; pending() > 0; n++ {
		before := pending()
		if n%2 == 0 {
			m.queue.Sort(10 * second)
		} else if m.queue.Due(10*second) && pending() > 0 {
			t.Fatal("Due found the last entry before it had moved the others")
		}
		if moved := before - pending(); moved == 0 || moved > maxSortedPerCall+maxSlotEntries {
			t.Fatalf("step %d moved %d entries, want 1 to %d", n, moved, maxSortedPerCall+maxSlotEntries)
		}
	}
	if !m.queue.Due(10 * second) {
		t.Fatal("Due did not find the last entry")
	}
}

// TTLs of a year that are overwritten, deleted or cleared leave no slots behind.
func TestExpirySlotsAreFreed(t *testing.T) {
	m := newTestMap(t)
	for i := range int64(2000) {
		year := 8760*hour - i*second // earlier each time, so that the entry must change slots immediately
		switch i % 4 {
		case 0:
			m.set("a", "v", year)
		case 1:
			m.set("a", "v", year)
			m.set("b", "v", year)
		case 2:
			m.setExpiry("a", year)
			m.delete("b")
		case 3:
			m.set("b", "v", 0)
		}
		if n := len(m.expiries.slots); n > 2 {
			t.Fatalf("got %d slots for two keys, want at most 2", n)
		}
	}
	m.set("b", "v", hour)
	m.set("a", "v", 0)
	m.check()
	m.delete("b")
	if m.queue.Len() > 0 || len(m.expiries.slots) > 1 {
		t.Error("the index contains more than one leftover slot")
	}
	m.delete("a")
	if len(m.expiries.slots) != 0 {
		t.Error("the expiry index is not empty")
	}
	m.set("k", "v", hour)
	m.clear()
	if m.queue.Len() > 0 {
		t.Error("a closed map has expiring entries")
	}
}

// Expiry times that are spread over a week share slots. Entries in a shared slot do not expire early.
func TestDistantExpiriesShareSlots(t *testing.T) {
	testtier.Long(t)
	const entries, week = 20_000, 7 * 24 * hour
	const interval = week / entries
	m := newTestMap(t)
	m.fill(entries, func(i int) int64 { return int64(i+1) * interval })
	if n := len(m.expiries.slots); n > entries/entriesPerExactSlot+24<<octaveBits {
		t.Errorf("too many slots: %d for %d entries", n, entries)
	}
	for now := int64(0); now <= week; now += hour {
		m.expire(now)
		if want := entries - now/interval; m.Len() != want {
			t.Fatalf("%d entries are left after %d hours, want %d", m.Len(), now/hour, want)
		}
		m.check()
	}
}

// invariants checks that the queue holds every map with expiring entries, and no other.
func (q *ExpiryQueue) invariants(maps []*testMap) error {
	expiring, queued := 0, 0
	for i, m := range maps {
		x := &m.expiries
		expiring += x.expiring
		if len(x.slots) > 0 && (x.heapPos == 0 || x.slots[0].first.before(x.next)) {
			return fmt.Errorf("map %d: an entry expires at %v, the expiry queue has %v (%d)", i, x.slots[0].first,
				x.next, x.heapPos)
		}
		if x.heapPos > 0 {
			queued++
		}
	}
	if q.expiring != expiring || len(q.maps) != queued {
		return fmt.Errorf("%d expiring entries in %d maps, want %d in %d", q.expiring, len(q.maps), expiring, queued)
	}
	return nil
}

func (x *expiryIndex) invariants(linked int, indexed func(*Entry) bool) error {
	if err := x.tableInvariants(); err != nil {
		return err
	}
	seen, open := make(map[*Entry]bool), 0
	for i, s := range x.slots {
		if !s.sorted {
			open++
		}
		if int(s.heapPos) != i+1 || s.size() == 0 || !s.sorted && x.unsorted[s.start] != s {
			return fmt.Errorf("slot %d at %d: heap position %d, %d entries, sorted: %v",
				s.start, i, s.heapPos, s.size(), s.sorted)
		}
		if i > 0 && s.first.before(x.slots[(i-1)/2].first) {
			return fmt.Errorf("slot %d is above the earlier slot %d in the heap", x.slots[(i-1)/2].start, s.start)
		}
		if err := s.invariants(); err != nil {
			return err
		}
		for at := range s.size() {
			e := *s.at(at)
			if e == nil {
				continue
			}
			if seen[e] || !indexed(e) {
				return fmt.Errorf("slot %d: %q occurs twice: %v, is in the map: %v", s.start, e.Key(), seen[e],
					indexed(e))
			}
			seen[e] = true
		}
	}
	if len(seen) != linked || x.entryCount != linked || len(x.unsorted) != open {
		return fmt.Errorf(
			"%d entries are in slots, the counter says %d, the entries say %d; %d slots are open, want %d",
			len(seen), x.entryCount, linked, len(x.unsorted), open)
	}
	return nil
}

// tableInvariants checks that every id belongs to a slot or is free.
func (x *expiryIndex) tableInvariants() error {
	if len(x.slotsByID) > 0 && len(x.slotsByID) != 1+len(x.slots)+len(x.freeIDs) {
		return fmt.Errorf("%d used and %d free ids, want %d in total", len(x.slots), len(x.freeIDs), len(x.slotsByID)-1)
	}
	for _, s := range x.slots {
		if s.id == 0 || x.slotsByID[s.id] != s {
			return fmt.Errorf("slot %d is not in the table under its id %d", s.start, s.id)
		}
	}
	free := make(map[uint32]bool)
	for _, id := range x.freeIDs {
		if id == 0 || free[id] || x.slotsByID[id] != nil {
			return fmt.Errorf("free id %d: occurs twice: %v, in use: %v", id, free[id], x.slotsByID[id] != nil)
		}
		free[id] = true
	}
	return nil
}

// invariants checks that every entry stores its index, that none expires before s.first, that the slot
// holds no removed entries, and that a small slot has little spare capacity.
func (s *slot) invariants() error {
	later := expiryKey{math.MaxInt64, math.MaxUint64}
	for i := range s.size() {
		e := *s.at(i)
		if e == nil && s.sorted {
			continue
		}
		if e.slotID != s.id || int(e.slotIndex) != i {
			return fmt.Errorf("slot %d: %q is at index %d of id %d but stores index %d of id %d", s.start, e.Key(), i,
				s.id, e.slotIndex, e.slotID)
		}
		if at := e.expiryKey(); e.expiring && at.before(s.first) || s.sorted && later.before(at) {
			return fmt.Errorf("slot %d from %v, sorted: %v: %q with %v is at index %d, after %v", s.start, s.first,
				s.sorted, e.Key(), at, i, later)
		} else if s.sorted {
			later = at
		}
	}
	if s.sorted && s.last().expiryKey() != s.first {
		return fmt.Errorf("the last entry of a sorted slot has %v, the first is %v", s.last().expiryKey(), s.first)
	}
	room := s.tail[:cap(s.tail)]
	for i := len(s.tail); i < len(room); i++ {
		if room[i] != nil {
			return fmt.Errorf("slot %d still holds the removed entry %q", s.start, room[i].Key())
		}
	}
	if len(room) > chunkSize || len(s.fullChunks) == 0 && len(room) >= len(s.tail)+2*chunkStep {
		return fmt.Errorf("slot %d: the last chunk has capacity %d, the slot has %d entries", s.start,
			len(room), s.size())
	}
	return nil
}
