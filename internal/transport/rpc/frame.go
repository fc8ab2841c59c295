package rpc

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// A frame is a 16-byte header followed by a body. Numbers are big endian.
//
//	0  size   4  length of the body
//	4  type   1
//	5  kind   1  requests only
//	6  group  2  requests only
//	8  id     8  request ID, echoed in the response
const headerSize = 16

// MaxBody is the maximum size of a frame's body, and so of a call, a notification or a response. [Stream]
// requests can be larger, because they are fragmented. At 25 Mbit/s, a frame of this size delays the next one
// by 0.1 s. Much larger frames would delay heartbeats enough to depose the leader.
const MaxBody = 300 << 10

// frameType identifies the type of a frame. The values are part of the wire protocol: append new ones, and
// never reorder or reuse them.
type frameType uint8

const (
	typeCall    frameType = iota + 1 // a request
	typeOrdered                      // a request that is handled after the previous one of its group and kind
	typeResponse
	typeRejection // a Code and a message instead of a response
	typePing
	typePong
	typeTransfer     // the request of a Pool.Transfer; its id holds the content size
	typeNotification // like typeOrdered, but gets no response
	typeLarge        // the start of a typeOrdered request above maxUnfragmented; see fragment.go
	typeFragment     // the next part of that request
	typeCancel       // the rest of that request will not be sent
	typeAck          // acknowledges one typeLarge or typeFragment frame
)

type header struct {
	size  int
	typ   frameType
	kind  Kind
	group uint16
	id    uint64
}

// appendHeader appends a frame header. The caller must append the body and then call finishFrame.
func appendHeader(dst []byte, h header) []byte {
	dst = append(dst, 0, 0, 0, 0, byte(h.typ), byte(h.kind))
	dst = binary.BigEndian.AppendUint16(dst, h.group)
	return binary.BigEndian.AppendUint64(dst, h.id)
}

// finishFrame fills in the size of the frame that starts at b[offset]. If the body is too large, it removes
// the frame and returns an error.
func finishFrame(b []byte, offset int) ([]byte, error) {
	size := len(b) - offset - headerSize
	if size > MaxBody {
		return b[:offset], fmt.Errorf("%w: %d bytes (max %d)", ErrTooLarge, size, MaxBody)
	}
	binary.BigEndian.PutUint32(b[offset:], uint32(size))
	return b, nil
}

func parseHeader(b []byte) (header, error) {
	h := header{int(binary.BigEndian.Uint32(b)), frameType(b[4]), Kind(b[5]), binary.BigEndian.Uint16(b[6:]),
		binary.BigEndian.Uint64(b[8:])}
	if uint(h.size) > MaxBody || h.typ < typeCall || h.typ > typeAck { // a 32-bit size can be negative
		return h, fmt.Errorf("%w: invalid type %d or size %d", errMalformed, h.typ, h.size)
	}
	return h, nil
}

var (
	// ErrTooLarge is returned for a call or notification larger than MaxBody. The request was not sent.
	ErrTooLarge = errors.New("request too large")
	// ErrClosed is returned after the pool has been closed.
	ErrClosed = errors.New("connection pool is closed")
	// ErrWrongIncarnation is returned if the peer is not the incarnation that the request is addressed to.
	ErrWrongIncarnation = errors.New("the node has restarted with a new incarnation")
	// ErrUnreachable is returned if the peer cannot be dialed.
	ErrUnreachable = errors.New("the node cannot be reached")

	// ErrHandshake is returned if the peer admits a connection, but then closes it, or does not dial back.
	ErrHandshake = errors.New("RPC handshake failed")
	// ErrDuplicateAddress is returned if the peer advertises the same address as this node.
	ErrDuplicateAddress = errors.New("another process has the same address as this node")
	// ErrSelf is returned if an address leads to this node itself.
	ErrSelf = errors.New("dialed self")

	errMalformed = errors.New("malformed frame")
)

// RejectedError is returned if the peer rejected a request.
type RejectedError struct {
	Code Code
	Text string
}

// Error returns the peer's message.
func (e *RejectedError) Error() string { return e.Text }

// A Code is the reason for a rejection. The values are part of the wire protocol: append new ones, and
// never reorder or reuse them.
type Code uint8

const (
	// Failed means that the request was handled and failed.
	Failed Code = iota + 1
	// Busy means that the node is handling too many requests.
	Busy
	// NoGroup means that the node is not in the group, or has no handler for the request's kind.
	NoGroup
)

func parseRejection(b []byte) *RejectedError {
	if len(b) == 0 {
		return &RejectedError{Failed, "rejected"}
	}
	return &RejectedError{Code(b[0]), transport.Sanitize(string(b[1:]))}
}
