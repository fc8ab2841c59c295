package transport

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"fmt"
)

// hexDigits is the length of a formatted Incarnation or ClusterID.
const hexDigits = 16

// An Incarnation identifies a node for as long as it keeps its log and its recorded vote. A node that loses
// them could vote twice in one term, so it takes a new incarnation and counts as a different voter. Zero
// means unknown or any.
type Incarnation uint64

// NewIncarnation returns a random non-zero incarnation.
func NewIncarnation() Incarnation { return Incarnation(randomNonZero()) }

// ParseIncarnation parses the output of [Incarnation.String]: exactly 16 lower-case hexadecimal digits. It
// rejects non-canonical forms of the same number, because Raft compares addresses as strings.
func ParseIncarnation(s string) (Incarnation, error) {
	n, ok := parseHex(s)
	switch {
	case !ok:
		return 0, fmt.Errorf("transport: invalid incarnation %q: want lower-case hexadecimal digits", s)
	case len(s) != hexDigits:
		return 0, fmt.Errorf("transport: invalid incarnation %q: want %d digits", s, hexDigits)
	}
	return Incarnation(n), nil
}

// String returns the incarnation as 16 hexadecimal digits.
func (i Incarnation) String() string { return formatHex(uint64(i)) }

// formatHex avoids package fmt, because an incarnation is formatted for every Raft message.
func formatHex(n uint64) string { return hex.EncodeToString(binary.BigEndian.AppendUint64(nil, n)) }

// parseHex parses any number of lower-case hexadecimal digits.
func parseHex(s string) (n uint64, ok bool) {
	for i := range len(s) {
		switch c := s[i]; {
		case '0' <= c && c <= '9':
			n = n<<4 | uint64(c-'0')
		case 'a' <= c && c <= 'f':
			n = n<<4 | uint64(c-'a'+10)
		default:
			return 0, false
		}
	}
	return n, true
}

// randomNonZero returns a random non-zero number. crypto/rand never returns an error; it crashes the process
// instead.
func randomNonZero() uint64 {
	var b [8]byte
	for {
		rand.Read(b[:])
		if n := binary.BigEndian.Uint64(b[:]); n != 0 {
			return n
		}
	}
}
