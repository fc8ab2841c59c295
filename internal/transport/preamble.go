package transport

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
)

// All numbers are big endian. The dialing node sends a preamble:
//
//	 0  magic        8  "imdgo" f5 00 ff: no text in any language, no HTTP, TLS or SSH
//	 8  lowest       1  the lowest protocol version that the node speaks
//	 9  highest      1  the highest one
//	10  purpose      1
//	11  reserved     1  written as 0, ignored by the reader
//	12  origin       8  Incarnation of the dialing node
//	20  name        64  name of the dialing node's cluster, filled up with zeros
//	84  checksum     4  CRC32C of bytes 0 to 83
//
// The acceptor sends a reply. Then it uses or closes the connection:
//
//	 0  magic        4  "imd" f5
//	 4  version      1  the version of the connection: the highest that both nodes speak
//	 5  rejection    1  0: admitted
//	 6  lowest       1  the lowest protocol version that the acceptor speaks
//	 7  highest      1  the highest one
//	 8  incarnation  8  current Incarnation of the acceptor
//	16  checksum     4  CRC32C of bytes 0 to 15
//
// If the rejection is WrongName, the name of the acceptor's cluster follows, filled up with zeros
// to 64 bytes.
//
// This format is the same in all versions. A later version may say more after the reply.
const (
	preambleMagic = "imdgo\xf5\x00\xff"
	replyMagic    = "imd\xf5"

	nameAt       = 20
	preambleSize = nameAt + MaxClusterName + 4
	replySize    = 20
)

// The protocol versions that this release speaks. A new form of a message may only be used on
// connections of its version, whatever version the cluster has.
const (
	lowestVersion  = protocol.First
	highestVersion = protocol.Newest
)

// The first message of a client that uses TLS begins with a header: one byte with the type, two
// with the version, and two with the size of the rest.
const (
	tlsHeader    = 5
	tlsHandshake = 22
	tlsMajor     = 3
)

// ErrProtocol is returned if the other side does not use this protocol, or if its reply is damaged.
var ErrProtocol = errors.New("transport: not an imdgo node")

var (
	errMagic    = errors.New("transport: wrong magic number")
	errChecksum = errors.New("transport: wrong checksum")
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Purpose is the purpose of a connection.
type Purpose uint8

// The purposes. Their numbers are part of the protocol: append new ones, and never reorder or reuse
// them.
const (
	Session  Purpose = 1 // everything that two nodes say to each other
	Transfer Purpose = 2 // one snapshot
)

// String returns the purpose as text.
func (p Purpose) String() string {
	switch p {
	case Session:
		return "session"
	case Transfer:
		return "transfer"
	}
	return fmt.Sprintf("purpose %d", uint8(p))
}

func (p Purpose) known() bool { return p == Session || p == Transfer }

// preamble is the first message on every connection. The dialing node sends it.
type preamble struct {
	lowest, highest uint8
	purpose         Purpose
	origin          Incarnation
	name            string // of the dialing node's cluster
}

func (p preamble) encode() []byte {
	b := make([]byte, preambleSize)
	copy(b, preambleMagic)
	b[8], b[9], b[10] = p.lowest, p.highest, byte(p.purpose)
	binary.BigEndian.PutUint64(b[12:], uint64(p.origin))
	copy(b[nameAt:], padName(p.name))
	return addChecksum(b)
}

// readPreamble checks the magic number before it reads the rest, because another program may send
// less and wait. If the client uses TLS, readPreamble reads its whole message: the system may drop
// the reply if something is left unread.
func readPreamble(r io.Reader) (preamble, error) {
	b := make([]byte, preambleSize)
	if _, err := io.ReadFull(r, b[:len(preambleMagic)]); err != nil {
		return preamble{}, err
	}
	switch {
	case b[0] == tlsHandshake && b[1] == tlsMajor:
		_, err := io.CopyN(io.Discard, r, tlsHeader+int64(binary.BigEndian.Uint16(b[3:]))-int64(len(preambleMagic)))
		return preamble{}, cmp.Or(err, errOneSided)
	case string(b[:len(preambleMagic)]) != preambleMagic:
		return preamble{}, errMagic
	}
	if _, err := io.ReadFull(r, b[len(preambleMagic):]); err != nil {
		return preamble{}, err
	}
	if !checksumMatches(b) {
		return preamble{}, errChecksum
	}
	name, err := readName(b[nameAt : nameAt+MaxClusterName])
	return preamble{
		lowest:  b[8],
		highest: b[9],
		purpose: Purpose(b[10]),
		origin:  Incarnation(binary.BigEndian.Uint64(b[12:])),
		name:    name,
	}, err
}

// common returns the highest protocol version that this node and a node that speaks some versions
// have in common, false if there is none.
func common(lowest, highest uint8) (version uint8, ok bool) {
	version = min(highest, highestVersion)
	return version, version >= max(lowest, lowestVersion)
}

// reply is the response to a preamble.
type reply struct {
	version         uint8
	rejection       Rejection
	incarnation     Incarnation
	lowest, highest uint8
}

func (r reply) encode() []byte {
	b := make([]byte, replySize)
	copy(b, replyMagic)
	b[4], b[5], b[6], b[7] = r.version, byte(r.rejection), r.lowest, r.highest
	binary.BigEndian.PutUint64(b[8:], uint64(r.incarnation))
	return addChecksum(b)
}

func readReply(r io.Reader) (reply, error) {
	b := make([]byte, replySize)
	if _, err := io.ReadFull(r, b); err != nil {
		return reply{}, err
	}
	if string(b[:len(replyMagic)]) != replyMagic || !checksumMatches(b) {
		return reply{}, ErrProtocol
	}
	return reply{
		version:     b[4],
		rejection:   Rejection(b[5]),
		incarnation: Incarnation(binary.BigEndian.Uint64(b[8:])),
		lowest:      b[6],
		highest:     b[7],
	}, nil
}

// addChecksum writes the checksum into the last four bytes of b.
func addChecksum(b []byte) []byte {
	body := len(b) - 4
	binary.BigEndian.PutUint32(b[body:], crc32.Checksum(b[:body], castagnoli))
	return b
}

func checksumMatches(b []byte) bool {
	body := len(b) - 4
	return binary.BigEndian.Uint32(b[body:]) == crc32.Checksum(b[:body], castagnoli)
}
