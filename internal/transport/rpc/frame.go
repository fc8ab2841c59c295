package rpc

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// A frame is a head of 16 bytes and a body. Numbers are big endian.
//
//	0  size   4  of the body
//	4  type   1
//	5  kind   1  of a request
//	6  group  2  of a request
//	8  id     8  of a request, which its answer repeats
const headSize = 16

// MaxBody is the maximum size of a frame's body, and so of a call, a notice and a response. Larger
// requests of a [Stream] are fragmented. At 25 Mbit/s, a frame of this size delays the next one by
// 0.1 s. Frames of 1 MiB delayed the heartbeats so much that followers deposed their leader.
const MaxBody = 300 << 10

// frameType says what a frame is. The numbers are part of the protocol: append new ones, and never
// reorder or reuse them.
type frameType uint8

const (
	typeCall    frameType = iota + 1 // a request
	typeOrdered                      // a request that is handled after the previous one of its group and kind
	typeAnswer
	typeRefusal // a code and a text in place of an answer
	typePing
	typePong
	typeTransfer // the first frame of a transfer; its id is the size of the content
	typeNotice   // like typeOrdered, but it gets no answer
	typeLarge    // the start of a typeOrdered request above MaxBody; see fragment.go
	typeFragment // the next part of that request
	typeCancel   // the rest of that request will not be sent
	typeAck      // acknowledges one typeLarge or typeFragment frame
)

type head struct {
	size  int
	typ   frameType
	kind  Kind
	group uint16
	id    uint64
}

// appendHead appends a head. finish must follow when the body has been appended.
func appendHead(dst []byte, h head) []byte {
	dst = append(dst, 0, 0, 0, 0, byte(h.typ), byte(h.kind))
	dst = binary.BigEndian.AppendUint16(dst, h.group)
	return binary.BigEndian.AppendUint64(dst, h.id)
}

// finish writes the size of the frame that begins at an offset of b. If the body is too long, it
// removes the frame.
func finish(b []byte, at int) ([]byte, error) {
	size := len(b) - at - headSize
	if size > MaxBody {
		return b[:at], fmt.Errorf("%w: %d bytes, the maximum is %d", ErrTooLarge, size, MaxBody)
	}
	binary.BigEndian.PutUint32(b[at:], uint32(size))
	return b, nil
}

func parseHead(b []byte) (head, error) {
	h := head{int(binary.BigEndian.Uint32(b)), frameType(b[4]), Kind(b[5]), binary.BigEndian.Uint16(b[6:]),
		binary.BigEndian.Uint64(b[8:])}
	if uint(h.size) > MaxBody || h.typ < typeCall || h.typ > typeAck { // a 32-bit size can be negative
		return h, fmt.Errorf("%w: a frame of type %d with %d bytes", errMalformed, h.typ, h.size)
	}
	return h, nil
}

var (
	// ErrTooLarge is returned for a call or notice above MaxBody. It has not been sent.
	ErrTooLarge = errors.New("the request is too large")
	// ErrClosed is returned when this node closes.
	ErrClosed = errors.New("this node's sessions are closed")
	// ErrGone is returned if the other node is another incarnation now.
	ErrGone = errors.New("the node has begun another incarnation")
	// ErrUnreachable is returned if the other node cannot be dialed.
	ErrUnreachable = errors.New("the node cannot be reached")

	// ErrSameAddress is returned if the node at an address has the same address as this one.
	ErrSameAddress = errors.New("another process has the same address as this node")
	// ErrMoved is returned if a node is not at its address any more, because another one answers
	// there.
	ErrMoved = errors.New("has moved")
	// ErrSelf is returned if an address leads to this node itself.
	ErrSelf = errors.New("no other node")

	errMalformed = errors.New("malformed frame")
)

// RefusedError is returned if the other node has refused a request.
type RefusedError struct {
	Code Code
	Text string
}

// Error returns the text.
func (e *RefusedError) Error() string { return e.Text }

// Code is the reason of a refusal. The numbers are part of the protocol: append new ones, and never
// reorder or reuse them.
type Code uint8

const (
	// Failed means that the request was handled, and has failed.
	Failed Code = iota + 1
	// Busy means that the node handles too many requests at the moment.
	Busy
	// NoGroup means that the node has no part in the group, or does not know such a request.
	NoGroup
)

func parseRefusal(b []byte) *RefusedError {
	if len(b) == 0 {
		return &RefusedError{Failed, "refused"}
	}
	return &RefusedError{Code(b[0]), transport.Printable(string(b[1:]))}
}
