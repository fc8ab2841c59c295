package rpc

import (
	"context"
	"fmt"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
)

// Method is one of several request types that share a [Kind]. Its value is the method number on the wire, and
// its type parameters are the request and response types, so that callers and handlers cannot disagree about
// them. Numbers start at 1, and are never reused.
//
// A request consists of the one-byte method number, followed by Req in MessagePack. A response is Resp in
// MessagePack.
//
// Keep generic functions that take a Method small. The compiler instantiates them once per method, with
// long symbol names that include both message types, which increases the size of every binary.
type Method[Req, Resp any] uint8

// Messages returns an empty request and an empty response.
func (Method[Req, Resp]) Messages() (*Req, *Resp) { return new(Req), new(Resp) }

// A Call is one call of a [Method], on the caller's node or on the receiver's.
type Call struct {
	Method   uint8
	Request  any // a pointer to the method's request
	Response any // a pointer to its response, which is empty until the call is served
}

// Invoke sends c's request as [Pool.RoundTrip] does, and decodes a response of at most maxSize bytes into c.
func (p *Pool) Invoke(ctx context.Context, addr string, isAdvertised bool, to Recipient, c Call,
	maxSize int) (Sender, error) {
	body, err := EncodeRequest(c.Method, c.Request)
	if err != nil {
		return Sender{}, err
	}
	encoded, from, err := p.RoundTrip(ctx, addr, isAdvertised, to, body)
	if err != nil {
		return Sender{}, err
	}
	return from, Decode(encoded, maxSize, c.Response)
}

// SplitMethod returns the method number and the payload of a request. The number is 0 if the request is empty.
func SplitMethod(body []byte) (number uint8, payload []byte) {
	if len(body) == 0 {
		return 0, nil
	}
	return body[0], body[1:]
}

// methodBody is a Body that prepends the method number to the payload while the frame is written, which
// avoids copying the payload.
type methodBody struct {
	number  uint8
	payload []byte
}

// AppendTo implements [Body].
func (b methodBody) AppendTo(dst []byte) []byte { return append(append(dst, b.number), b.payload...) }

// EncodeRequest encodes req as the body of a request with the given method number.
func EncodeRequest(number uint8, req any) (Body, error) {
	payload, err := value.Marshal(req)
	if err != nil {
		return nil, fmt.Errorf("encoding a request: %w", err)
	}
	return methodBody{number, payload}, nil
}

// Decode decodes a method's request or response of at most limit bytes. message must point to a zero value.
func Decode(payload []byte, limit int, message any) error {
	return value.Unmarshal(payload, limit, message)
}
