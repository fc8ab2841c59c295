package rpc

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// maxSightings bounds the sightings of a pool, because host names may come and go.
const maxSightings = 256

var errNotSighted = errors.New("node is not at its last IP address")

// A sighting is the IP address at which a node with a host name has last responded, or from which it has connected.
//
// A running node keeps its IP address, but its name can stop leading to it: either the record is wrong, or the node
// has taken the name from a stale one. Nobody can tell which, and it does not matter if the others dial the sighting.
// They always try the name first, so a name still belongs to the process that it resolves to.
type sighting struct {
	addr        string
	incarnation transport.Incarnation
	failedAt    time.Time // of the first dial that has failed since the last success
}

// recordSighting records that nc leads to the given node.
func (p *Pool) recordSighting(nc net.Conn, name string, remote transport.Incarnation, isInbound bool) {
	addr := nc.RemoteAddr().String()
	if isInbound {
		host, _, _ := net.SplitHostPort(addr)
		_, port, _ := net.SplitHostPort(name)
		addr = net.JoinHostPort(host, port)
	}
	if _, err := netip.ParseAddrPort(name); err == nil || addr == name || p.cfg.DialAt == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	old, isKnown := p.sightings[name]
	if !isKnown && len(p.sightings) >= maxSightings {
		clear(p.sightings)
	}
	if isInbound && old.incarnation == remote { // the source may be a proxy, or another interface
		addr = old.addr
	}
	p.sightings[name] = sighting{addr: addr, incarnation: remote}
}

func (p *Pool) sighting(name string) (s sighting, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s, ok = p.sightings[name]
	return s, ok
}

// dialSighting is like Config.Dial, but connects only to the incarnation that was last sighted. It forgets an address
// that has passed to another node, or has been failing for [peerTTL].
func (p *Pool) dialSighting(ctx context.Context, name string, transfer bool) (net.Conn, transport.Incarnation, error) {
	s, ok := p.sighting(name)
	if !ok {
		return nil, 0, errNotSighted
	}
	nc, remote, err := p.cfg.DialAt(ctx, name, s.addr, transfer)
	if err == nil && remote == s.incarnation {
		p.recordSighting(nc, name, remote, false)
		return nc, remote, nil
	}
	if err == nil {
		_ = nc.Close()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.sightings[name] != s:
	case err == nil, transport.IsMismatch(err), !s.failedAt.IsZero() && time.Since(s.failedAt) > peerTTL:
		delete(p.sightings, name)
	case s.failedAt.IsZero():
		s.failedAt = time.Now()
		p.sightings[name] = s
	}
	return nil, 0, errNotSighted
}

// seek dials the sighting of pr in the background, after its name has failed. A failure there is no evidence of
// anything, and must not delay the next dial of the name.
func (pr *peer) seek() {
	if _, ok := pr.pool.sighting(pr.addr); ok && pr.isSeeking.CompareAndSwap(false, true) {
		pr.pool.startFor(pr, func() {
			defer pr.isSeeking.Store(false)
			_ = pr.pool.dial(pr, true)
		})
	}
}

// transferDialTimeout bounds a dial, because after a network partition TCP may wait a minute before it retries. It is
// generous, because a slow node must still be able to transfer its replicas to other nodes.
const transferDialTimeout = 4 * helloTimeout

// dialTransfer opens a connection for a transfer. It returns the result of dialing name, unless that misses the
// incarnation want, and its sighting does not.
func (p *Pool) dialTransfer(ctx context.Context, name string,
	want transport.Incarnation) (net.Conn, transport.Incarnation, error) {
	nameCtx, cancel := context.WithTimeout(ctx, transferDialTimeout)
	defer cancel()
	nc, remote, err := p.cfg.Dial(nameCtx, name, true)
	if s, _ := p.sighting(name); want == 0 || s.incarnation != want || (err == nil && remote == want) {
		return nc, remote, err
	}
	ctx, cancel = context.WithTimeout(ctx, transferDialTimeout) // the name may have used up its time
	defer cancel()
	sighted, found, sightingErr := p.dialSighting(ctx, name, true)
	if sightingErr != nil {
		return nc, remote, err
	}
	if err == nil {
		_ = nc.Close()
	}
	return sighted, found, nil
}
