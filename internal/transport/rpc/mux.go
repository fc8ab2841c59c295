package rpc

import (
	"context"
	"fmt"
	"reflect"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
)

// A Mux serves the methods of one [Kind]: it decodes a request, calls the method's handler, and encodes the response.
// The handlers are the methods of S, which holds what they need to know about one request.
//
// Authorization and headers differ from kind to kind, so a Mux leaves them to its user, who checks a [Call] and
// builds its S between Serve and Dispatch.
type Mux[S any] struct {
	maxSize int
	routes  map[uint8]Route[S] // by method number
}

// A Route binds a method to its handler.
type Route[S any] struct {
	number            uint8
	request, response reflect.Type
	handle            func(S, context.Context, Call) error
}

// NewMux returns a Mux that accepts requests of at most maxSize bytes.
func NewMux[S any](maxSize int, routes ...Route[S]) *Mux[S] {
	m := &Mux[S]{maxSize: maxSize, routes: make(map[uint8]Route[S], len(routes))}
	for _, r := range routes {
		m.routes[r.number] = r
	}
	return m
}

// NewRoute binds method to a handler, which fills in the empty response.
func NewRoute[S, Req, Resp any](method Method[Req, Resp], handle func(S, context.Context, *Req, *Resp) error) Route[S] {
	return newRoute(uint8(method), handle)
}

// newRoute is the body of NewRoute. Q and R are always pointers, so the compiler generates its code once per S, and
// not once per method.
//
//go:noinline
func newRoute[S, Q, R any](number uint8, handle func(S, context.Context, Q, R) error) Route[S] {
	return Route[S]{
		number:   number,
		request:  reflect.TypeFor[Q]().Elem(),
		response: reflect.TypeFor[R]().Elem(),
		handle: func(s S, ctx context.Context, c Call) error {
			return handle(s, ctx, c.Request.(Q), c.Response.(R))
		},
	}
}

// Serve responds to a request from another node. It passes the decoded request to handle, which should call Dispatch.
// If handle returns an error, Serve rejects the request. Serve may block.
func (m *Mux[S]) Serve(in *Incoming, handle func(Call) error) {
	c, err := m.Decode(in.Body)
	if err == nil {
		err = handle(c)
	}
	var body []byte
	if err == nil {
		body, err = value.Marshal(c.Response)
	}
	if err != nil {
		in.Reject(Failed, err)
		return
	}
	in.Respond(body, true)
}

// Decode returns the call that the body of a request describes.
func (m *Mux[S]) Decode(body []byte) (Call, error) {
	number, payload := SplitMethod(body)
	route, ok := m.routes[number]
	if !ok { // such as a method of a later release
		return Call{}, fmt.Errorf("unknown request type %d", number)
	}
	q := reflect.New(route.request).Interface()
	r := reflect.New(route.response).Interface()
	return Call{Method: number, Request: q, Response: r}, Decode(payload, m.maxSize, q)
}

// Dispatch calls the handler of c's method, which must have a route. A node calls itself through Dispatch alone,
// which neither encodes nor allocates.
func (m *Mux[S]) Dispatch(ctx context.Context, s S, c Call) error {
	return m.routes[c.Method].handle(s, ctx, c)
}
