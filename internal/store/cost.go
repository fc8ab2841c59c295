package store

import (
	"slices"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// entryCost is the per-entry overhead in bytes, excluding the allocations for the entry, its key and its
// value. It covers the key index, the sequence, the eviction policy and, if the entry has a TTL, 9 to 10
// bytes for the expiry index.
//
// BenchmarkEntryCost measures it with 25,000 to 50,000 entries (a budget of 6 to 12 MiB) and with 200,000
// to 400,000 entries (64 to 128 MiB):
//
//	without a TTL, cache just filled           41 to 56 and 39 to 41 bytes
//	without a TTL, all entries replaced once   52 to 61 and 50 to 57 bytes
//	with a TTL                                 52 to 71 and 48 to 66 bytes
//
// Replacing all entries costs more because it leaves gaps in Go's maps and the sequence, and ghost entries
// in the policy. 62 is above the middle of these ranges. It is the midpoint for 16-byte values, which vary
// most: 41 to 86 bytes in caches of 6 to 12 MiB, including after half of the entries were deleted and
// rewritten.
//
// All nodes must compute the same costs, so changing entryCost requires a new protocol version; see
// surcharge in package fsm.
const entryCost = 62

// Cost returns the number of bytes that an entry with the given key and value lengths counts
// against the memory budget. Tags and the LRU policy add to it.
func Cost(keyLen, valueLen int) int64 { return keyCost(keyLen) + AllocSize(valueHeaderSize+valueLen) }

// TaggedCost is like [Cost], but includes the cost of tags.
func TaggedCost(key, data []byte, tags command.Tags) int64 {
	return keyCost(len(key)) + sizeOf(data, tags).cost()
}

// sizeClasses are the sizes to which Go's allocator rounds allocations up. The list is a fixed copy,
// because nodes built with different Go releases must agree on it.
var sizeClasses = [...]uint16{
	8, 16, 24, 32, 48, 64, 80, 96, 112, 128, 144, 160, 176, 192, 208, 224, 240, 256, 288, 320, 352, 384, 416, 448, 480,
	512, 576, 640, 704, 768, 896, 1024, 1152, 1280, 1408, 1536, 1792, 2048, 2304, 2688, 3072, 3200, 3456, 4096, 4864,
	5120, 5376, 6144, 6528, 6784, 6912, 8192, 9472, 9728, 10240, 10880, 12288, 13568, 14336, 16384, 18432, 19072, 20480,
	21760, 24576, 27264, 28672, 32768,
}

// smallClass and largeClass map a size to its size class. smallClass covers sizes up to 1024 bytes in steps
// of 8 bytes, and largeClass covers larger sizes in steps of 128 bytes. Every size class is a multiple of
// the step of its table.
var smallClass, largeClass = classTable(8, 1024), classTable(128, 32768)

func classTable(unit, maxSize int) (classes [32768/128 + 1]uint16) {
	for i := 1; i*unit <= maxSize; i++ {
		at, _ := slices.BinarySearch(sizeClasses[:], uint16(i*unit))
		classes[i] = sizeClasses[at]
	}
	return classes
}

const pageSize = 8192

// AllocSize returns the heap bytes that an allocation of n bytes occupies after rounding by Go's allocator.
func AllocSize(n int) int64 {
	switch {
	case n <= 1024:
		return int64(smallClass[(n+7)/8])
	case n <= 32768:
		return int64(largeClass[(n+127)/128])
	}
	return (int64(n) + pageSize - 1) / pageSize * pageSize
}

// entryBytes returns the heap bytes of an [Entry] with an n-byte key.
func entryBytes(n int) int64 {
	switch {
	case n > maxInlineKey:
		return 80 + AllocSize(n)
	case n > 64:
		return int64(n+95) / 32 * 32 // 160 or 192
	}
	return int64(max(n, 1)+79) / 16 * 16 // 80, 96, 112 or 128
}

// HeapBytes returns the heap bytes that the entry occupies with its key, but without its value.
func (e *Entry) HeapBytes() int64 { return entryBytes(len(e.Key())) }

// Cost implements [eviction.Item]. It returns the [TaggedCost] of the entry.
func (e *Entry) Cost() int64 { return keyCost(len(e.Key())) + e.size.cost() }

// CostChange returns the amount by which the cost of the entry grows if its value is replaced.
func (e *Entry) CostChange(data []byte, tags command.Tags) int64 {
	size := sizeOf(data, tags)
	if size == e.size {
		return 0
	}
	return size.cost() - e.size.cost()
}

// keyCost returns the part of an entry's cost that does not depend on its value.
func keyCost(keyLen int) int64 { return entryCost + entryBytes(keyLen) }

// cost returns the rest of the cost of an entry with a value of size s.
func (s valueSize) cost() int64 {
	return AllocSize(valueHeaderSize+s.bytes()) + int64(s.tags)*postingCost
}
