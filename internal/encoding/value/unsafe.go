package value

import "unsafe"

// A pointer points to a key, or to a part of one. Package reflect cannot set unexported fields. The caller
// must use the methods that match the part's type and size.
type pointer struct{ p unsafe.Pointer }

func pointerTo[K Key](k *K) pointer { return pointer{unsafe.Pointer(k)} }

func (p pointer) add(offset int) pointer { return pointer{unsafe.Add(p.p, offset)} }
func (p pointer) bytes(size int) []byte  { return unsafe.Slice((*byte)(p.p), size) }
func (p pointer) string() string         { return *(*string)(p.p) }
func (p pointer) setString(s string)     { *(*string)(p.p) = s }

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
