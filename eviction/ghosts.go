package eviction

import "math/bits"

const (
	// bucketSize is the number of ghosts in a bucket: half a cache line.
	bucketSize = 8
	// ghostBytes is the size of a ghost.
	ghostBytes = 4
	// maxAge is the largest age of a ghost, in units of its date. It is a quarter of the range
	// of 16 bits, because buckets must be overwritten long before a date repeats.
	maxAge = 1 << 14
)

// ghosts remembers entries that were evicted lately. A ghost has 16 bits of the entry's hash
// and a date of 16 bits, as the paper of [S3FIFO] proposes in section 4.2. A new ghost replaces
// the oldest one in its bucket, so no ghost needs to be removed. About once in ten thousand
// times, ghosts takes an entry for another one.
//
// A date is a count that the caller keeps. The count may wrap around.
type ghosts struct {
	slots []uint32 // hash<<16 | date; 0 is an empty slot
	shift int      // a date is the count without this number of lower bits
}

// slotsFor returns the size of the smallest table that holds n ghosts.
func slotsFor(n int) int { return bucketSize << bits.Len(uint(max(n-1, 0)/bucketSize)) }

// fit makes room for at least minimum ghosts, and for at most twice as many. now is the
// current count.
func (g *ghosts) fit(minimum int, now uint32) {
	want := slotsFor(minimum)
	if len(g.slots) == 0 || len(g.slots) >= 4*want {
		g.slots, g.shift = make([]uint32, want), 0
		for want>>g.shift > maxAge {
			g.shift++
		}
	}
	for len(g.slots) < want {
		g.double(now)
	}
}

// double doubles the number of buckets. Each bucket becomes two, and a ghost does not have the
// bit of the hash that selects one of them. So both buckets get a copy.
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

// fingerprint returns bits 40 to 55 of a hash. The low bits select a bucket or a slot, and the high
// bits select the key's partition, so they are the same for all entries of a policy.
func fingerprint(hash uint64) uint32 { return uint32(uint16(hash >> 40)) }

func (g *ghosts) bucket(hash uint64) []uint32 {
	i := int(hash&uint64(len(g.slots)/bucketSize-1)) * bucketSize
	return g.slots[i : i+bucketSize]
}

// add remembers an evicted entry by its hash. count is the ghost's date, and not after now.
func (g *ghosts) add(hash uint64, count, now uint32) {
	today := uint16(now >> g.shift)
	b, oldest := g.bucket(hash), 0
	for i, slot := range b {
		if slot == 0 {
			oldest = i
			break
		}
		if today-uint16(slot) > today-uint16(b[oldest]) {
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
