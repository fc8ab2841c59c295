package rpc

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// helloHeaderSize is the size of a hello without its address.
const helloHeaderSize = 26

// hello is the first message that each side sends on an RPC connection.
type hello struct {
	connSeq     uint64 // sequence number of this connection; 0 if the dialer only wants the peer's addr
	prevConnSeq uint64 // sequence number of the sender's previous connection
	origin      uint64 // see Sender.Origin
	addr        string // the sender's advertised address, which is also its name
}

func (p *Pool) hello(connSeq, prevConnSeq uint64) hello {
	return hello{connSeq, prevConnSeq, cmp.Or(p.cfg.Origin, uint64(p.cfg.Self)), p.cfg.Addr}
}

// exchangeHellos sends a hello on an outbound connection and returns the peer's.
func exchangeHellos(nc net.Conn, local hello) (other hello, err error) {
	_ = nc.SetDeadline(time.Now().Add(helloTimeout))
	if _, err := nc.Write(local.appendTo(nil)); err != nil {
		return other, err
	}
	other, err = readHello(nc)
	if err != nil {
		return other, err
	}
	_ = nc.SetDeadline(time.Time{}) // fails if the peer has hung up in order to dial back
	return other, nil
}

// acceptHello reads the hello on an inbound connection and verifies its addresses. r must read from nc.
func (p *Pool) acceptHello(nc net.Conn, r io.Reader) (other hello, err error) {
	other, err = readHello(r)
	if err == nil {
		err = p.verify(nc, other.addr)
	}
	return other, err
}

// verify checks that the certificate of the peer on nc is valid for addr.
func (p *Pool) verify(nc net.Conn, addr string) error {
	if p.cfg.Verify == nil {
		return nil
	}
	return p.cfg.Verify(nc, addr)
}

func (h hello) appendTo(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, h.connSeq)
	b = binary.BigEndian.AppendUint64(b, h.prevConnSeq)
	b = binary.BigEndian.AppendUint64(b, h.origin)
	b = binary.BigEndian.AppendUint16(b, uint16(len(h.addr)))
	return append(b, h.addr...)
}

// readHello reads a peer's hello. It validates the address, because it is later printed in logs, events
// and terminal output.
func readHello(r io.Reader) (h hello, err error) {
	var b [helloHeaderSize]byte
	if _, err := io.ReadFull(r, b[:]); err != nil {
		return h, err
	}
	fields := codec.Reader{Rest: b[:]}
	h = hello{connSeq: fields.Uint64("attempt"), prevConnSeq: fields.Uint64("lost"), origin: fields.Uint64("origin")}
	size := fields.Uint16("address")
	if size > transport.MaxAddress {
		return h, fmt.Errorf("%w: address too long (%d bytes)", errMalformed, size)
	}
	addr := make([]byte, size)
	if _, err := io.ReadFull(r, addr); err != nil {
		return h, err
	}
	h.addr = string(addr)
	if err := transport.CheckAddress(h.addr); err != nil {
		return hello{}, fmt.Errorf("%w: %w", errMalformed, err)
	}
	return h, nil
}
