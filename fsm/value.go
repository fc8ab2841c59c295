package fsm

import "unsafe"

// A Value is an entry's encoded value together with its version and expiry time. It is immutable: a
// write installs a new Value, so readers need no lock and views need no copy.
//
// The header and the bytes share one pointer-free allocation, which the garbage collector does not
// scan. A struct with a slice would need two allocations per write and cost the state machine a
// third of its throughput.
type Value struct {
	version  uint64
	deadline int64
	size     uint32
	_        uint32 // makes the size of the header equal on 32-bit machines
}

// valueHeader is the size of a Value without its bytes. It is a part of [Cost], which must be equal
// on all nodes, so a further field would let nodes of two releases evict different entries.
const valueHeader = 24

// This line compiles only if valueHeader is the size of Value.
var _ = [1]struct{}{}[valueHeader-unsafe.Sizeof(Value{})]

// newValue copies data. data usually points into a log entry, which must not stay in memory.
func newValue(version uint64, deadline int64, data []byte) *Value {
	words := make([]uint64, (valueHeader+len(data)+7)/8)
	v := (*Value)(unsafe.Pointer(unsafe.SliceData(words)))
	v.version, v.deadline, v.size = version, deadline, uint32(len(data))
	copy(v.Bytes(), data)
	return v
}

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
	whole := unsafe.Slice((*byte)(unsafe.Pointer(v)), valueHeader+int(v.size))
	return whole[valueHeader:]
}

// presentAt reports whether the value exists and has not expired at time now.
func (v *Value) presentAt(now int64) bool {
	return v != nil && (v.deadline == 0 || now < v.deadline)
}
