package rpc

import (
	"fmt"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
)

// Method is one of several request types that share a [Kind]. It ties its number on the wire to the types of its
// request and response, so that callers and handlers cannot disagree about them. Numbers start at 1, and are never
// reused.
//
// A request is the number in one byte, followed by Req in MessagePack. A response is Resp in MessagePack.
type Method[Req, Resp any] uint8

// SplitMethod returns the method number and the payload of a request. The number is 0 if the request is empty.
func SplitMethod(body []byte) (number uint8, payload []byte) {
	if len(body) == 0 {
		return 0, nil
	}
	return body[0], body[1:]
}

// UnknownMethod returns the error with which a handler rejects a method of a later release.
func UnknownMethod(number uint8) error { return fmt.Errorf("unknown request type %d", number) }

// methodBody adds the number while the frame is written, which saves a copy of the payload.
type methodBody struct {
	number  uint8
	payload []byte
}

// AppendTo implements [Body].
func (b methodBody) AppendTo(dst []byte) []byte { return append(append(dst, b.number), b.payload...) }

// EncodeRequest returns the body of a request.
func (m Method[Req, Resp]) EncodeRequest(q *Req) (Body, error) {
	payload, err := value.Marshal(q)
	if err != nil {
		return nil, fmt.Errorf("encoding a request: %w", err)
	}
	return methodBody{uint8(m), payload}, nil
}

// DecodeRequest decodes a payload of at most limit bytes, see [SplitMethod]. q must point to a zero value.
func (Method[Req, Resp]) DecodeRequest(payload []byte, limit int, q *Req) error {
	return value.Unmarshal(payload, limit, q)
}

// EncodeResponse returns the body of a response.
func (Method[Req, Resp]) EncodeResponse(r *Resp) ([]byte, error) { return value.Marshal(r) }

// DecodeResponse decodes a body of at most limit bytes. r must point to a zero value.
func (Method[Req, Resp]) DecodeResponse(body []byte, limit int, r *Resp) error {
	return value.Unmarshal(body, limit, r)
}
