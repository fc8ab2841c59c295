package fsm

import (
	"unsafe"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// A Value is an entry's encoded value together with its version, expiry time, format and time of
// birth. It is immutable: a write installs a new Value, so readers need no lock and views need no copy.
//
// The header and the bytes share one pointer-free allocation, which the garbage collector does not
// scan. A struct with a slice would need two allocations per write and cost the state machine a
// third of its throughput. The bytes overlap the struct's trailing padding, so it must not be copied.
type Value struct {
	version  uint64
	deadline int64
	packed   uint64 // from the lowest bit: the size, the flags of the format, and the Birth
	schema   uint32
}

// valueHeader is the size of a Value without its bytes. It is a part of [Cost], which must be equal
// on all nodes, so a further field would let nodes of two releases evict different entries.
const valueHeader = 28

// This line compiles only if the fields of Value end at valueHeader.
var _ = [1]struct{}{}[valueHeader-4-unsafe.Offsetof(Value{}.schema)]

const (
	sizeBits   = 25
	birthShift = sizeBits + command.FormatFlagBits
	birthMask  = 1<<(64-birthShift) - 1
	// birthUnitBits makes the unit of a Birth about a millisecond.
	birthUnitBits = 20

	_ uint = 1<<sizeBits - 1 - command.MaxOp // every size fits
)

// Birth is the cluster time from which the age of an entry counts. It is rounded up to about a
// millisecond, and wraps around after 27 months.
type Birth uint64

func birthAt(now int64) Birth { return Birth((now+1<<birthUnitBits-1)>>birthUnitBits) & birthMask }

// Time returns the birth in nanoseconds of cluster time. It is correct if the entry is less than two
// years old at now, which may lag by up to three months.
func (b Birth) Time(now int64) int64 {
	latest := now>>birthUnitBits + birthMask/8
	return (latest - (latest-int64(b))&birthMask) << birthUnitBits
}

// header holds what a [Value] stores beside its bytes.
type header struct {
	version  uint64
	deadline int64
	format   command.Format
	birth    Birth
}

// newValue copies data. data usually points into a log entry, which must not stay in memory.
func newValue(h header, data []byte) *Value {
	words := make([]uint64, (valueHeader+len(data)+7)/8)
	v := (*Value)(unsafe.Pointer(unsafe.SliceData(words)))
	v.version, v.deadline, v.schema = h.version, h.deadline, h.format.Schema()
	v.packed = uint64(len(data)) | uint64(h.format.Flags())<<sizeBits | uint64(h.birth)<<birthShift
	copy(v.Bytes(), data)
	return v
}

func (v *Value) size() uint32 { return uint32(v.packed) & (1<<sizeBits - 1) }

// Format returns the encoding and the schema version of the value.
func (v *Value) Format() command.Format {
	return command.JoinFormat(uint8(v.packed>>sizeBits)&(1<<command.FormatFlagBits-1), v.schema)
}

// Birth returns when the entry was last given a TTL, by a write or by SetTTL.
func (v *Value) Birth() Birth { return Birth(v.packed >> birthShift) }

// Version returns the version of the write that created the value.
func (v *Value) Version() uint64 { return v.version }

// Deadline returns the time at which the entry expires, in nanoseconds of cluster time, or 0 if it
// never expires.
func (v *Value) Deadline() int64 { return v.deadline }

// Bytes returns the encoded value. The caller must not modify the slice, which remains valid for as
// long as it is referenced.
//
// The result is resliced from the whole allocation rather than computed by pointer arithmetic. For
// an empty value, the latter would point past the allocation and crash the garbage collector.
func (v *Value) Bytes() []byte {
	whole := unsafe.Slice((*byte)(unsafe.Pointer(v)), valueHeader+int(v.size()))
	return whole[valueHeader:]
}

// presentAt reports whether the value exists and has not expired at time now.
func (v *Value) presentAt(now int64) bool {
	return v != nil && (v.deadline == 0 || now < v.deadline)
}
