package transport

import (
	"errors"
	"net"
	"time"

	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	minAcceptBackoff = 5 * time.Millisecond
	maxAcceptBackoff = time.Second
)

// accept runs the accept loop until the Port is closed. It retries after every error, because errors such
// as file descriptor exhaustion or a connection reset are temporary.
func (p *Port) accept() {
	var backoff time.Duration
	for {
		nc, err := p.cfg.Listener.Accept()
		if p.ctx.Err() != nil {
			if err == nil {
				_ = nc.Close()
			}
			return
		}
		if err != nil {
			backoff = min(max(2*backoff, minAcceptBackoff), maxAcceptBackoff)
			p.cfg.Logger.Debug("failed to accept connection", "error", err, "retry_in", backoff)
			wait.Sleep(p.ctx, backoff)
			continue
		}
		backoff = 0
		p.startHandshake(nc)
	}
}

// startHandshake registers an accepted connection as a pending handshake and starts its goroutine.
func (p *Port) startHandshake(nc net.Conn) {
	c := p.track(nc)
	if c == nil {
		return
	}
	h := p.pending.add(c, p.ctx.Done())
	if h == nil {
		_ = c.Close()
		return
	}
	p.goroutines.Go(func() { p.handle(c, h) })
}

// handle runs the handshake of an inbound connection and passes the connection to Config.Serve.
func (p *Port) handle(c *conn, h *handshake) {
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(p.cfg.HandshakeTimeout))
	info, ok := p.acceptHandshake(c)
	wasPending := p.pending.finish(h) // even if the handshake failed, to free its slot
	if !wasPending || !ok {
		return
	}
	if info.Purpose != PurposeClient { // the hosts of many clients would displace those of the nodes
		p.pending.markKnown(c.RemoteAddr())
	}
	_ = c.SetDeadline(time.Time{})
	p.cfg.Serve(info, c)
}

// acceptHandshake runs the TLS handshake, reads the preamble and sends the reply. It reports whether the
// connection was admitted. The handshake stays pending until the reply is written, because a client can
// also stall it by not reading the reply.
func (p *Port) acceptHandshake(c *conn) (info ConnInfo, ok bool) {
	var pre preamble
	err := p.cfg.TLS.accept(c)
	if err == nil {
		pre, err = readPreamble(c)
	}
	if err != nil {
		p.cfg.Logger.Debug("inbound handshake failed", "from", c.RemoteAddr(), "error", err)
		rejected := p.tlsRejections.recordTLS(hostOf(c.RemoteAddr().String()), err)
		if !rejected {
			p.counts.malformed.Add(1)
		}
		if errors.Is(err, errTLSMismatch) {
			// Best effort: the client may have disconnected.
			_, _ = c.socket.Write(reply{version: highestVersion, status: TLSMismatch}.encode())
		}
		return info, false
	}
	info = ConnInfo{Purpose: pre.purpose, Peer: pre.origin, Self: p.cfg.Identity()}
	status := p.admit(c, pre, &info)
	if status == Busy {
		p.counts.excess.Add(1)
	} else if status != Admitted {
		p.counts.rejected.Add(1)
	}
	if status != Admitted {
		p.cfg.Logger.Debug("rejected connection", "from", c.RemoteAddr(), "purpose", pre.purpose, "reason", status)
	}
	b := reply{info.Version, status, info.Self, lowestVersion, highestVersion}.encode()
	if status == WrongVersion && pre.clusterName == p.cfg.ClusterName {
		host := hostOf(c.RemoteAddr().String())
		p.versionRejections.add(host, versionError(host, pre.lowest, pre.highest))
	}
	if status == WrongClusterName {
		p.clusterMismatches.recordInbound(c.RemoteAddr(), pre.clusterName)
		b = append(b, padClusterName(p.cfg.ClusterName)...)
	}
	_, err = c.Write(b)
	return info, err == nil && status == Admitted
}

// admit decides whether to admit a connection, and stores the negotiated version in info.
func (p *Port) admit(c *conn, pre preamble, info *ConnInfo) Rejection {
	version, ok := negotiateVersion(pre.lowest, pre.highest)
	info.Version = version
	switch {
	case !ok:
		return WrongVersion
	case pre.clusterName != p.cfg.ClusterName:
		return WrongClusterName
	case !pre.purpose.known():
		return UnknownPurpose
	case info.Self == 0:
		return NotReady
	}
	reserved := p.reserveInbound(c, pre.purpose)
	if !reserved {
		return Busy
	}
	return Admitted
}

// Verify checks that the remote node's certificate is valid for addr, the address that the node claims.
// Without this check, a node with any valid certificate could impersonate any other node. Both sides check,
// because only one of them dials. The check is skipped if the tls.Config has ClientCAs that differ from its
// RootCAs.
func (p *Port) Verify(nc net.Conn, addr string) error {
	err := p.cfg.TLS.verify(nc.(*conn), addr)
	if err != nil {
		p.tlsRejections.recordTLS(hostOf(nc.RemoteAddr().String()), err) // log the socket's address: addr may be forged
	}
	return err
}
