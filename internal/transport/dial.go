package transport

import (
	"context"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/inelpandzic/imdgo/internal/panics"
)

// Dial connects to the node at addr, identifying this node as the incarnation self. The context bounds the
// whole call, and Config.HandshakeTimeout bounds the handshake. The returned connection has no deadline.
//
// Dial returns a [*RejectedError] if the remote node rejects the connection, [ErrProtocol] if it is not an
// imdgo node, [ErrRefused] if nothing listens at addr, and [net.ErrClosed] if the Port is closed. Any other error
// comes from the context, TLS or the network.
func (p *Port) Dial(ctx context.Context, addr string, purpose Purpose, self Incarnation) (net.Conn, ConnInfo, error) {
	return p.DialAt(ctx, addr, addr, purpose, self)
}

// DialAt is like [Port.Dial], but connects to the network address at. The certificate must still be valid for addr.
func (p *Port) DialAt(parent context.Context, addr, at string, purpose Purpose,
	self Incarnation) (net.Conn, ConnInfo, error) {
	ctx, cancel := context.WithCancel(parent)
	defer cancel()
	defer context.AfterFunc(p.ctx, cancel)()

	c, info, err := p.connect(ctx, addr, at, ConnInfo{Purpose: purpose, Self: self})
	switch {
	case err == nil:
		return c, info, nil
	case p.ctx.Err() != nil:
		err = net.ErrClosed
	case parent.Err() != nil:
		err = parent.Err() // report the cause rather than the resulting closed connection or timeout
	}
	return nil, info, fmt.Errorf("transport: dial %s: %w", addr, err)
}

func (p *Port) connect(ctx context.Context, addr, at string, info ConnInfo) (*conn, ConnInfo, error) {
	record := func(err error) {
		if at == addr { // another address says nothing about the process that addr leads to
			p.recordHandshake(addr, err)
		}
	}
	nc, err := dialNetwork(ctx, p.cfg.Network, at)
	if err != nil {
		record(nil) // no process is listening, so there is no handshake failure to report
		return nil, info, classifyDialError(err)
	}
	c := p.track(nc)
	if c == nil {
		return nil, info, net.ErrClosed
	}
	err = p.dialHandshake(ctx, c, addr, &info)
	record(err)
	if err != nil {
		_ = c.Close()
		return nil, info, err
	}
	return c, info, nil
}

// dialHandshake runs the TLS handshake, sends the preamble, and completes info from the reply.
func (p *Port) dialHandshake(ctx context.Context, c *conn, addr string, info *ConnInfo) error {
	_ = c.SetDeadline(time.Now().Add(p.cfg.HandshakeTimeout))
	stop := panics.AfterDone(p.cfg.Fail, ctx, c.disconnect)
	var r reply
	var clusterName string
	err := p.cfg.TLS.dial(c, addr)
	if err == nil {
		r, clusterName, err = exchange(c,
			preamble{lowestVersion, highestVersion, info.Purpose, info.Self, p.cfg.ClusterName})
	}
	if !stop() { // ctx is done, so the connection is being disconnected
		return ctx.Err()
	}
	if r.status == TLSMismatch {
		err = errTLSMismatch
	}
	if err != nil {
		err = AnnotateCertValidity(err)
		p.tlsRejections.recordTLS(addr, err)
		return err
	}
	p.clusterMismatches.recordDial(addr, c.RemoteAddr(), clusterName)
	if r.status == WrongVersion {
		p.versionRejections.add(addr, versionError(addr, r.lowest, r.highest))
	}
	if r.status != Admitted {
		return &RejectedError{Addr: addr, Reason: r.status, cluster: clusterName}
	}
	p.pending.markKnown(c.RemoteAddr())
	info.Version = r.version
	info.Peer = r.incarnation
	return c.SetDeadline(time.Time{})
}

// exchange sends the preamble and reads the reply. If the reply's status is WrongClusterName, it also
// returns the remote cluster name.
func exchange(c *conn, pre preamble) (r reply, clusterName string, err error) {
	// If the write fails because the remote node rejected our certificate, the read returns the reason.
	_, _ = c.Write(pre.encode())
	r, err = readReply(c)
	if err != nil || r.status != WrongClusterName {
		return r, "", err
	}
	b := make([]byte, MaxClusterName)
	_, err = io.ReadFull(c, b)
	if err == nil {
		clusterName, err = parseClusterName(b)
	}
	return r, clusterName, err
}
