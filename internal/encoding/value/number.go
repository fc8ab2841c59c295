package value

import (
	"fmt"
	"math"
	"math/bits"

	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

// text returns the content of a string or binary token.
func text(token []byte) (content []byte, ok bool) {
	switch code := token[0]; {
	case msgpcode.IsFixedString(code):
		return token[1:], true
	case msgpcode.IsString(code), msgpcode.IsBin(code):
		return token[1+formats[code-0xc0].length:], true
	}
	return nil, false
}

// number is an encoded number.
type number struct {
	code     byte
	bits     uint64 // an integer's value, in two's complement
	negative bool
	isInt    bool // it was an int in an any
}

// newNumber returns the number in a token.
func newNumber(token []byte) (n number, ok bool) {
	token, n.isInt = unwrapInt(token)
	n.code = token[0]
	switch c := n.code; {
	case c == msgpcode.Float, c == msgpcode.Double:
		return n, true
	case msgpcode.IsFixedNum(c):
		n.bits = uint64(int8(c))
	case c >= msgpcode.Uint8 && c <= msgpcode.Int64:
		for _, b := range token[1:] {
			n.bits = n.bits<<8 | uint64(b)
		}
		if c >= msgpcode.Int8 {
			unused := 64 - 8*(len(token)-1)
			n.bits = uint64(int64(n.bits<<unused) >> unused)
		}
	default:
		return n, false
	}
	n.negative = int64(n.bits) < 0 && n.code != msgpcode.Uint64
	return n, true
}

// integerSize returns the size of the integer that starts with code, or 0 if code starts no integer.
func integerSize(code byte) int {
	switch {
	case msgpcode.IsFixedNum(code):
		return 1
	case code >= msgpcode.Uint8 && code <= msgpcode.Int64:
		return 1 + 1<<((code-msgpcode.Uint8)%4)
	}
	return 0
}

// fits reports whether the type of p can hold the number. msgpack itself rejects a number in place of a string,
// and a float in place of an integer, so fits accepts those.
func (n number) fits(p *Plan, inKey bool) bool {
	switch {
	case p.class == classInt, p.class == classUint:
		return n.fitsInteger(p)
	case p.class != classFloat, n.code == msgpcode.Double:
		return true
	case n.code == msgpcode.Float:
		return p.size == 4 || !inKey
	case inKey || !n.isInt64():
		return false
	case p.size == 4:
		return n.significantBits() <= 24
	}
	return n.significantBits() <= 53
}

func (n number) fitsInteger(p *Plan) bool {
	unused := uint(64 - 8*p.size)
	if p.class == classUint {
		return !n.negative && n.bits<<unused>>unused == n.bits
	}
	return n.isInt64() && int64(n.bits)<<unused>>unused == int64(n.bits)
}

// isInt64 reports whether an integer fits an int64. msgpack converts integers to floats by way of an int64.
func (n number) isInt64() bool { return n.negative || n.bits <= math.MaxInt64 }

func (n number) significantBits() int {
	magnitude := n.bits
	if n.negative {
		magnitude = -magnitude
	}
	return bits.Len64(magnitude) - bits.TrailingZeros64(magnitude)
}

func (n number) String() string {
	switch {
	case n.code == msgpcode.Float:
		return "a float32"
	case n.negative:
		return fmt.Sprint(int64(n.bits))
	}
	return fmt.Sprint(n.bits)
}
