package rpc

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/testutil/golden"
	"github.com/inelpandzic/imdgo/internal/transport"
)

func TestGoldenFrames(t *testing.T) {
	h := hello{connSeq: 1, prevConnSeq: 2, origin: 3, addr: "a:1"}
	if got, err := readHello(bytes.NewReader(golden.Bytes(t, "hello", h.appendTo(nil)))); got != h {
		t.Errorf("readHello() = %+v, %v; want the encoded hello", got, err)
	}
	want := header{size: 4, typ: typeOrdered, kind: 5, group: 6, id: 7}
	frame, _ := finishFrame(append(appendHeader(nil, want), "body"...), 0) // it is small enough
	if got, err := parseHeader(golden.Bytes(t, "frame", frame)); got != want {
		t.Errorf("parseHeader() = %+v, %v; want the encoded header", got, err)
	}
	golden.Bytes(t, "numbers", fmt.Appendln(nil, typeCall, typeOrdered, typeResponse, typeRejection, typePing, typePong,
		typeTransfer, typeNotification, Failed, Busy, NoGroup, MaxBody))
}

// The frames of a large request that is canceled after its first fragment, and an acknowledgement.
func TestGoldenFragments(t *testing.T) {
	f := fragmenter{window: 4 * fragmentsPerWindow}
	f.add(header{kind: 5, group: 6, id: 7}, bytes.Repeat([]byte("body"), MaxBody))
	outstanding := map[uint64]*Request{7: {}}
	frames := f.appendNext(nil, outstanding)
	f.unacked = 0
	frames = f.appendNext(f.appendNext(frames, outstanding), nil)
	golden.Bytes(t, "fragments", appendHeader(frames, header{typ: typeAck}))
}

func TestGoldenMethod(t *testing.T) {
	want, got := "request", ""
	body, err := EncodeRequest(7, &want)
	if err != nil {
		t.Fatal(err)
	}
	number, payload := SplitMethod(golden.Bytes(t, "method", body.AppendTo(nil)))
	if err := Decode(payload, MaxBody, &got); number != 7 || got != want {
		t.Errorf("decoded method %d with %q, error %v; want method 7 and the encoded request", number, got, err)
	}
	if number, _ := SplitMethod(nil); number != 0 {
		t.Errorf("an empty request has the method %d, want 0", number)
	}
}

// recordingConn records what is written to it, and reads a fixed response.
type recordingConn struct {
	net.Conn
	response io.Reader
	written  bytes.Buffer
}

func (c *recordingConn) Read(b []byte) (int, error)     { return c.response.Read(b) }
func (c *recordingConn) Write(b []byte) (int, error)    { return c.written.Write(b) }
func (*recordingConn) SetReadDeadline(time.Time) error  { return nil }
func (*recordingConn) SetWriteDeadline(time.Time) error { return nil }
func (*recordingConn) Close() error                     { return nil }

// The bytes of a dedicated connection, which carries a snapshot.
func TestGoldenTransfer(t *testing.T) {
	response, _ := finishFrame(append(appendHeader(nil, header{typ: typeResponse}), "done"...), 0) // it is small enough
	c := &recordingConn{response: bytes.NewReader(response)}
	p := &Pool{ctx: t.Context(), cfg: Config{Addr: "a:1", Self: 3,
		Dial: func(context.Context, string, bool) (net.Conn, transport.Incarnation, error) { return c, 4, nil }}}
	to := Recipient{Kind: 5, Group: 6}
	got, err := p.Transfer(t.Context(), "b:2", to, Bytes("body"), strings.NewReader("data"), 4)
	if string(got) != "done" {
		t.Errorf("Transfer() = %q, %v; want the response", got, err)
	}
	golden.Bytes(t, "transfer", c.written.Bytes())
}
