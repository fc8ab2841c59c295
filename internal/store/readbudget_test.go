package store

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
)

// decodedCost is the size of the decoded values that read admits.
const decodedCost = 100

// admit adds e to the read table, with a decoded form of its current value.
func (m *Map) admit(e *Entry, decoded any, bytes int64) {
	m.Admit(Found{e, e.Value(), &DecodedValue{Value: decoded}}, bytes)
}

// read reads a key as Get does, with the version of its value as the decoded form.
func (m *Map) read(key string) Found {
	f := m.Find(key)
	if f.Value != nil && f.Decoded == nil && m.Admits(f.Entry) {
		m.Admit(Found{f.Entry, f.Value, &DecodedValue{Value: f.Value.Version()}}, decodedCost)
	}
	return f
}

// decodes reads a key, and reports whether it had to decode the value.
func (m *Map) decodes(key string) bool { return m.read(key).Decoded == nil }

// invariants compares the counters and the flags of the entries with the contents of the read tables.
func (b *ReadBudget) invariants(maps []*testMap) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	flags, usedBy, used := map[*Entry]uint32{}, map[*readTable]int64{}, int64(0)
	for position, s := range b.segments {
		count := 0
		for i := range s.slots {
			e, d, hash := s.slots[i].entry.Load(), s.slots[i].decoded.Load(), s.slots[i].hash.Load()
			if e == nil {
				continue
			}
			if s.table.segmentOf(hash) != s || s.find(hash, e) != i {
				return fmt.Errorf("%q is in the wrong slot", e.Key())
			}
			if e.Value() == nil || d != nil && (d.source.Load() != e.Value() || d.expiry.Load() != e.Value().expiry) {
				return fmt.Errorf("%q was removed, or has the decoded form of another value", e.Key())
			}
			flags[e] = slotBit
			if d != nil {
				flags[e] |= decodedBit
			}
			count++
			usedBy[s.table] += slotCost + d.bytes()
			used += slotCost + d.bytes()
		}
		if s.position != position || s.count != count || len(s.slots) > slotsFor(count)*targetLoad/minLoad+2 {
			return fmt.Errorf("segment %d has %d entries in %d slots, and says %d and %d", position, count,
				len(s.slots), s.position, s.count)
		}
	}
	var err error
	for i, m := range maps {
		if m.readTable.used != usedBy[&m.readTable] {
			return fmt.Errorf("the table of map %d holds %d bytes, and says %d", i, usedBy[&m.readTable],
				m.readTable.used)
		}
		m.Each(func(e *Entry) {
			if got := e.localBits.Load() & (slotBit | decodedBit); got != flags[e] {
				err = fmt.Errorf("%q has the flags %b, want %b", e.Key(), got, flags[e])
			}
		})
	}
	if b.used.Load() != used || used > b.limit.Load() {
		return fmt.Errorf("the tables hold %d bytes, limit %d, and say %d", used, b.limit.Load(), b.used.Load())
	}
	return err
}

// Readers decode while a writer overwrites, deletes and clears entries. There is space for only some of the decoded
// values.
func TestReadTablesStayWithinTheirLimit(t *testing.T) {
	const keys, limit = 400, 20_000
	m := newTestMap(t)
	budget := &m.budget
	budget.SetLimit(limit)
	var current atomic.Pointer[testMap]
	current.Store(m)
	var stopped atomic.Bool
	var readers sync.WaitGroup
	defer readers.Wait()
	defer stopped.Store(true)
	for seed := range uint64(3) {
		readers.Go(func() {
			for random := rand.New(rand.NewPCG(seed, 1)); !stopped.Load(); {
				m := current.Load()
				if f := m.Find(strconv.Itoa(random.IntN(keys))); f.Value != nil && f.Decoded == nil {
					f.Decoded = new(DecodedValue)
					m.Admit(f, int64(len(f.Value.Bytes()))*3/2)
				}
			}
		})
	}
	readers.Go(func() {
		for !stopped.Load() {
			if budget.Used() > limit {
				t.Error("the decoded values exceed the limit")
				return
			}
		}
	})
	random := rand.New(rand.NewPCG(0, 0))
	for range 20_000 {
		key := strconv.Itoa(random.IntN(keys))
		switch n := random.IntN(1000); {
		case n == 0:
			m = m.clear()
			current.Store(m)
		case n < 30:
			m.delete(key)
		case n < 50:
			m.setExpiry(key, hour)
		default:
			m.set(key, string(make([]byte, random.IntN(200))), 0)
		}
	}
}

// A value that is read stays in the table while others are added and evicted.
func TestReadTableKeepsValuesInUse(t *testing.T) {
	m := newTestMap(t)
	m.budget.SetLimit(10 * (slotCost + 1))
	m.admit(m.set("hot", "v", 0), "decoded", 1)
	for i := range 1000 {
		m.admit(m.set(strconv.Itoa(i), "v", 0), i, 1)
		if m.Find("hot").Decoded == nil {
			t.Fatalf("the value was evicted after %d others", i)
		}
	}
	if used := m.budget.Used(); used == 0 || used > 10*(slotCost+1) {
		t.Errorf("Used() = %d, want 1 to 10 values' worth", used)
	}
}

// The values of a map that is no longer read yield to those of other maps, whatever the sizes of their tables.
func TestReadTablesShareTheirMemory(t *testing.T) {
	const maps, each = 5, 200
	g := newGroup(t)
	g.budget.SetLimit(each * (slotCost + 1))
	for range maps {
		m := g.newMap()
		for i := range each {
			m.admit(m.set(strconv.Itoa(i), "v", 0), i, 1)
		}
	}
	values := func(i int) int64 { return g.maps[i].readTable.used / (slotCost + 1) }
	if first, last := values(0), values(maps-1); first > each/20 || last < each/2 {
		t.Errorf("the first map has %d values left and the last one %d, of %d", first, last, each)
	}
}

func TestFullReadTableAdmitsOnlyPopularValues(t *testing.T) {
	const capacity = 10
	m := newTestMap(t)
	m.budget.SetLimit(capacity*(slotCost+decodedCost) + decodedCost)
	for i := range 10 * capacity {
		m.set(strconv.Itoa(i), "v", 0)
		m.read(strconv.Itoa(i))
	}
	for i := range capacity {
		if m.decodes(strconv.Itoa(i)) {
			t.Errorf("value %d was not admitted while there was memory, or a scan has evicted it", i)
		}
	}

	m.set("hot", "v", 0)
	n := 0
	for n <= readsPerAdmission && m.decodes("hot") {
		n++
	}
	if n != readsPerAdmission {
		t.Errorf("a hot value was decoded %d times, want %d", n, readsPerAdmission)
	}

	m.set("hot", "w", 0)
	m.read("50") // takes the memory of the overwritten value
	if !m.decodes("hot") || m.decodes("hot") {
		t.Error("the new value of a hot key was not admitted at its first read")
	}
}

func TestReaderOfFullReadTableDoesNotWait(t *testing.T) {
	m := newTestMap(t)
	m.budget.SetLimit(slotCost + decodedCost)
	m.fill(2, never)
	m.read("0")
	m.budget.mu.Lock()
	defer m.budget.mu.Unlock()
	for range 2 * readsPerAdmission {
		m.read("1")
	}
}

func TestLargeValueDisplacesManySmallEntries(t *testing.T) {
	const keys = 10 * evictionStep / slotCost
	m := newTestMap(t)
	m.budget.SetLimit(keys * slotCost)
	m.fill(keys, never)
	m.Each(func(e *Entry) { m.Admit(Found{Entry: e, Value: e.Value()}, 0) })
	m.admit(m.Get("0"), "large", 5*evictionStep)
	if m.Find("0").Decoded == nil {
		t.Error("the large value was not admitted")
	}
}

// The strings of a small value point into the bytes that SetExpiry replaces, and would keep them in memory.
func TestSmallDecodedValueIsDroppedBySetExpiry(t *testing.T) {
	m := newTestMap(t)
	m.admit(m.set("k", "v", 0), "decoded", 1)
	m.setExpiry("k", hour)
	if used := m.budget.Used(); used != slotCost {
		t.Errorf("%d bytes are still cached after SetExpiry, want only the slot", used)
	}
}

func TestLargeDecodedValueSurvivesSetExpiryOnly(t *testing.T) {
	m := newTestMap(t)
	e := m.set("k", string(make([]byte, 5000)), 0)
	if m.Find("k").Decoded != nil {
		t.Error("an entry has a decoded value before Admit")
	}
	m.admit(e, "decoded", 1)
	m.setExpiry("k", hour)
	if f := m.Find("k"); f.Decoded == nil || f.Expiry() != hour {
		t.Errorf("after SetExpiry, the decoded value is %v until %d, want it kept for an hour", f.Decoded, f.Expiry())
	}
	m.set("k", "v", 0)
	if m.budget.Used() != slotCost {
		t.Error("the decoded value is still cached after a write")
	}
	m.admit(e, "decoded", 1)
	m.delete("k")
	if m.budget.Used() != 0 || e.Value() != nil {
		t.Error("the decoded value is still cached after a delete")
	}
}
