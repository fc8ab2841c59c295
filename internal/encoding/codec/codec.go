// Package codec reads and writes the fields of the hand-written formats: log entries, Raft's
// messages, and reads of partitions. Package value does the same for MessagePack.
package codec

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
)

// ErrMalformed is returned if the input is truncated, has trailing bytes, or has a field with an
// invalid value.
var ErrMalformed = errors.New("malformed data")

// Reader reads one field after the other. After an error, all fields are zero. So callers check Err
// once, after the last field.
//
// Reading does not allocate. Byte slices point into the input, and appending to them copies them.
type Reader struct {
	Rest []byte // the input that has not been read
	Err  error  // the first error
}

// Fail records that a field is invalid.
func (r *Reader) Fail(field string) {
	if r.Err == nil {
		r.Err = fmt.Errorf("%w: invalid %s", ErrMalformed, field)
		r.Rest = nil
	}
}

// End returns the first error. Input that has not been read is an error.
func (r *Reader) End() error {
	if len(r.Rest) > 0 {
		r.Fail("length")
	}
	return r.Err
}

// Take reads the next n bytes.
func (r *Reader) Take(field string, n int) []byte {
	if uint(n) > uint(len(r.Rest)) { // n is negative if it came from 32 bits, and an int has as many
		r.Fail(field)
		return nil
	}
	b := r.Rest[:n:n]
	r.Rest = r.Rest[n:]
	return b
}

// Byte reads a number of one byte.
func (r *Reader) Byte(field string) byte {
	if len(r.Rest) == 0 {
		r.Fail(field)
		return 0
	}
	b := r.Rest[0]
	r.Rest = r.Rest[1:]
	return b
}

// Uint16 reads a big-endian number of two bytes.
func (r *Reader) Uint16(field string) uint16 {
	if b := r.Take(field, 2); b != nil {
		return binary.BigEndian.Uint16(b)
	}
	return 0
}

// Uint32 reads a big-endian number of four bytes.
func (r *Reader) Uint32(field string) uint32 {
	if b := r.Take(field, 4); b != nil {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

// Uint64 reads a big-endian number of eight bytes.
func (r *Reader) Uint64(field string) uint64 {
	if b := r.Take(field, 8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

// Uvarint reads a number of variable length.
func (r *Reader) Uvarint(field string) uint64 {
	v, n := binary.Uvarint(r.Rest)
	if n <= 0 {
		r.Fail(field)
		return 0
	}
	r.Rest = r.Rest[n:]
	return v
}

// Int63 reads a number of variable length that must not exceed the largest int64.
func (r *Reader) Int63(field string) int64 {
	v := r.Uvarint(field)
	if v > math.MaxInt64 {
		r.Fail(field)
		return 0
	}
	return int64(v)
}

// Varint reads a signed number of variable length.
func (r *Reader) Varint(field string) int64 {
	v, n := binary.Varint(r.Rest)
	if n <= 0 {
		r.Fail(field)
		return 0
	}
	r.Rest = r.Rest[n:]
	return v
}

// Bytes reads a length and as many bytes. The length must not exceed maxLen.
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

// Count reads the number of elements of a list. Each element takes at least minSize bytes, so a
// number that exceeds the rest of the input is an error.
func (r *Reader) Count(field string, minSize int) int {
	n := r.Uvarint(field)
	if n > uint64(len(r.Rest)/minSize) {
		r.Fail(field)
		return 0
	}
	return int(n)
}

// AppendBytes appends what Bytes reads.
func AppendBytes[B ~string | ~[]byte](dst []byte, b B) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(b))), b...)
}
