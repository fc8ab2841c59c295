package store

import (
	"runtime"
	"strconv"
	"strings"
	"testing"
	"unsafe"
)

// An entry with a short key takes exactly 80 bytes, a size class of Go's allocator. One more field
// would cost 16 bytes per entry.
func TestEntrySize(t *testing.T) {
	if size := unsafe.Sizeof(Entry{}); size > 64 {
		t.Errorf("size of Entry = %d bytes, want at most 64", size)
	}
}

// An entry returns its key, also after a garbage collection. The accounted size matches the
// allocated size, for keys of all lengths.
func TestEntryKeyAndCost(t *testing.T) {
	var entries []*Entry
	for n := range 300 {
		entries = append(entries, newEntry(strings.Repeat(string(rune('a'+n%26)), n)))
	}
	runtime.GC()
	for n, e := range entries {
		if want := strings.Repeat(string(rune('a'+n%26)), n); e.Key() != want {
			t.Fatalf("the key is %q, want %q", e.Key(), want)
		}
		room := unsafe.Sizeof(entryExternal{}) + uintptr(AllocSize(n))
		if n <= maxInlineKey {
			_, behind := allocateEntry(n)
			room = entrySize + uintptr(len(behind))
		}
		want := AllocSize(int(room))
		if n > maxInlineKey {
			want = 80 + AllocSize(n)
		}
		// Entries are smaller on 32-bit machines, but all replicas must account for the same size.
		if got := entryBytes(n); got < want || got > want && strconv.IntSize == 64 {
			t.Fatalf("a key of %d bytes: the entry is accounted as %d bytes but takes %d", n, got, room)
		}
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
