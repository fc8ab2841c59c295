package eviction

import "sync/atomic"

// maxReads is the value at which a hook's read count saturates: two bits, as in the [S3FIFO] paper. A
// higher limit would retain entries longer after they stop being read.
const maxReads = 3

// queueID identifies the queue that holds an entry.
type queueID uint8

const (
	noQueue     queueID = iota
	smallQueue          // S3FIFO's queue for new entries
	mainQueue           // S3FIFO's queue for entries that were read, and LRU's only queue
	victimQueue         // entries yielded by Victims but not yet evicted
)

// A Hook is the 24 bytes of policy state embedded in each entry. An entry belongs to at most one
// policy at a time, and the zero Hook belongs to none.
//
// The exported methods are safe for concurrent use. The rest of the state is guarded by the lock
// that guards the policy.
type Hook[E any] struct {
	prev, next E // queue links; prev is the newer entry

	mark atomic.Uint32
	// position packs three fields. The upper 28 bits hold the policy's count of additions when the entry
	// was added or last reinserted. The lower four hold two queueIDs: origin and queue.
	position uint32
}

const (
	queueBits = 2
	queueMask = 1<<queueBits - 1
	countBits = 32 - 2*queueBits
	countMask = 1<<countBits - 1
)

func (h *Hook[E]) queue() queueID { return queueID(h.position & queueMask) }

func (h *Hook[E]) setQueue(q queueID) { h.position = h.position&^queueMask | uint32(q) }

// origin returns the queue that a victim came from. For an entry that is not a victim, the same bits hold
// the mark of markReadElsewhere.
func (h *Hook[E]) origin() queueID { return queueID(h.position >> queueBits & queueMask) }

func (h *Hook[E]) setOrigin(q queueID) {
	h.position = h.position&^(queueMask<<queueBits) | uint32(q)<<queueBits
}

func (h *Hook[E]) additions() uint32 { return h.position >> (2 * queueBits) }

func (h *Hook[E]) setAdditions(n uint32) {
	h.position = n<<(2*queueBits) | h.position&(1<<(2*queueBits)-1)
}

// markReadElsewhere sets or clears the mark that an entry of the main queue was read on another node. A
// follower infers such a read when the leader skips an entry during eviction although the follower never
// saw it read. The mark counts as one read, so that a follower without readers knows the popular entries
// when it becomes the leader.
func (h *Hook[E]) markReadElsewhere(read bool) {
	h.setOrigin(noQueue)
	if read {
		h.setOrigin(mainQueue)
	}
}

func (h *Hook[E]) readElsewhere() bool { return h.queue() == mainQueue && h.origin() == mainQueue }

// Hook.mark holds the read count and the bit that [Hook.Flag] sets.
const (
	readsMask = 1<<2 - 1
	flagBit   = 1 << 2
)

// MarkRead records a read or overwrite of the entry. It takes no lock and may be called at any
// time.
//
// The count is approximate: concurrent reads may count as one, and a read may be lost while the
// policy examines the entry. The count saturates at 3, after which MarkRead no longer writes, so
// CPUs that read a hot entry do not contend for its cache line. Ring buffers or pools of reads would
// make parallel reads slower.
func (h *Hook[E]) MarkRead() {
	if m := h.mark.Load(); m&readsMask < maxReads {
		h.mark.CompareAndSwap(m, m+1)
	}
}

// Reads returns the entry's read count, from 0 to 3. The policy consumes the count when it
// considers the entry for eviction.
func (h *Hook[E]) Reads() int { return int(h.mark.Load() & readsMask) }

func (h *Hook[E]) setReads(n uint32) {
	for {
		m := h.mark.Load()
		if m&readsMask == n || h.mark.CompareAndSwap(m, m&^readsMask|n) {
			return
		}
	}
}

// Flag atomically sets a bit reserved for the caller and reports whether it was previously clear. A
// caller that collects entries can use it to avoid duplicates.
func (h *Hook[E]) Flag() bool {
	for m := h.mark.Load(); m&flagBit == 0; m = h.mark.Load() {
		if h.mark.CompareAndSwap(m, m|flagBit) {
			return true
		}
	}
	return false
}

// Unflag atomically clears the bit set by [Hook.Flag].
func (h *Hook[E]) Unflag() {
	for m := h.mark.Load(); m&flagBit != 0; m = h.mark.Load() {
		if h.mark.CompareAndSwap(m, m&^flagBit) {
			return
		}
	}
}
