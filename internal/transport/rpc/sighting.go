package rpc

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// Suppose that b and c have taken each other's names from stale DNS records, and that those are then corrected. Each
// name now leads to the wrong node. Once the connections broke, nobody could reach b or c, although both are running.
//
// A running node keeps its IP address, so the others remember that, and dial it if the name fails. They need not know
// whether the name is wrong or its record. They always try the name first, so it still belongs to the process that it
// resolves to. Two nodes that have never been connected cannot reach each other while the records of both are wrong.

const (
	// maxSightings is the number of sightings beyond which a pool forgets the nodes that it no longer talks to.
	maxSightings = 256
	// transferDialTimeout bounds a dial, because after a network partition TCP may wait a minute before it retries. It
	// is generous, because a slow node must still be able to transfer its replicas to other nodes.
	transferDialTimeout = 4 * helloTimeout
)

var errNotSighted = errors.New("node is not at its last IP address")

// A sighting is the IP address at which a node with a host name has last responded, or from which it has connected.
type sighting struct {
	addr        string
	incarnation transport.Incarnation
	failedAt    time.Time // of the first dial that has failed since the last success
}

// recordDialed records that a dial has reached the named node on nc.
func (p *Pool) recordDialed(nc net.Conn, name string, remote transport.Incarnation) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.setSightingLocked(name, sighting{addr: nc.RemoteAddr().String(), incarnation: remote})
}

// recordAccepted records that the named node has opened nc. The source of nc may be a proxy or another interface, so it
// does not replace a known address of that incarnation.
func (p *Pool) recordAccepted(nc net.Conn, name string, remote transport.Incarnation) {
	host, _, hostErr := net.SplitHostPort(nc.RemoteAddr().String())
	_, port, portErr := net.SplitHostPort(name)
	if hostErr != nil || portErr != nil {
		return // the network is not TCP
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	addr := net.JoinHostPort(host, port)
	if known := p.sightings[name]; known.incarnation == remote {
		addr = known.addr
	}
	p.setSightingLocked(name, sighting{addr: addr, incarnation: remote})
}

// setSightingLocked records s, unless dialing it would be the same as dialing name. p.mu must be held.
func (p *Pool) setSightingLocked(name string, s sighting) {
	_, err := netip.ParseAddrPort(name)
	isHostName := err != nil
	if !isHostName || s.addr == name || p.cfg.DialAt == nil {
		return
	}
	if len(p.sightings) >= maxSightings {
		maps.DeleteFunc(p.sightings, func(other string, _ sighting) bool { return p.peers[other] == nil })
	}
	p.sightings[name] = s
}

func (p *Pool) sighting(name string) (s sighting, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s, ok = p.sightings[name]
	return s, ok
}

// dialSighting is like Config.Dial, but connects only to the incarnation that was last sighted.
func (p *Pool) dialSighting(ctx context.Context, name string, transfer bool) (net.Conn, transport.Incarnation, error) {
	s, ok := p.sighting(name)
	if !ok {
		return nil, 0, errNotSighted
	}
	nc, remote, err := p.cfg.DialAt(ctx, name, s.addr, transfer)
	if err != nil {
		p.recordMiss(name, s, transport.IsMismatch(err))
		return nil, 0, fmt.Errorf("%w: %w", errNotSighted, err)
	}
	if remote != s.incarnation {
		_ = nc.Close()
		p.recordMiss(name, s, true)
		return nil, 0, errNotSighted
	}
	p.recordDialed(nc, name, remote)
	return nc, remote, nil
}

// recordMiss records that a dial of s has failed. It forgets an address that another process has taken, or that has
// been failing for [peerTTL].
func (p *Pool) recordMiss(name string, s sighting, isTaken bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.sightings[name] != s { // it has changed during the dial
		return
	}
	if s.failedAt.IsZero() {
		s.failedAt = time.Now()
	}
	if isTaken || time.Since(s.failedAt) > peerTTL {
		delete(p.sightings, name)
		return
	}
	p.sightings[name] = s
}

// seek dials the sighting of pr, after its name has failed. It does so in the background, because a silent address must
// not delay the next dial of the name.
func (pr *peer) seek() {
	if _, ok := pr.pool.sighting(pr.addr); !ok {
		return
	}
	wasSeeking := pr.isSeeking.Swap(true)
	if wasSeeking {
		return
	}
	pr.pool.startFor(pr, func() {
		defer pr.isSeeking.Store(false)
		_ = pr.pool.dial(pr, bySighting) // callers get the error of the name, which is the one to fix
	})
}

// dialTransfer opens a connection for a transfer. It returns the result of dialing name, unless that misses the
// incarnation want, and the sighting of name does not.
func (p *Pool) dialTransfer(ctx context.Context, name string,
	want transport.Incarnation) (net.Conn, transport.Incarnation, error) {
	nameCtx, cancel := context.WithTimeout(ctx, transferDialTimeout)
	defer cancel()
	nc, remote, err := p.cfg.Dial(nameCtx, name, true)
	if err == nil && remote == want {
		return nc, remote, nil
	}
	if s, ok := p.sighting(name); !ok || s.incarnation != want {
		return nc, remote, err
	}
	sightingCtx, cancel := context.WithTimeout(ctx, transferDialTimeout) // the name may have used up its time
	defer cancel()
	sighted, found, sightingErr := p.dialSighting(sightingCtx, name, true)
	if sightingErr != nil {
		return nc, remote, err
	}
	if err == nil {
		_ = nc.Close()
	}
	return sighted, found, nil
}
