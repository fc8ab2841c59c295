package transport

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strings"
	"time"
	"unicode"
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

// A ClusterID identifies a cluster, so that a node with misconfigured seeds cannot become a member of two
// clusters. Zero means that the node has no cluster yet.
type ClusterID uint64

const (
	// randomBits is the number of random low bits in a ClusterID. The bits above them hold the bootstrap
	// time in Unix seconds.
	randomBits = 30
	// maxSuccessorStep is the maximum difference between a cluster's ID and its successor's.
	maxSuccessorStep = 1 << 16
	// provisionalBit is set in the ID of a cluster that was bootstrapped by a node without seeds.
	provisionalBit = 1 << 63
)

// NewClusterID returns a non-zero ID for a cluster that is bootstrapped now. Older clusters have smaller
// IDs.
func NewClusterID() ClusterID {
	timeBits := uint64(time.Now().Unix()) << randomBits
	return ClusterID(max(1, (timeBits|randomNonZero()&(1<<randomBits-1))&^provisionalBit))
}

// Successor returns the ID for a cluster that is recovered from the data of cluster c. The ID is only
// slightly greater than c, so the recovered cluster keeps c's position in the order of cluster IDs.
func (c ClusterID) Successor() ClusterID { return c + 1 + ClusterID(randomNonZero()%maxSuccessorStep) }

// Succeeds reports whether c may result from earlier by up to 16 calls of [ClusterID.Successor]. For an ID from
// [NewClusterID], that is unlikely within the same second, and negligible later.
func (c ClusterID) Succeeds(earlier ClusterID) bool {
	return c > earlier && c-earlier <= 16*maxSuccessorStep
}

// Provisional returns c, marked so that it is greater than all unmarked IDs. When two clusters merge, the one
// with the smaller ID survives. A node without seeds uses a provisional ID because it bootstraps without
// consulting any other node, so its cluster must not displace one that several nodes have agreed on.
func (c ClusterID) Provisional() ClusterID { return c | provisionalBit }

// IsProvisional reports whether the cluster was bootstrapped by a node without seeds.
func (c ClusterID) IsProvisional() bool { return c&provisionalBit != 0 }

// String returns the ID as 16 hexadecimal digits.
func (c ClusterID) String() string { return formatHex(uint64(c)) }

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

// maxTextLen is the maximum length of a human-readable message from another node.
const maxTextLen = 500

// Sanitize makes text from another node safe to print in logs and on terminals. It truncates the text and
// replaces line breaks and other unprintable characters.
func Sanitize(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return '.'
	}, text[:min(len(text), maxTextLen)])
}
