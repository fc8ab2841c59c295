package eviction

import "math/bits"

// Size limits of RemoteReads, in one-byte slots.
const (
	minSlots = 1 << 10
	maxSlots = 1 << 24
)

// RemoteReads is a lossy table of the reads made on other nodes. The zero value is ready to use. It
// must be guarded by the same lock as the policies that use it.
//
// Each one-byte slot holds a 6-bit tag from the entry's hash and a 2-bit count. When two entries
// map to the same slot, the later one overwrites the earlier one's count or, in one of 64 such
// collisions, is mistaken for it.
type RemoteReads struct {
	slots []uint8
	used  int
}

// Fit sizes the table for the given number of entries, rounded up to a power of two between 2^10
// and 2^24 slots. The table shrinks only if it is at least four times too large. Resizing discards
// all recorded reads.
func (r *RemoteReads) Fit(entries int) {
	want := min(max(minSlots, 1<<bits.Len(uint(max(entries-1, 0)))), maxSlots)
	if want > len(r.slots) || want*4 <= len(r.slots) {
		r.slots = make([]uint8, want)
		r.used = 0
	}
}

// Add records reads of the entry with the given hash. The count saturates at 3.
func (r *RemoteReads) Add(hash uint64, reads uint8) {
	if reads == 0 {
		return
	}
	if len(r.slots) == 0 {
		r.Fit(minSlots)
	}
	slot, tag := r.slot(hash)
	old := *slot
	if old == 0 {
		r.used++
	} else if old>>2 == tag {
		reads += old & 3
	}
	*slot = tag<<2 | min(reads, maxReads)
}

// Take returns and clears the read count, from 0 to 3, of the entry with the given hash.
func (r *RemoteReads) Take(hash uint64) uint8 {
	if r.Len() == 0 {
		return 0
	}
	slot, tag := r.slot(hash)
	old := *slot
	if old == 0 || old>>2 != tag {
		return 0
	}
	*slot = 0
	r.used--
	return old & 3
}

// Len returns the number of slots in use, or 0 if r is nil.
func (r *RemoteReads) Len() int {
	if r == nil {
		return 0
	}
	return r.used
}

func (r *RemoteReads) slot(hash uint64) (slot *uint8, tag uint8) {
	return &r.slots[hash&uint64(len(r.slots)-1)], uint8(fingerprint(hash) & 63)
}
