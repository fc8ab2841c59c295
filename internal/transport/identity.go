package transport

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strings"
	"time"
	"unicode"

	"github.com/hashicorp/raft"
)

// hexDigits is the length of an Incarnation or ClusterID as text.
const hexDigits = 16

// Incarnation identifies a node from its start until it loses its log and its votes. After that
// loss, the node could vote twice in one term. It therefore gets a new incarnation and counts as
// another voter. 0 means unknown or any.
type Incarnation uint64

// NewIncarnation returns a random incarnation, never 0.
func NewIncarnation() Incarnation { return Incarnation(random()) }

// ParseIncarnation parses the text of Incarnation.String: exactly 16 lower-case hexadecimal
// digits. It rejects other spellings of the same number. Raft compares addresses as text, so each
// incarnation must have only one spelling.
func ParseIncarnation(s string) (Incarnation, error) {
	var n Incarnation
	for i := range len(s) {
		digit := strings.IndexByte("0123456789abcdef", s[i])
		if digit < 0 {
			return 0, fmt.Errorf("transport: invalid incarnation %q: want lower-case hexadecimal digits", s)
		}
		n = n<<4 | Incarnation(digit)
	}
	if len(s) != hexDigits {
		return 0, fmt.Errorf("transport: invalid incarnation %q: want %d digits", s, hexDigits)
	}
	return n, nil
}

// String returns the incarnation as 16 hexadecimal digits.
func (i Incarnation) String() string { return hexText(uint64(i)) }

// ClusterID identifies a cluster, so that a node with a wrong member list cannot connect two
// clusters. 0 means no cluster yet.
type ClusterID uint64

const (
	// randomBits is the number of random bits in a ClusterID. The bits above them are the second of
	// the founding.
	randomBits = 30
	// maxStep is the maximum difference between a cluster and the next one with its entries.
	maxStep = 1 << 16
	// provisional is set in the ID of a cluster that a node without a list of members has founded.
	provisional = 1 << 63
)

// NewClusterID returns the ID of a cluster that is founded now, never 0. The ID of an older cluster
// is less.
func NewClusterID() ClusterID {
	founded := uint64(time.Now().Unix()) << randomBits
	return ClusterID(max(1, (founded|random()&(1<<randomBits-1))&^provisional))
}

// Successor returns the ID of a cluster that goes on with the entries of this one. It is younger
// than this one. Compared with all others, it is as old.
func (c ClusterID) Successor() ClusterID { return c + 1 + ClusterID(random()%maxStep) }

// Provisional makes the cluster younger than all others. It is for a node without a list of
// members: it founds a cluster without asking anybody, and must not replace a cluster on which
// other nodes have agreed.
func (c ClusterID) Provisional() ClusterID { return c | provisional }

// IsProvisional reports whether a node without a list of members has founded the cluster.
func (c ClusterID) IsProvisional() bool { return c&provisional != 0 }

// String returns the ID as 16 hexadecimal digits.
func (c ClusterID) String() string { return hexText(uint64(c)) }

// hexText does not use package fmt, because every message of Raft needs the text of an incarnation.
func hexText(n uint64) string { return hex.EncodeToString(binary.BigEndian.AppendUint64(nil, n)) }

// random returns a random number other than 0. crypto/rand returns no errors: it ends the process
// if it fails.
func random() uint64 {
	var b [8]byte
	for {
		rand.Read(b[:])
		if n := binary.BigEndian.Uint64(b[:]); n != 0 {
			return n
		}
	}
}

// MaxAddress is the maximum length of a node's address: a name of 253 characters with a port, or an
// IPv6 address with a zone.
const MaxAddress = 300

// CheckAddress returns an error if no node can have this address. Addresses of other nodes become
// parts of IDs, which have the separators / and #.
func CheckAddress(addr string) error {
	if addr == "" || len(addr) > MaxAddress || !isVisible(addr) || strings.ContainsAny(addr, "/#") {
		return fmt.Errorf("%.*q is no address of a node", MaxAddress, addr)
	}
	return nil
}

// maxText is the maximum length of a text that another node has written for people.
const maxText = 500

// Printable returns a text of another node as people may see it, in logs and on terminals: on one
// line, without control characters, and not too long.
func Printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return '.'
	}, text[:min(len(text), maxText)])
}

// Address returns the address of an incarnation in Raft's configuration, as
// host:port/0123456789abcdef.
func Address(addr string, inc Incarnation) raft.ServerAddress {
	return raft.ServerAddress(addr + "/" + inc.String())
}

// SplitAddress splits the result of Address. It does not validate addr, which is empty for a node
// without a port.
func SplitAddress(a raft.ServerAddress) (addr string, inc Incarnation, err error) {
	slash := strings.LastIndexByte(string(a), '/')
	if slash < 0 {
		return "", 0, fmt.Errorf("transport: address %q has no incarnation: want host:port/incarnation", string(a))
	}
	inc, err = ParseIncarnation(string(a[slash+1:]))
	if err != nil {
		return "", 0, fmt.Errorf("transport: address %q: %w", string(a), err)
	}
	return string(a[:slash]), inc, nil
}
