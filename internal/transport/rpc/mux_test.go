package rpc

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
)

type greeting struct {
	Text string `msgpack:"text"`
}

// greeter is the server of methodGreet.
type greeter struct{ sender string }

const methodGreet Method[greeting, greeting] = 1

const greetingLimit = 64

var errNoText = errors.New("the greeting has no text")

func (g greeter) greet(_ context.Context, q, r *greeting) error {
	if q.Text == "" {
		return errNoText
	}
	r.Text = g.sender
	return nil
}

var greetings = NewMux(greetingLimit, NewRoute(methodGreet, greeter.greet))

func TestMuxServesOtherNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var n network
		a, b := n.add(t, "a"), n.add(t, "b")
		b.Handle(0, KindLease, func(in *Incoming, mayBlock bool) bool {
			if mayBlock {
				greetings.Serve(in, func(c Call) error { return greetings.Dispatch(t.Context(), greeter{in.Addr}, c) })
			}
			return mayBlock
		})
		invoke := func(method uint8, text string) (r greeting, err error) {
			c := Call{Method: method, Request: &greeting{text}, Response: &r}
			_, err = a.Invoke(t.Context(), "b", true, Recipient{Kind: KindLease}, c, greetingLimit)
			return r, err
		}
		if r, err := invoke(uint8(methodGreet), "hello"); err != nil || r.Text != "a" {
			t.Errorf("got %+v, %v; want the sender's name", r, err)
		}
		for _, tt := range []struct {
			method       uint8
			text, reason string
		}{
			{uint8(methodGreet), "", errNoText.Error()},
			{uint8(methodGreet), strings.Repeat("x", greetingLimit), ""},
			{2, "hello", "unknown request type 2"},
		} {
			_, err := invoke(tt.method, tt.text)
			if !errors.As(err, new(*RejectedError)) || !strings.Contains(err.Error(), tt.reason) {
				t.Errorf("method %d with %q: got %v, want a rejection with %q", tt.method, tt.text, err, tt.reason)
			}
		}
	})
}

func TestLocalCallDoesNotAllocate(t *testing.T) {
	var r greeting
	ctx, c := t.Context(), Call{Method: uint8(methodGreet), Request: &greeting{"hello"}, Response: &r}
	allocs := testing.AllocsPerRun(100, func() {
		if err := greetings.Dispatch(ctx, greeter{"self"}, c); err != nil {
			t.Error(err)
		}
	})
	if allocs != 0 || r.Text != "self" {
		t.Errorf("got %+v with %v allocations, want the sender's name with none", r, allocs)
	}
}
