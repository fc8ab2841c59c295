package value

import (
	"encoding/binary"

	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

// decodeScalar decodes the value at the start of b, and returns its size. It returns 0 to decline a container, and
// any value that is not encoded as this package would encode it. If share is set, a string points into b.
//
// This is the innermost loop of a read, so it parses the common encodings without calling scan.
func (p *Plan) decodeScalar(b []byte, to pointer, share bool) (size int) {
	if len(b) == 0 {
		return 0
	}
	code := b[0]
	switch p.class {
	case classString:
		start, end := stringBounds(b)
		if start == 0 || end > len(b) {
			return 0
		}
		to.setString(toString(b[start:end], share))
		return end
	case classInt, classUint:
		var n uint64
		switch {
		case code <= msgpcode.PosFixedNumHigh:
			n = uint64(code)
			size = 1
		case code == msgpcode.Uint16 && len(b) >= 3 && p.size > 2:
			n = uint64(binary.BigEndian.Uint16(b[1:]))
			size = 3
		case code == msgpcode.Uint32 && len(b) >= 5 && p.size > 4:
			n = uint64(binary.BigEndian.Uint32(b[1:]))
			size = 5
		default:
			return p.decodeInteger(b, to)
		}
		to.setUint(p.size, n)
		return size
	case classBool:
		if code == msgpcode.True || code == msgpcode.False {
			to.setBool(code == msgpcode.True)
			return 1
		}
	case classFloat:
		if code == msgpcode.Double && p.size == 8 && len(b) >= 9 {
			to.setUint(8, binary.BigEndian.Uint64(b[1:]))
			return 9
		}
		if code == msgpcode.Float && p.size == 4 && len(b) >= 5 {
			to.setUint(4, uint64(binary.BigEndian.Uint32(b[1:])))
			return 5
		}
	case classBytes, classByteArray:
		return p.decodeBytes(b, to)
	case classTime:
		return decodeTime(b, to)
	}
	return 0
}

// stringBounds returns where the content of the string at the start of b lies. The end may be beyond b. Both are 0
// if b, which is not empty, starts with another type, or with a string of more than 64 KiB.
func stringBounds(b []byte) (start, end int) {
	switch code := b[0]; {
	case code&^msgpcode.FixedStrMask == msgpcode.FixedStrLow:
		return 1, 1 + int(code&msgpcode.FixedStrMask)
	case code == msgpcode.Str8 && len(b) >= 2:
		return 2, 2 + int(b[1])
	case code == msgpcode.Str16 && len(b) >= 3:
		return 3, 3 + int(b[1])<<8 + int(b[2])
	}
	return 0, 0
}

// toString converts a part of the input.
func toString(content []byte, share bool) string {
	if share && len(content) > 0 { // an empty one could point past the input, and keep another object alive
		return sharedString(content)
	}
	return string(content)
}

func (p *Plan) decodeInteger(b []byte, to pointer) (size int) {
	size = integerSize(b[0])
	if b[0] == msgpcode.Ext8 && len(b) > 1 {
		size = intHeaderSize + int(b[1])
	}
	if size == 0 || size > len(b) {
		return 0
	}
	n, ok := newNumber(b[:size])
	if !ok || !n.fitsInteger(p) {
		return 0
	}
	to.setUint(p.size, n.bits)
	return size
}

func (p *Plan) decodeBytes(b []byte, to pointer) (size int) {
	t, reason := scan(b)
	if reason != "" {
		return 0
	}
	switch content, ok := text(b[:t.size]); {
	case ok && p.class == classBytes:
		to.setByteSlice(cloneBytes(content))
	case ok && len(content) == p.size:
		copy(to.bytes(p.size), content)
	default:
		return 0
	}
	return t.size
}

func decodeTime(b []byte, to pointer) (size int) {
	t, reason := scan(b)
	if reason != "" || t.ext == 0 {
		return 0
	}
	at, ok := extensionOf(b, t).time()
	if !ok {
		return 0
	}
	to.setTime(at)
	return t.size
}

// An encodedName is the name of a field as a msgpack string.
type encodedName struct {
	text        string
	words, mask [2]uint64 // its first 16 bytes in little-endian order, and the bits of them that count
}

func newEncodedName(name string) encodedName {
	encoded, _ := Marshal(name) // encoding a string cannot fail
	n := encodedName{text: string(encoded)}
	for i, c := range encoded[:min(len(encoded), 16)] {
		n.words[i/8] |= uint64(c) << (i % 8 * 8)
		n.mask[i/8] |= 0xff << (i % 8 * 8)
	}
	return n
}

// starts reports whether b starts with the name. Comparing two words saves a call for most names.
func (n *encodedName) starts(b []byte) bool {
	if len(b) < 16 || len(n.text) > 16 {
		return len(b) >= len(n.text) && string(b[:len(n.text)]) == n.text
	}
	first := binary.LittleEndian.Uint64(b)
	second := binary.LittleEndian.Uint64(b[8:])
	return first&n.mask[0] == n.words[0] && second&n.mask[1] == n.words[1]
}
