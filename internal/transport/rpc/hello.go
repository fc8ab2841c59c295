package rpc

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// helloHeaderSize is the size of a hello without its addresses.
const helloHeaderSize = 28

// hello is the first message that each side sends on an RPC connection.
type hello struct {
	connSeq     uint64 // sequence number of this connection; 0 if the dialer only wants the peer's addr
	prevConnSeq uint64 // sequence number of the sender's previous connection
	origin      uint64 // see Sender.Origin
	addr        string // the sender's advertised address, which is also its name
	dialAddr    string // where to dial the sender; differs from addr if it has moved
}

func (p *Pool) hello(connSeq, prevConnSeq uint64) hello {
	dialAddr := p.cfg.DialAddr
	if dialAddr == "" {
		dialAddr = p.cfg.Addr
	}
	return hello{connSeq, prevConnSeq, cmp.Or(p.cfg.Origin, uint64(p.cfg.Self)), p.cfg.Addr, dialAddr}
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
		err = p.verify(nc, other.addr, other.dialAddr)
	}
	return other, err
}

// verify checks that the certificate of the peer on nc is valid for all of addrs. Callers must verify the
// peer's name as well as its dial address. Otherwise a node could use its own certificate to impersonate
// any other node.
func (p *Pool) verify(nc net.Conn, addrs ...string) (err error) {
	for i, addr := range addrs {
		if err == nil && p.cfg.Verify != nil && !slices.Contains(addrs[:i], addr) {
			err = p.cfg.Verify(nc, addr)
		}
	}
	return err
}

func (h hello) appendTo(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, h.connSeq)
	b = binary.BigEndian.AppendUint64(b, h.prevConnSeq)
	b = binary.BigEndian.AppendUint64(b, h.origin)
	b = binary.BigEndian.AppendUint16(b, uint16(len(h.addr)))
	b = binary.BigEndian.AppendUint16(b, uint16(len(h.dialAddr)))
	return append(append(b, h.addr...), h.dialAddr...)
}

// readHello reads a peer's hello. It validates the addresses, because they are later printed in logs, events
// and terminal output.
func readHello(r io.Reader) (h hello, err error) {
	var b [helloHeaderSize]byte
	if _, err := io.ReadFull(r, b[:]); err != nil {
		return h, err
	}
	fields := codec.Reader{Rest: b[:]}
	h = hello{connSeq: fields.Uint64("attempt"), prevConnSeq: fields.Uint64("lost"), origin: fields.Uint64("origin")}
	addr := fields.Uint16("address")
	dialAddr := fields.Uint16("dial address")
	if addr > transport.MaxAddress || dialAddr > transport.MaxAddress {
		return h, fmt.Errorf("%w: address too long (%d and %d bytes)", errMalformed, addr, dialAddr)
	}
	names := make([]byte, addr+dialAddr)
	if _, err := io.ReadFull(r, names); err != nil {
		return h, err
	}
	h.addr = string(names[:addr])
	h.dialAddr = string(names[addr:])
	if err := errors.Join(transport.CheckAddress(h.addr), transport.CheckAddress(h.dialAddr)); err != nil {
		return hello{}, fmt.Errorf("%w: %w", errMalformed, err)
	}
	return h, nil
}
