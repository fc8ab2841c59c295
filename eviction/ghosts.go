package eviction

import "math/bits"

const (
	// bucketSize is the number of ghosts in a bucket: half a cache line.
	bucketSize = 8
	// ghostBytes is the size of a ghost.
	ghostBytes = 4
	// maxAge is the largest age of a ghost, in timestamp units. It is only a quarter of the 16-bit range,
	// so that a ghost is overwritten long before the timestamp wraps around and makes it look recent.
	maxAge = 1 << 14
)

// ghosts is a table of recently evicted entries. A ghost consists of a 16-bit fingerprint and a 16-bit
// timestamp, as proposed in section 4.2 of the [S3FIFO] paper. A new ghost replaces the oldest in its
// bucket, so ghosts need no explicit removal. The false positive rate is about 1 in 10,000.
//
// Timestamps come from a counter that the caller maintains, and that may wrap around.
type ghosts struct {
	slots []uint32 // fingerprint<<16 | timestamp; 0 if empty
	shift int      // a timestamp is the counter shifted right by this many bits
}

// slotsFor returns the size of the smallest table that holds n ghosts.
func slotsFor(n int) int { return bucketSize << bits.Len(uint(max(n-1, 0)/bucketSize)) }

// fit resizes the table to hold at least minimum ghosts, and at most about twice as many. now is the
// current counter value.
func (g *ghosts) fit(minimum int, now uint32) {
	want := slotsFor(minimum)
	if len(g.slots) == 0 || len(g.slots) >= 4*want {
		g.slots = make([]uint32, want)
		g.shift = 0
		for want>>g.shift > maxAge {
			g.shift++
		}
	}
	for len(g.slots) < want {
		g.double(now)
	}
}

// double splits each bucket in two. Ghosts do not store the hash bit that selects between the two, so both
// receive a copy.
func (g *ghosts) double(now uint32) {
	if 2*len(g.slots)>>g.shift > maxAge {
		for i, slot := range g.slots {
			if slot != 0 {
				age := uint16(now>>g.shift) - uint16(slot)
				g.slots[i] = slot&^0xffff | uint32(uint16(now>>(g.shift+1))-age/2)
			}
		}
		g.shift++
	}
	g.slots = append(g.slots, g.slots...)
}

// fingerprint returns bits 40 to 55 of a hash. The lower bits are unsuitable because they select the
// bucket. So are the higher ones: they select the key's partition, and are therefore the same for all
// entries of a policy.
func fingerprint(hash uint64) uint32 { return uint32(uint16(hash >> 40)) }

func (g *ghosts) bucket(hash uint64) []uint32 {
	i := int(hash&uint64(len(g.slots)/bucketSize-1)) * bucketSize
	return g.slots[i : i+bucketSize]
}

// add records an evicted entry by its hash. count is the counter value from which the ghost's age is
// measured, and must not be after now, the current value.
func (g *ghosts) add(hash uint64, count, now uint32) {
	current := uint16(now >> g.shift)
	b := g.bucket(hash)
	oldest := 0
	for i, slot := range b {
		if slot == 0 {
			oldest = i
			break
		}
		if current-uint16(slot) > current-uint16(b[oldest]) {
			oldest = i
		}
	}
	b[oldest] = fingerprint(hash)<<16 | uint32(uint16(count>>g.shift))
}

// take removes the ghost with this hash and returns its age. It returns false if there is none.
func (g *ghosts) take(hash uint64, now uint32) (age uint32, ok bool) {
	if len(g.slots) == 0 {
		return 0, false
	}
	b := g.bucket(hash)
	for i, slot := range b {
		if slot != 0 && slot>>16 == fingerprint(hash) {
			b[i] = 0
			age = uint32(uint16(now>>g.shift)-uint16(slot)) << g.shift
			return age, age <= uint32(len(g.slots))
		}
	}
	return 0, false
}
