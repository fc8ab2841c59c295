package value

import (
	"encoding/binary"
	"errors"
	"math"
	"math/bits"
	"reflect"

	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

// Integer identifies an integer type by its size in bits, plus the Signed flag. It is stored in the log.
type Integer uint8

// Signed marks an [Integer] type as signed.
const Signed Integer = 0x80

// Errors returned by Add.
var (
	ErrNotInteger = errors.New("value is not an integer")
	ErrOverflow   = errors.New("sum overflows the value's type")
)

// Integer returns the type of the values, or false if they are not stored as integers.
func (p *Plan) Integer() (Integer, bool) {
	switch p.class {
	case classInt:
		return Integer(8*p.size) | Signed, true
	case classUint:
		return Integer(8 * p.size), true
	}
	return 0, false
}

// Bits returns the integer v in two's complement.
func Bits[V any](v V) uint64 {
	rv := reflect.ValueOf(&v).Elem()
	if rv.CanInt() {
		return uint64(rv.Int())
	}
	return rv.Uint()
}

// FromBits is the inverse of Bits.
func FromBits[V any](n uint64) (v V) {
	if rv := reflect.ValueOf(&v).Elem(); rv.CanInt() {
		rv.SetInt(int64(n))
	} else {
		rv.SetUint(n)
	}
	return v
}

// Add adds delta to the encoded integer old, and appends the encoded sum to dst. A nil old counts as 0.
// delta and sum are in two's complement. If old was an int in an any, so is the sum.
//
// Every replica runs Add, so its result must not depend on the version of msgpack.
func (t Integer) Add(dst, old []byte, delta uint64) (encoded []byte, sum uint64, err error) {
	old, isInt := unwrapInt(old)
	var n number
	if old != nil {
		if !IsInteger(old) {
			return dst, 0, ErrNotInteger
		}
		n, _ = newNumber(old)
	}
	sum, high := bits.Add64(n.bits, delta, 0) // in 128 bits, because old may have another type
	if n.negative {
		high--
	}
	if t&Signed != 0 && int64(delta) < 0 {
		high--
	}
	negative := high == math.MaxUint64
	if (high != 0 && !negative) || !t.holds(sum, negative) {
		return dst, 0, ErrOverflow
	}
	if isInt {
		return appendInt(dst, sum, negative), sum, nil
	}
	return appendInteger(dst, sum, negative), sum, nil
}

// holds reports whether the type can represent the integer with the given sign whose low 64 bits are n.
func (t Integer) holds(n uint64, negative bool) bool {
	width := uint(t &^ Signed)
	if t&Signed == 0 {
		return !negative && n>>width == 0
	}
	if negative {
		n = ^n
	}
	return int64(n) >= 0 && n>>(width-1) == 0
}

// IsInteger reports whether b is exactly one MessagePack integer.
func IsInteger(b []byte) bool { return len(b) > 0 && len(b) == integerSize(b[0]) }

// appendInteger appends the shortest encoding, as msgpack's compact integers do.
func appendInteger(dst []byte, n uint64, negative bool) []byte {
	signed := int64(n)
	isFixedNum := signed >= -32 && signed <= math.MaxInt8
	if isFixedNum && negative == (signed < 0) {
		return append(dst, byte(n))
	}
	code := msgpcode.Uint8
	length := bits.Len64(n)
	if negative {
		code = msgpcode.Int8
		length = bits.Len64(^n) + 1
	}
	switch {
	case length <= 8:
		return append(dst, code, byte(n))
	case length <= 16:
		return binary.BigEndian.AppendUint16(append(dst, code+1), uint16(n))
	case length <= 32:
		return binary.BigEndian.AppendUint32(append(dst, code+2), uint32(n))
	}
	return binary.BigEndian.AppendUint64(append(dst, code+3), n)
}
