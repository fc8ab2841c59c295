package relay

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/membership/discovery"
)

// roundTrip serves one request, and returns the result that the client sees.
func roundTrip(t *testing.T, r Request, remove func(Request) error) error {
	t.Helper()
	client, member := net.Pipe()
	go func() {
		defer member.Close()
		if err := Serve(member, remove); err != nil {
			t.Error(err)
		}
	}()
	if err := writeMessage(client, r); err != nil {
		t.Fatal(err)
	}
	return readResponse(client)
}

func TestResultsReachTheClient(t *testing.T) {
	for _, test := range []struct{ result, want error }{
		{nil, nil},
		{fmt.Errorf("%w: details", errs.ErrMapMismatch), errs.ErrMapMismatch},
		{errors.Join(errs.ErrNoLeader, errs.ErrUnknownOutcome), errs.ErrUnknownOutcome},
		{errs.ErrClosed, errs.ErrUnknownOutcome},
		{errors.New(strings.Repeat("\xff", maxMessageSize)), errs.ErrUnknownOutcome},
	} {
		got := roundTrip(t, Request{Tags: []uint64{1}}, func(Request) error { return test.result })
		if !errors.Is(got, test.want) {
			t.Errorf("result %.40q arrived as %v, want %v", test.result, got, test.want)
		}
	}
}

func TestIncompleteResponseIsNoSuccess(t *testing.T) {
	var success bytes.Buffer
	if err := writeResponse(&success, nil); err != nil {
		t.Fatal(err)
	}
	responses := []string{"\x00\x00\x00\x01\x80", "\x00\x00\x00\x07\x81\xa4code\x7f"} // no code, and an unknown one
	for n := range success.Len() {
		responses = append(responses, success.String()[:n])
	}
	for _, r := range responses {
		if readResponse(strings.NewReader(r)) == nil {
			t.Errorf("response %q counts as a success", r)
		}
	}
}

func TestInvalidRequestsAreRejected(t *testing.T) {
	for name, r := range map[string]Request{
		"internal map":   {Map: "\x00table", Type: 16, All: true},
		"long name":      {Map: strings.Repeat("m", command.MaxName+1), Type: 16, All: true},
		"long key":       {Type: 16, Keys: []Key{{Encoded: strings.Repeat("k", command.MaxKey+1)}}},
		"too many keys":  {Type: 16, Keys: make([]Key, maxItems+1)},
		"too many tags":  {Tags: make([]uint64, maxItems+1)},
		"no type":        {All: true},
		"a map and tags": {Type: 16, Tags: []uint64{1}},
	} {
		if err := roundTrip(t, r, func(Request) error { return nil }); !isPermanent(err) {
			t.Errorf("%s: got %v, want a permanent error", name, err)
		}
	}
	_, err := readMessage[Request](strings.NewReader("\x7f\xff\xff\xff"))
	if !strings.Contains(fmt.Sprint(err), "max") {
		t.Errorf("a request of 2 GiB: got %v, want an error for its size", err)
	}
}

func TestStalledClientTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, sent := range []string{"\x00\x00", "\x00\x00\x00\x01\x80"} { // half a header, and a whole request
			client, member := net.Pipe()
			go client.Write([]byte(sent))
			if err := Serve(member, accept); !errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("after %q: got %v, want a timeout", sent, err)
			}
		}
	})
}

// A port forward can keep the connection open long after the member has closed it.
func TestClientDoesNotDependOnTheClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial := func(context.Context, string) (net.Conn, error) {
			client, member := net.Pipe()
			go Serve(member, accept)
			return client, nil
		}
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		err := NewClient(discovery.NewSeeds(discovery.Host{}, []string{"n1:6701"}), dial, nil).Ping(ctx)
		if err != nil || ctx.Err() != nil {
			t.Errorf("Ping returned %v, and its context has the error %v", err, ctx.Err())
		}
	})
}

func TestClientReachesTheLastAddressInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial := func(ctx context.Context, addr string) (net.Conn, error) {
			if addr != "g:1" { // it drops packets
				<-ctx.Done()
				return nil, ctx.Err()
			}
			client, member := net.Pipe()
			go Serve(member, accept)
			return client, nil
		}
		seeds := discovery.NewSeeds(discovery.Host{}, strings.Fields("a:1 b:1 c:1 d:1 e:1 f:1 g:1"))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := NewClient(seeds, dial, nil).Ping(ctx); err != nil {
			t.Error(err)
		}
	})
}

func TestSplitRequestsAreValidAndComplete(t *testing.T) {
	for size, count := range map[int]int{0: 3000, 16: 3000, 1000: 100, command.MaxKey: 3} {
		var sent, received []Key
		for i := range count {
			sent = append(sent, Key{strings.Repeat("\xff", size), ^uint64(i)})
		}
		for r := (Request{Type: 16, Keys: sent}); !r.IsEmpty(); {
			first, rest := r.split()
			err := roundTrip(t, first, func(got Request) error {
				received = append(received, got.Keys...)
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
			r = rest
		}
		if !reflect.DeepEqual(received, sent) {
			t.Errorf("%d keys of %d bytes arrived as %d other keys", count, size, len(received))
		}
	}
}

func accept(Request) error { return nil }
