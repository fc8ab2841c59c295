package rpc

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// faultyPeer speaks the protocol, but misbehaves as the fuzzer directs.
type faultyPeer struct {
	net.Conn
	id    uint64 // the ID of its last request
	large uint64 // the ID of its last large request
}

// step performs the action encoded in two bytes. It returns false after the last step.
func (p *faultyPeer) step(action, detail byte) bool {
	frame := func(h header, size int) []byte { return frameOf(h, make([]byte, size)) }
	p.id++
	size := int(detail) * 4100 // up to MaxBody
	request := header{typ: typeCall, group: uint16(detail % 3), id: p.id}
	var b []byte
	switch action % 16 {
	case 0:
		b = frame(request, size)
	case 1:
		request.typ = typeOrdered
		b = frame(request, size)
	case 2: // the same request again
		request.id--
		b = frame(request, 10)
	case 3: // a response to a request that may not exist
		b = frame(header{typ: typeResponse, id: uint64(detail)}, size)
	case 4:
		b = frame(header{typ: typeRejection, id: uint64(detail)}, int(detail%2))
	case 5:
		b = frame(header{typ: typePing}, 0)
	case 6:
		b = frame(header{typ: frameType(detail)}, 5)
	case 7: // a frame that is larger than allowed
		b = frame(request, 10)
		binary.BigEndian.PutUint32(b, MaxBody+1+uint32(detail)<<20)
	case 8: // half a frame, and silence
		b = frame(request, size)
		b = b[:len(b)/2]
	case 9:
		time.Sleep(time.Duration(detail) * 100 * time.Millisecond)
		return true
	case 10:
		return false
	case 11: // garbage
		b = []byte{detail, action, detail, action, detail, action, detail}
	case 12: // from sizes that are too small to those that are negative in 32 bits
		p.large = p.id
		b = firstFrame(request.group, p.id, uint32(MaxBody-1+int(detail%64)*4100)|uint32(detail>>6)<<30)
	case 13:
		b = fragmentFrame(p.large, min(size, MaxBody))
	case 14:
		b = frame(header{typ: typeCancel, id: p.large}, int(detail%2))
	case 15:
		b = frame(header{typ: typeAck}, int(detail%2))
	}
	_, err := p.Write(b)
	return err == nil
}

// FuzzPeer connects a node to a misbehaving peer. The node must not crash or exceed its memory limit, and
// must keep serving another node.
func FuzzPeer(f *testing.F) {
	f.Add([]byte{0, 1, 1, 2, 3, 1, 5, 0, 10, 0})
	f.Add([]byte{0, 255, 0, 255, 0, 255, 0, 255, 8, 255, 9, 100})
	f.Add([]byte{1, 3, 1, 4, 2, 0, 7, 9})
	f.Add([]byte{3, 1, 4, 1, 6, 7, 11, 3})
	f.Add([]byte{12, 2, 13, 70, 0, 2, 14, 0, 12, 5, 13, 70, 13, 70})
	f.Add([]byte{15, 0, 15, 0, 12, 130, 13, 1, 14, 0, 12, 4, 9, 255})
	f.Fuzz(func(t *testing.T, steps []byte) {
		synctest.Test(t, func(t *testing.T) {
			const limit = 2 * MaxBody
			n := new(network)
			good, b := n.add(t, "c"), n.add(t, "b", func(c *Config) { c.MaxMemory = limit })
			b.HandleLarge(1, 0, func(req *Incoming, mayBlock bool) bool { // must wait, and never responds
				if mayBlock {
					time.Sleep(time.Minute)
					req.Release()
				}
				return mayBlock
			}, admitAll)
			b.HandleLarge(2, 0, func(req *Incoming, _ bool) bool {
				if b.memory.Load() > limit {
					t.Errorf("requests use %d bytes, which exceeds the memory limit", b.memory.Load())
				}
				return b.echo(req, true)
			}, admitAll)
			nc, _, err := n.dial(transport.NewIncarnation(), "b", false)
			if err != nil {
				t.Fatal(err)
			}
			go func() { _, _ = io.Copy(io.Discard, nc) }()
			if _, err := nc.Write(helloOf(1, "a")); err != nil {
				t.Fatal(err)
			}
			for range 3 { // requests that the peer may or may not respond to
				_ = b.Stream("a", Recipient{}).Send(&Request{Done: func([]byte, error) {}}, false)
			}
			sendNumbered(t, b.Stream("a", Recipient{Group: 1}), 1, MaxBody+1) // and fragments to acknowledge
			p := &faultyPeer{Conn: nc}
			for ; len(steps) >= 2 && len(steps) < 200 && p.step(steps[0], steps[1]); steps = steps[2:] {
				call(t, good, "b", "still there?")
			}
			_ = nc.Close()
			time.Sleep(10 * time.Minute)
			if left := b.memory.Load(); left != 0 {
				t.Errorf("%d bytes are still charged after the connection closed", left)
			}
		})
	})
}

// helloOf returns the encoded hello of a node with no previous connection.
func helloOf(connSeq uint64, addr string) []byte {
	return hello{connSeq, 0, 0, addr}.appendTo(nil)
}

// The addresses in a hello become node names, which end up in IDs, logs and events.
func TestHelloAddressesAreValidated(t *testing.T) {
	for _, h := range []hello{{addr: "a\nb"}, {addr: "\x1b"}, {addr: ""}, {addr: "a/b"}} {
		if got, err := readHello(bytes.NewReader(h.appendTo(nil))); !errors.Is(err, errMalformed) || got != (hello{}) {
			t.Errorf("%+v decoded to %+v, %v; want errMalformed", h, got, err)
		}
	}
}
