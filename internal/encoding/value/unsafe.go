package value

import (
	"reflect"
	"time"
	"unsafe"
)

// This file holds all uses of package unsafe.

// A pointer points to a key or a value, or to a part of one. Unlike a reflect.Value, it can set the unexported
// fields of a key, and lets the variable stay on the caller's stack. The caller must use the methods that match
// the part's type and size.
type pointer struct{ p unsafe.Pointer }

func pointerTo[T any](v *T) pointer { return pointer{unsafe.Pointer(v)} }

// pointerOf returns the target of a pointer, the array of a slice, or a map.
func pointerOf(v reflect.Value) pointer { return pointer{v.UnsafePointer()} }

func (p pointer) add(offset int) pointer { return pointer{unsafe.Add(p.p, offset)} }

// variable returns the variable of type t that p points to.
func (p pointer) variable(t reflect.Type) reflect.Value { return reflect.NewAt(t, p.p).Elem() }

func (p pointer) bytes(size int) []byte { return unsafe.Slice((*byte)(p.p), size) }
func (p pointer) byteSlice() []byte     { return *(*[]byte)(p.p) }
func (p pointer) string() string        { return *(*string)(p.p) }

func (p pointer) setAny(v any)                     { *(*any)(p.p) = v }
func (p pointer) setBool(b bool)                   { *(*bool)(p.p) = b }
func (p pointer) setByteSlice(b []byte)            { *(*[]byte)(p.p) = b }
func (p pointer) setString(s string)               { *(*string)(p.p) = s }
func (p pointer) setStringMap(m map[string]string) { *(*map[string]string)(p.p) = m }
func (p pointer) setTime(t time.Time)              { *(*time.Time)(p.p) = t }

// setPointer sets a pointer or a map to the result of pointerOf.
func (p pointer) setPointer(target pointer) { *(*unsafe.Pointer)(p.p) = target.p }

// makeStrings sets a slice of strings to n new elements, and returns its array.
func (p pointer) makeStrings(n int) pointer {
	s := make([]string, n)
	*(*[]string)(p.p) = s
	return pointerTo(unsafe.SliceData(s))
}

func (p pointer) int(size int) int64 {
	unused := uint(64 - 8*size)
	return int64(p.uint(size)) << unused >> unused
}

func (p pointer) uint(size int) uint64 {
	switch size {
	case 8:
		return *(*uint64)(p.p)
	case 4:
		return uint64(*(*uint32)(p.p))
	case 2:
		return uint64(*(*uint16)(p.p))
	}
	return uint64(*(*uint8)(p.p))
}

// setUint stores the low size bytes of n.
func (p pointer) setUint(size int, n uint64) {
	switch size {
	case 8:
		*(*uint64)(p.p) = n
	case 4:
		*(*uint32)(p.p) = uint32(n)
	case 2:
		*(*uint16)(p.p) = uint16(n)
	default:
		*(*uint8)(p.p) = uint8(n)
	}
}

// sharedString returns a string that shares the memory of b.
func sharedString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// sharedBytes returns a slice that shares the memory of s, and must not be modified.
func sharedBytes(s string) []byte { return unsafe.Slice(unsafe.StringData(s), len(s)) }

// pointsInto reports whether s starts within b.
func pointsInto(s string, b []byte) bool {
	offset := uintptr(unsafe.Pointer(unsafe.StringData(s))) - uintptr(unsafe.Pointer(unsafe.SliceData(b)))
	return offset < uintptr(len(b))
}
