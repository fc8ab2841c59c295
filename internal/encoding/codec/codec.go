// Package codec reads and writes the fields of the hand-written formats: log entries, Raft messages, and
// partition reads. Package value handles MessagePack.
package codec

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
)

// ErrMalformed is returned if the input is truncated, or contains trailing bytes or an invalid field.
var ErrMalformed = errors.New("malformed data")

// Reader reads fields sequentially. After an error, every read returns zero, so callers need to check Err
// only once, after the last field.
//
// Reading does not allocate. Returned slices alias the input, and have no spare capacity.
type Reader struct {
	Rest []byte // the unread input
	Err  error  // the first error
}

// Fail records that a field is invalid.
func (r *Reader) Fail(field string) {
	if r.Err == nil {
		r.Err = fmt.Errorf("%w: invalid %s", ErrMalformed, field)
		r.Rest = nil
	}
}

// End returns the first error. Unread input is an error.
func (r *Reader) End() error {
	if len(r.Rest) > 0 {
		r.Fail("length")
	}
	return r.Err
}

// Take reads the next n bytes.
func (r *Reader) Take(field string, n int) []byte {
	if uint(n) > uint(len(r.Rest)) { // a 32-bit length can overflow int on 32-bit platforms
		r.Fail(field)
		return nil
	}
	b := r.Rest[:n:n]
	r.Rest = r.Rest[n:]
	return b
}

// Byte reads one byte.
func (r *Reader) Byte(field string) byte {
	if len(r.Rest) == 0 {
		r.Fail(field)
		return 0
	}
	b := r.Rest[0]
	r.Rest = r.Rest[1:]
	return b
}

// Uint16 reads a big-endian uint16.
func (r *Reader) Uint16(field string) uint16 {
	if b := r.Take(field, 2); b != nil {
		return binary.BigEndian.Uint16(b)
	}
	return 0
}

// Uint32 reads a big-endian uint32.
func (r *Reader) Uint32(field string) uint32 {
	if b := r.Take(field, 4); b != nil {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

// Uint64 reads a big-endian uint64.
func (r *Reader) Uint64(field string) uint64 {
	if b := r.Take(field, 8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

// continuationBit is set in every byte of a varint except the last.
const continuationBit = 0x80

// Uvarint reads an unsigned varint.
func (r *Reader) Uvarint(field string) uint64 {
	// Most fields fit in one byte, and every replica decodes several for each write.
	if rest := r.Rest; len(rest) > 0 && rest[0] < continuationBit {
		r.Rest = rest[1:]
		return uint64(rest[0])
	}
	v, n := binary.Uvarint(r.Rest)
	if n <= 0 {
		r.Fail(field)
		return 0
	}
	r.Rest = r.Rest[n:]
	return v
}

// Int63 reads an unsigned varint that must fit an int64.
func (r *Reader) Int63(field string) int64 {
	v := r.Uvarint(field)
	if v > math.MaxInt64 {
		r.Fail(field)
		return 0
	}
	return int64(v)
}

// Varint reads a signed varint.
func (r *Reader) Varint(field string) int64 {
	v, n := binary.Varint(r.Rest)
	if n <= 0 {
		r.Fail(field)
		return 0
	}
	r.Rest = r.Rest[n:]
	return v
}

// Bytes reads a length-prefixed byte string of at most maxLen bytes.
func (r *Reader) Bytes(field string, maxLen int) []byte {
	n := r.Uvarint(field)
	if n > uint64(len(r.Rest)) || n > uint64(maxLen) {
		r.Fail(field)
		return nil
	}
	b := r.Rest[:n:n]
	r.Rest = r.Rest[n:]
	return b
}

// Count reads the length of a list whose elements take at least minSize bytes each. It fails if the
// remaining input cannot hold that many.
func (r *Reader) Count(field string, minSize int) int {
	n := r.Uvarint(field)
	if n > uint64(len(r.Rest)/minSize) {
		r.Fail(field)
		return 0
	}
	return int(n)
}

// AppendBytes appends b with a length prefix, as [Reader.Bytes] expects.
func AppendBytes[B ~string | ~[]byte](dst []byte, b B) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(b)))
	return append(dst, b...)
}
