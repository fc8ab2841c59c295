package fsm

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
)

// admit adds e to the read table, with decoded as the decoded form of v.
func admit(table *Table, e *Entry, v *Value, decoded any, bytes int64) {
	table.Admit(Found{e, v, &DecodedValue{Value: decoded}}, bytes)
}

// decodedOf returns the decoded form of v in the read table, or nil.
func decodedOf(table *Table, e *Entry, v *Value) any {
	if d := table.WithDecoded(e, v).Decoded; d != nil {
		return d.Value
	}
	return nil
}

// checkCounts compares the counters and the flags of the entries with the contents of the read tables.
func (b *ReadBudget) checkCounts(tables map[string]*Table) error {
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
	for name, t := range tables {
		s := t.state.Load()
		if s == nil {
			continue
		}
		if s.entries.readTable.used != usedBy[&s.entries.readTable] {
			return fmt.Errorf("the table of %q holds %d bytes, and says %d", name, usedBy[&s.entries.readTable],
				s.entries.readTable.used)
		}
		s.entries.Each(func(e *Entry) {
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

// Readers decode while a writer overwrites, deletes and clears entries. The cache has space for
// only some of the decoded values.
func TestReadTablesStayWithinTheirLimit(t *testing.T) {
	const keys, limit = 400, 20_000
	r := newReplica(t)
	r.SetLocalShare(limit)
	table := r.Table(sessions.Name)
	stop := make(chan struct{})
	var reading sync.WaitGroup
	for i := range 3 {
		reading.Go(func() {
			random := rand.New(rand.NewPCG(uint64(i), 1))
			for {
				select {
				case <-stop:
					return
				default:
				}
				e, v := table.Lookup(sessions.Type, fmt.Sprint(random.IntN(keys)))
				if v != nil && decodedOf(table, e, v) == nil {
					admit(table, e, v, v.Version(), int64(v.size())*3/2)
				}
			}
		})
	}
	reading.Go(func() {
		for used := int64(0); used <= limit; used = r.Local.Used() {
			select {
			case <-stop:
				return
			default:
			}
		}
		t.Error("the decoded values exceed the limit")
	})
	random := rand.New(rand.NewPCG(0, 0))
	for range 1000 {
		key := fmt.Sprint(random.IntN(keys))
		switch random.IntN(200) {
		case 0:
			r.do(0, clearMap())
		case 1, 2, 3, 4, 5:
			r.do(0, del(key))
		case 6, 7, 8:
			r.do(0, setTTL(key, hour))
		default:
			r.do(0, set(key, string(make([]byte, random.IntN(200))), noTTL))
		}
	}
	close(stop)
	reading.Wait()
}

// A value that is read stays in the cache while others are added and evicted.
func TestReadTableKeepsValuesInUse(t *testing.T) {
	r := newReplica(t)
	r.SetLocalShare(10 * (slotCost + 1))
	table := r.Table(sessions.Name)
	r.do(0, set("hot", "v", noTTL))
	hot, v := table.Lookup(sessions.Type, "hot")
	admit(table, hot, v, "decoded", 1)
	for i := range 1000 {
		key := fmt.Sprint(i)
		r.do(0, set(key, "v", noTTL))
		if e, v := table.Lookup(sessions.Type, key); e != nil {
			admit(table, e, v, i, 1)
		}
		if decodedOf(table, hot, v) != "decoded" {
			t.Fatalf("the value was evicted after %d others", i)
		}
	}
	if used := r.Local.Used(); used == 0 || used > 10*(slotCost+1) {
		t.Errorf("Local.Used() = %d, want 1 to 10 values' worth", used)
	}
}

// A reader looks up an entry and decodes its value. Before the reader caches the
// decoded value, a write overwrites the value, deletes the entry, or clears the map and writes the
// key again.
func TestStaleDecodedValueIsNotCached(t *testing.T) {
	for name, change := range map[string][]op{
		"overwritten":         {set("k", "w", noTTL)},
		"deleted":             {del("k")},
		"cleared":             {clearMap()},
		"cleared and written": {clearMap(), set("k", "v", noTTL)},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(t)
			table := r.Table(sessions.Name)
			r.do(0, set("k", "v", noTTL), set("l", "v", noTTL))
			e, v := table.Lookup(sessions.Type, "k")
			r.do(0, change...)
			admit(table, e, v, "decoded", 1)
			if decodedOf(table, e, v) != nil || r.Local.Used() != 0 {
				t.Errorf("the stale value %v is cached, %d bytes", decodedOf(table, e, v), r.Local.Used())
			}
		})
	}
}

// The values of a map that is no longer read yield to those of other maps, whatever the sizes of their tables.
func TestReadTablesShareTheirMemory(t *testing.T) {
	const maps, each = 5, 200
	r := newReplica(t)
	r.SetLocalShare(each * (slotCost + 1))
	for i := range maps * each {
		target := mapNamed(fmt.Sprint("map", i/each))
		r.do(0, put(target, fmt.Sprint(i), 1))
		e, v := r.Table(target.Name).Lookup(0, fmt.Sprint(i))
		admit(r.Table(target.Name), e, v, i, 1)
	}
	used := func(name string) int64 { return r.Table(name).state.Load().entries.readTable.used / (slotCost + 1) }
	if first, last := used("map0"), used("map4"); first > each/20 || last < each/2 {
		t.Errorf("the first map has %d values left and the last one %d, of %d", first, last, each)
	}
}

func TestReadTableOfZeroBytesIsEmpty(t *testing.T) {
	r := newReplica(t)
	r.SetLocalShare(0)
	table := r.Table(sessions.Name)
	r.do(0, set("k", "v", noTTL))
	e, v := table.Lookup(sessions.Type, "k")
	admit(table, e, v, "decoded", 1)
	if decodedOf(table, e, v) != nil || r.Local.Used() != 0 {
		t.Error("a value was cached")
	}
}

// newReader returns a function that reads a key as Get does, and reports whether it had to decode.
func newReader(r *replica) func(key string) bool {
	table := r.Table(sessions.Name)
	return func(key string) bool {
		found := table.Find(sessions.Type, key)
		e, v := found.Entry, found.Value
		if found.Decoded != nil {
			return false
		}
		if table.Admits(e, true) {
			admit(table, e, v, key, 100)
		}
		return true
	}
}

func TestFullReadTableAdmitsOnlyPopularValues(t *testing.T) {
	const capacity = 10
	r := newReplica(t)
	r.SetLocalShare(capacity*(slotCost+100) + 100)
	decodes := newReader(r)
	for i := range 10 * capacity {
		r.do(0, set(fmt.Sprint(i), "v", noTTL))
		decodes(fmt.Sprint(i))
	}
	for i := range capacity {
		if decodes(fmt.Sprint(i)) {
			t.Errorf("value %d was not admitted while there was memory, or a scan has evicted it", i)
		}
	}

	r.do(0, set("hot", "v", noTTL))
	n := 0
	for n <= readsPerAdmission && decodes("hot") {
		n++
	}
	if n != readsPerAdmission {
		t.Errorf("a hot value was decoded %d times, want %d", n, readsPerAdmission)
	}

	r.do(0, set("hot", "w", noTTL))
	decodes("50") // takes the memory of the overwritten value
	if !decodes("hot") || decodes("hot") {
		t.Error("the new value of a hot key was not admitted at its first read")
	}
}

func TestReaderOfFullReadTableDoesNotWait(t *testing.T) {
	r := newReplica(t)
	r.SetLocalShare(slotCost + 100)
	r.do(0, set("first", "v", noTTL), set("second", "v", noTTL))
	decodes := newReader(r)
	decodes("first")
	r.readBudget.mu.Lock()
	defer r.readBudget.mu.Unlock()
	for range 2 * readsPerAdmission {
		decodes("second")
	}
}

func TestReadCounterLeavesTheFlagsAlone(t *testing.T) {
	e := newEntry("k")
	for i := range uint32(600) {
		e.MarkForRenewal()
		if e.countRead() != (i+1)%256 || !e.TakeRenewalMark() || e.has(renewalBit|slotBit|decodedBit) {
			t.Fatalf("step %d: wrong counter or flags in %#x", i, e.localBits.Load())
		}
	}
}

func TestLargeValueDisplacesManySmallEntries(t *testing.T) {
	const keys = 10 * evictionStep / slotCost
	m := filledMachine(t, keys, 0, 0)
	m.SetLocalShare(keys * slotCost)
	table := m.Table(sessions.Name)
	table.Walk(func(e *Entry, v *Value) bool {
		table.Admit(Found{Entry: e, Value: v}, 0)
		return true
	})
	e, v := table.Lookup(sessions.Type, benchKey(0))
	admit(table, e, v, "large", 5*evictionStep)
	if decodedOf(table, e, v) != "large" {
		t.Error("the large value was not admitted")
	}
	must(t, m.readBudget.checkCounts(m.tables))
}
