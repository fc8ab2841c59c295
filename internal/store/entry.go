package store

import (
	"cmp"
	"slices"
	"strings"
	"sync/atomic"
	"unsafe"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/eviction"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// An Entry represents one key of a map. An overwrite keeps the Entry and replaces only its [Value],
// so the key index and the expiry index need no update.
//
// Keys of up to 128 bytes are stored directly after the Entry in the same allocation, which saves
// an allocation, 16 bytes, and a cache miss per lookup.
type Entry struct {
	value atomic.Pointer[Value] // nil once the entry is removed

	// Only the writer of the map uses the fields below. The exceptions are the key, which never changes, and
	// localBits and the read counter in hook, which are atomic.
	hook         eviction.Hook[*Entry]
	slotID       uint32    // ID of the entry's slot in the expiry index; 0 if none
	slotIndex    uint32    // position of the entry within that slot
	packedNumber [3]uint16 // 48-bit integer; see Entry.Number
	keyLength    uint8     // length of the inline key, or externalKey if it is stored separately
	expiring     bool      // whether the value has an expiry; cached for the same reason as size
	size         valueSize // size of the value; cached to save each write a CPU cache miss

	localBits atomic.Uint32 // node-local flags and a counter; see renewalBit
}

// The fields of Entry.localBits.
const (
	renewalBit = 1 << iota // see MarkForRenewal
	slotBit                // the entry has a slot in its map's read table
	decodedBit             // that slot has a decoded value

	// The next 21 bits hold a [Validation].
	validationShift = 3
	validationBits  = (revalidated<<1 - 1) << validationShift

	// The top 8 bits count the reads without a slot. The counter is per entry, so that readers of different keys
	// do not contend, and frequently read keys are admitted first.
	readCounterShift = 24
)

func (e *Entry) has(bit uint32) bool { return e.localBits.Load()&bit != 0 }

// IsAdmitted reports whether the read table holds the entry and, if decoded is set, also its decoded value.
func (e *Entry) IsAdmitted(decoded bool) bool {
	if decoded {
		return e.has(decodedBit)
	}
	return e.has(slotBit)
}

// countRead increments the counter of reads, which wraps around, and returns its new value.
func (e *Entry) countRead() uint32 { return e.localBits.Add(1<<readCounterShift) >> readCounterShift }

const (
	entrySize = unsafe.Sizeof(Entry{})
	// maxInlineKey is the length of the longest key that is stored inline. A longer key is referenced by a
	// string header after the entry.
	maxInlineKey = 128
	externalKey  = maxInlineKey + 1
)

// Entries with space for a key. Each fills most of a size class of Go's allocator.
type (
	entry16 struct {
		Entry
		key [16]byte
	}
	entry32 struct {
		Entry
		key [32]byte
	}
	entry48 struct {
		Entry
		key [48]byte
	}
	entry64 struct {
		Entry
		key [64]byte
	}
	entry96 struct {
		Entry
		key [96]byte
	}
	entry128 struct {
		Entry
		key [maxInlineKey]byte
	}
	entryExternal struct {
		Entry
		key string
	}
)

// newEntry returns an entry with a copy of key.
func newEntry(key string) *Entry {
	e, buf := allocateEntry(len(key))
	if len(key) > maxInlineKey {
		external := (*entryExternal)(unsafe.Pointer(e))
		external.key = strings.Clone(key)
		external.keyLength = externalKey
		return e
	}
	e.keyLength = uint8(len(key))
	copy(buf, key)
	return e
}

// allocateEntry returns an entry and its inline key buffer, which is nil if the key is too long. Both share
// one typed allocation, so the garbage collector knows its pointers, and a pointer to the entry keeps all
// of it alive.
func allocateEntry(keyLen int) (*Entry, []byte) {
	switch {
	case keyLen <= 16:
		e := new(entry16)
		return &e.Entry, e.key[:]
	case keyLen <= 32:
		e := new(entry32)
		return &e.Entry, e.key[:]
	case keyLen <= 48:
		e := new(entry48)
		return &e.Entry, e.key[:]
	case keyLen <= 64:
		e := new(entry64)
		return &e.Entry, e.key[:]
	case keyLen <= 96:
		e := new(entry96)
		return &e.Entry, e.key[:]
	case keyLen <= maxInlineKey:
		e := new(entry128)
		return &e.Entry, e.key[:]
	default:
		return &new(entryExternal).Entry, nil
	}
}

// Key returns the encoded key.
func (e *Entry) Key() string {
	if e.keyLength == externalKey {
		return (*entryExternal)(unsafe.Pointer(e)).key
	}
	return unsafe.String((*byte)(unsafe.Add(unsafe.Pointer(e), entrySize)), int(e.keyLength))
}

// Value returns the current value, or nil if the entry has been removed.
func (e *Entry) Value() *Value { return e.value.Load() }

// Tags returns the tags of the current value. For an untagged entry, it avoids the CPU cache miss of
// reading that value. Only the writer of the map may call it.
func (e *Entry) Tags() command.Tags {
	if e.size.tags == 0 {
		return nil
	}
	return e.value.Load().readTags()
}

// MarkForRenewal records that this node has yet to extend the entry's expiry with a [command.Renew]
// operation. The mark is not replicated.
func (e *Entry) MarkForRenewal() { e.localBits.Or(renewalBit) }

// TakeRenewalMark clears the mark of [Entry.MarkForRenewal], and reports whether it was set.
func (e *Entry) TakeRenewalMark() bool {
	return e.has(renewalBit) && e.localBits.And(^uint32(renewalBit))&renewalBit != 0
}

// Number returns the entry's number, which gives its position in the map's insertion order; see [sequence].
// Its 48 bits are enough for one new entry per microsecond for nine years.
func (e *Entry) Number() uint64 {
	return uint64(e.packedNumber[0]) | uint64(e.packedNumber[1])<<16 | uint64(e.packedNumber[2])<<32
}

func (e *Entry) setNumber(n uint64) {
	e.packedNumber = [3]uint16{uint16(n), uint16(n >> 16), uint16(n >> 32)}
}

// Hook implements [eviction.Item].
func (e *Entry) Hook() *eviction.Hook[*Entry] { return &e.hook }

// Hash implements [eviction.Item].
func (e *Entry) Hash() uint64 { return xxhash.Sum64String(e.Key()) }

// IsIn reports whether e is in the given list, which must be sorted by entry number.
func (e *Entry) IsIn(sorted []*Entry) bool {
	at, found := slices.BinarySearchFunc(sorted, e.Number(), func(o *Entry, number uint64) int {
		return cmp.Compare(o.Number(), number)
	})
	return found && sorted[at] == e
}

// expiryKey defines the order in which entries expire. Only entries written by the same SetMany can have
// equal keys, so the order depends on the replicated state alone.
type expiryKey struct {
	expiry  int64
	version uint64
}

func (a expiryKey) compare(b expiryKey) int {
	if a.expiry != b.expiry {
		return cmp.Compare(a.expiry, b.expiry)
	}
	return cmp.Compare(a.version, b.version)
}

func (a expiryKey) before(b expiryKey) bool { return a.compare(b) < 0 }

func (e *Entry) expiryKey() expiryKey {
	v := e.value.Load()
	return expiryKey{v.expiry, v.Version()}
}
