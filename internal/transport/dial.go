package transport

import (
	"context"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/inelpandzic/imdgo/internal/panics"
)

// Dial connects to the node at addr, for a purpose of this node's incarnation self. ctx limits the
// whole call, and Config.HandshakeTimeout limits the exchange of preamble and reply. If the error
// is nil, the other node has admitted the connection, and the connection has no deadline. Dial
// returns a *RejectedError if the other node rejected the connection, ErrProtocol if the other side
// is not an imdgo node, and net.ErrClosed if the Port is closed. All other errors come from ctx or
// from the network.
func (p *Port) Dial(parent context.Context, addr string, purpose Purpose,
	self Incarnation) (net.Conn, Greeting, error) {
	ctx, cancel := context.WithCancel(parent)
	defer cancel()
	defer context.AfterFunc(p.ctx, cancel)()

	c, g, err := p.connect(ctx, addr, Greeting{Purpose: purpose, Self: self})
	switch {
	case err == nil:
		return c, g, nil
	case p.ctx.Err() != nil:
		err = net.ErrClosed
	case parent.Err() != nil:
		err = parent.Err() // err is only the symptom: a closed connection or a socket timeout
	}
	return nil, g, fmt.Errorf("transport: dial %s: %w", addr, err)
}

func (p *Port) connect(ctx context.Context, addr string, g Greeting) (*conn, Greeting, error) {
	nc, err := p.cfg.Network.Dial(ctx, addr)
	if err != nil {
		p.noteHandshake(addr, nil)
		return nil, g, err
	}
	c := p.track(nc)
	if c == nil {
		return nil, g, net.ErrClosed
	}
	err = p.greet(ctx, c, addr, &g)
	if p.noteHandshake(addr, err); err != nil {
		_ = c.Close()
		return nil, g, err
	}
	return c, g, nil
}

// greet runs the handshake of TLS, sends the preamble, and completes the greeting with the reply.
func (p *Port) greet(ctx context.Context, c *conn, addr string, g *Greeting) error {
	_ = c.SetDeadline(time.Now().Add(p.cfg.HandshakeTimeout))
	stopWatch := panics.AfterEnd(p.cfg.Fail, ctx, c.disconnect)
	var r reply
	var name string
	err := p.cfg.TLS.dial(c, addr)
	if err == nil {
		r, name, err = exchange(c, preamble{lowestVersion, highestVersion, g.Purpose, g.Self, p.cfg.ClusterName})
	}
	if !stopWatch() { // ctx has ended: the connection is disconnected, now or in a moment
		return ctx.Err()
	}
	if r.rejection == OneSidedTLS {
		err = errOneSided
	}
	if err != nil {
		err = ExplainValidity(err)
		p.refused.record(addr, err)
		return err
	}
	p.foreign.answered(addr, c.RemoteAddr(), name)
	if r.rejection == WrongVersion {
		p.incompatible.add(addr, versionError(addr, r.lowest, r.highest))
	}
	if r.rejection != Admitted {
		return &RejectedError{Addr: addr, Reason: r.rejection, cluster: name}
	}
	p.pending.admitted(c.RemoteAddr())
	g.Version, g.Peer = r.version, r.incarnation
	return c.SetDeadline(time.Time{})
}

// exchange sends the preamble, and reads the reply. If the other node rejects the name of this
// node's cluster, exchange also returns the name of its own.
func exchange(c *conn, pre preamble) (r reply, name string, err error) {
	// If the write fails, the reason may still arrive: the other node has refused this node's
	// certificate.
	_, _ = c.Write(pre.encode())
	if r, err = readReply(c); err != nil || r.rejection != WrongName {
		return r, "", err
	}
	b := make([]byte, MaxClusterName)
	if _, err = io.ReadFull(c, b); err == nil {
		name, err = readName(b)
	}
	return r, name, err
}
