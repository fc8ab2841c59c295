package value

import "unsafe"

// A keyPointer points to a key, or to a part of one. Package reflect cannot set unexported fields. The caller
// must use the methods that match the part's type and size.
type keyPointer struct{ p unsafe.Pointer }

func keyPointerTo[K Key](k *K) keyPointer { return keyPointer{unsafe.Pointer(k)} }

func (p keyPointer) add(offset int) keyPointer { return keyPointer{unsafe.Add(p.p, offset)} }
func (p keyPointer) bytes(size int) []byte     { return unsafe.Slice((*byte)(p.p), size) }
func (p keyPointer) string() string            { return *(*string)(p.p) }
func (p keyPointer) setString(s string)        { *(*string)(p.p) = s }

func (p keyPointer) int(size int) int64 {
	unused := uint(64 - 8*size)
	return int64(p.uint(size)) << unused >> unused
}

func (p keyPointer) uint(size int) uint64 {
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
func (p keyPointer) setUint(size int, n uint64) {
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

// keyAlias returns a string that shares the memory of b.
func keyAlias(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
