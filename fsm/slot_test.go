package fsm

import (
	"math/rand/v2"
	"testing"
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
