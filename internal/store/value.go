package store

import (
	"encoding/binary"
	"time"
	"unsafe"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// A Value is an entry's encoded value together with its version, expiry time, format and [Birth] time. It
// is immutable: a write installs a new Value, so readers need no lock and views need no copy.
//
// Values are bytes, because objects take the garbage collector several times as long, and would be faster to read only
// for uniform keys. The bytes must stay anyway: for nodes that have not opened the map, and for the values of other
// releases. Each write allocates its own Value, because overwriting in place would make every read copy under a lock,
// and one allocation per batch would let one live value retain the rest.
//
// In memory, the struct is followed by the encoded value and, if the value has tags, by the result of
// [command.AppendTags].
//
// All of these share one pointer-free allocation, which the garbage collector does not scan. A struct with
// a slice would need two allocations per write and cost the state machine a third of its throughput. The
// encoded value overlaps the struct's trailing padding, so a Value must not be copied.
type Value struct {
	version uint64 // includes taggedBit
	expiry  int64
	packed  uint64 // from the lowest bit: the size, the flags of the format, and the Birth
	schema  uint32
}

// valueHeaderSize is the size of a Value without its bytes. It is included in [Cost], which must be the same on
// all nodes, so adding a field would make different releases evict different entries.
const valueHeaderSize = 28

// This line compiles only if the fields of Value end at valueHeaderSize.
var _ = [1]struct{}{}[valueHeaderSize-4-unsafe.Offsetof(Value{}.schema)]

const (
	sizeBits   = 25
	birthShift = sizeBits + command.FormatFlagBits
	birthMask  = 1<<(64-birthShift) - 1
	// birthUnitBits makes the unit of a Birth about a millisecond.
	birthUnitBits = 20
	// taggedBit is set if the value has tags. No version is that high; see [command.MaxVersion].
	taggedBit = 1 << 63
	// maxCountSize is the maximum size of the number of tags, in bytes.
	maxCountSize = 2

	_ uint = 1<<(7*maxCountSize) - 1 - command.MaxTags // compiles only if every count fits in maxCountSize
	_ uint = 1<<sizeBits - 1 - command.MaxOp           // compiles only if the largest value's length fits in sizeBits
)

// Birth is the cluster time from which the age of an entry counts. It is rounded up to about a millisecond, and wraps
// around after 13 months. An entry of that age thus looks new, and escapes its reload if nobody has read it since a
// gap.
type Birth uint64

// BirthAt returns the Birth of an entry that is written at cluster time now.
func BirthAt(now int64) Birth { return Birth((now+1<<birthUnitBits-1)>>birthUnitBits) & birthMask }

// Valid reports whether b is within the range of a Birth.
func (b Birth) Valid() bool { return b <= birthMask }

// Time returns b in nanoseconds of cluster time. Because a Birth wraps around, Time needs the current
// cluster time, now. The result is correct if b lies between one year before now and seven weeks after it.
func (b Birth) Time(now int64) int64 {
	latest := now>>birthUnitBits + birthMask/8
	return (latest - (latest-int64(b))&birthMask) << birthUnitBits
}

// maxBirthAhead is how far a Birth can be ahead of a reader's clock.
const maxBirthAhead = int64(10 * time.Second)

// PastTime is like Time, but takes a Birth in the future for one that has wrapped around. The result is correct if b is
// less than 13 months before now.
func (b Birth) PastTime(now int64) int64 {
	latest := (now + maxBirthAhead) >> birthUnitBits
	return (latest - (latest-int64(b))&birthMask) << birthUnitBits
}

// A Header holds the metadata of a [Value].
type Header struct {
	Version uint64
	Expiry  int64
	Format  command.Format
	Birth   Birth
}

// NewValue returns a Value with a copy of data and tags. They usually point into a log entry, which must not stay
// in memory.
func NewValue(h Header, data []byte, tags command.Tags) *Value {
	size := sizeOf(data, tags).bytes()
	words := make([]uint64, (valueHeaderSize+size+7)/8)
	v := (*Value)(unsafe.Pointer(unsafe.SliceData(words)))
	v.version = h.Version
	v.expiry = h.Expiry
	v.schema = h.Format.Schema()
	v.packed = uint64(len(data)) | uint64(h.Format.Flags())<<sizeBits | uint64(h.Birth)<<birthShift
	copy(v.Bytes(), data)
	if len(tags) > 0 {
		v.version |= taggedBit
		command.AppendTags(v.trailer(size - len(data))[:0], tags)
	}
	return v
}

// valueSize holds what the cost of a value depends on.
type valueSize struct {
	length uint32 // of the encoded value, in bytes
	tags   uint32 // the number of tags
}

func sizeOf(data []byte, tags command.Tags) valueSize {
	return valueSize{uint32(len(data)), uint32(tags.Len())}
}

// bytes returns the number of bytes that follow the header of the [Value].
func (s valueSize) bytes() int {
	switch {
	case s.tags == 0:
		return int(s.length)
	case s.tags < 1<<7: // the count is a varint
		return int(s.length + 1 + s.tags*command.TagSize)
	}
	return int(s.length + maxCountSize + s.tags*command.TagSize)
}

func (v *Value) size() valueSize { return sizeOf(v.Bytes(), v.Tags()) }

// StoredBytes returns the number of bytes that the encoded value and its tags take.
func (v *Value) StoredBytes() int { return v.size().bytes() }

// HeapBytes returns the heap bytes that the value occupies.
func (v *Value) HeapBytes() int64 { return AllocSize(valueHeaderSize + v.StoredBytes()) }

// length returns the length of the encoded value.
func (v *Value) length() int { return int(v.packed & (1<<sizeBits - 1)) }

// trailer returns the n bytes that follow the encoded value.
func (v *Value) trailer(n int) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(v)), valueHeaderSize+v.length()+n)[valueHeaderSize+v.length():]
}

// Tags returns the tags of the entry, or nil.
func (v *Value) Tags() command.Tags {
	if v.version&taggedBit == 0 {
		return nil
	}
	return v.readTags()
}

// readTags returns the tags of a value that has some. It is separate, so that its callers can be inlined.
func (v *Value) readTags() command.Tags {
	count, n := binary.Uvarint(v.trailer(maxCountSize))
	return v.trailer(n + int(count)*command.TagSize)[n:]
}

// Format returns the encoding and the schema version of the value.
func (v *Value) Format() command.Format {
	return command.JoinFormat(uint8(v.packed>>sizeBits)&(1<<command.FormatFlagBits-1), v.schema)
}

// Birth returns when the value was loaded or set. A value that is derived from another keeps its Birth.
func (v *Value) Birth() Birth { return Birth(v.packed >> birthShift) }

// Version returns the version of the write that created the value.
func (v *Value) Version() uint64 { return v.version &^ taggedBit }

// Expiry returns the time at which the entry expires, in nanoseconds of cluster time, or 0 if it
// never expires.
func (v *Value) Expiry() int64 { return v.expiry }

// Bytes returns the encoded value. The caller must not modify the slice, which remains valid for as
// long as it is referenced.
//
// The result is resliced from the whole allocation rather than computed by pointer arithmetic. For
// an empty value, the latter would point past the allocation and crash the garbage collector.
func (v *Value) Bytes() []byte {
	whole := unsafe.Slice((*byte)(unsafe.Pointer(v)), valueHeaderSize+v.length())
	return whole[valueHeaderSize:]
}

// LiveAt reports whether v is non-nil and has not expired at time now.
func (v *Value) LiveAt(now int64) bool {
	return v != nil && (v.expiry == 0 || now < v.expiry)
}
