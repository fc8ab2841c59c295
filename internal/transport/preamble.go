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

// The handshake format is the same in all protocol versions, though a later version may send more after the
// reply. All numbers are big endian. The dialer sends a preamble:
//
//	 0  magic        8  "imdgo" f5 00 ff, which is not valid text, HTTP, TLS or SSH
//	 8  lowest       1  the dialer's lowest protocol version
//	 9  highest      1  the dialer's highest protocol version
//	10  purpose      1
//	11  reserved     1  written as 0, ignored by the reader
//	12  origin       8  the dialer's Incarnation
//	20  name        64  the dialer's cluster name, zero-padded
//	84  checksum     4  CRC32C of bytes 0 to 83
//
// The acceptor sends a reply, and then uses or closes the connection:
//
//	 0  magic        4  "imd" f5
//	 4  version      1  the negotiated version: the highest that both support
//	 5  rejection    1  0 if admitted
//	 6  lowest       1  the acceptor's lowest protocol version
//	 7  highest      1  the acceptor's highest protocol version
//	 8  incarnation  8  the acceptor's current Incarnation
//	16  checksum     4  CRC32C of bytes 0 to 15
//
// If the rejection is WrongClusterName, the acceptor's cluster name follows, zero-padded to 64 bytes.
const (
	preambleMagic = "imdgo\xf5\x00\xff"
	replyMagic    = "imd\xf5"

	nameOffset   = 20
	preambleSize = nameOffset + MaxClusterName + 4
	replySize    = 20
)

// The range of protocol versions that this release supports. A new message format may be sent only on a
// connection that has negotiated a version with that format, even if the cluster as a whole already uses that
// version.
const (
	lowestVersion  = protocol.First
	highestVersion = protocol.Newest
)

// A TLS client's first record starts with a header: a one-byte type, a two-byte version and a two-byte
// length.
const (
	tlsHeaderSize = 5
	tlsHandshake  = 22 // record type of a handshake
	tlsMajor      = 3  // first byte of the version
)

// ErrProtocol is returned if the remote side does not speak this protocol, or its reply is corrupt.
var ErrProtocol = errors.New("transport: not an imdgo node")

var (
	errMagic    = errors.New("transport: invalid magic number")
	errChecksum = errors.New("transport: checksum mismatch")
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Purpose tells the acceptor what a connection will be used for.
type Purpose uint8

// These values are part of the wire protocol: append new ones, and never reorder or reuse them.
const (
	PurposeRPC      Purpose = 1 // the multiplexed RPCs between two nodes
	PurposeTransfer Purpose = 2 // one snapshot
	PurposeClient   Purpose = 3 // one request of a client, which is not a node
)

// String returns the name of the purpose.
func (p Purpose) String() string {
	switch p {
	case PurposeRPC:
		return "rpc"
	case PurposeTransfer:
		return "transfer"
	case PurposeClient:
		return "client"
	}
	return fmt.Sprintf("connection type %d", uint8(p))
}

func (p Purpose) known() bool { return PurposeRPC <= p && p <= PurposeClient }

// preamble is the first message on every connection, sent by the dialer.
type preamble struct {
	lowest, highest uint8 // the range of protocol versions that the dialer supports
	purpose         Purpose
	origin          Incarnation // the dialer's incarnation
	clusterName     string      // the dialer's cluster name
}

func (p preamble) encode() []byte {
	b := make([]byte, preambleSize)
	copy(b, preambleMagic)
	b[8] = p.lowest
	b[9] = p.highest
	b[10] = byte(p.purpose)
	binary.BigEndian.PutUint64(b[12:], uint64(p.origin))
	copy(b[nameOffset:], padClusterName(p.clusterName))
	return addChecksum(b)
}

// readPreamble reads and validates a preamble. It checks the magic number before reading the rest, because a
// client of another protocol may send fewer bytes than a preamble and then wait. If the client speaks TLS,
// readPreamble consumes its whole record, because the kernel may drop the reply if the socket is closed with
// unread data.
func readPreamble(r io.Reader) (preamble, error) {
	b := make([]byte, preambleSize)
	if _, err := io.ReadFull(r, b[:len(preambleMagic)]); err != nil {
		return preamble{}, err
	}
	switch {
	case b[0] == tlsHandshake && b[1] == tlsMajor:
		_, err := io.CopyN(io.Discard, r, tlsHeaderSize+int64(binary.BigEndian.Uint16(b[3:]))-int64(len(preambleMagic)))
		return preamble{}, cmp.Or(err, errTLSMismatch)
	case string(b[:len(preambleMagic)]) != preambleMagic:
		return preamble{}, errMagic
	}
	if _, err := io.ReadFull(r, b[len(preambleMagic):]); err != nil {
		return preamble{}, err
	}
	if !checksumMatches(b) {
		return preamble{}, errChecksum
	}
	name, err := parseClusterName(b[nameOffset : nameOffset+MaxClusterName])
	return preamble{
		lowest:      b[8],
		highest:     b[9],
		purpose:     Purpose(b[10]),
		origin:      Incarnation(binary.BigEndian.Uint64(b[12:])),
		clusterName: name,
	}, err
}

// negotiateVersion returns the highest locally supported protocol version between lowest and highest. It
// returns false if there is none.
func negotiateVersion(lowest, highest uint8) (version uint8, ok bool) {
	version = min(highest, highestVersion)
	return version, version >= max(lowest, lowestVersion)
}

// reply is the response to a preamble.
type reply struct {
	version         uint8 // the negotiated protocol version
	status          Rejection
	incarnation     Incarnation // the acceptor's incarnation
	lowest, highest uint8       // the range of protocol versions that the acceptor supports
}

func (r reply) encode() []byte {
	b := make([]byte, replySize)
	copy(b, replyMagic)
	b[4] = r.version
	b[5] = byte(r.status)
	b[6] = r.lowest
	b[7] = r.highest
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
		status:      Rejection(b[5]),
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
