package transport

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/panics"
)

// Port is the TCP port of a node. It accepts, checks and distributes inbound connections, and it
// dials other nodes. Close closes all of its connections.
type Port struct {
	cfg          Config
	ctx          context.Context // ends when Close begins
	stop         context.CancelFunc
	pending      *pending
	foreign      *foreign
	refused      *refused // by TLS
	incompatible *refused // because of the protocol version
	blocked      obstacles
	counts       counts
	running      panics.Group // the accept loop and the goroutine of each inbound connection, which also runs Serve

	// guards the fields below; do not close connections or call functions of Config while you hold
	// it
	mu      sync.Mutex
	closed  bool
	conns   map[*conn]struct{}
	inbound int // admitted inbound connections
}

// Open returns a new Port. If cfg.Listener is set, the Port accepts connections and closes the
// listener at its end.
func Open(cfg Config) *Port {
	p := &Port{cfg: cfg.withDefaults(), conns: make(map[*conn]struct{})}
	p.pending = newPending(p.cfg.MaxHandshakes)
	p.foreign = newForeign(p.cfg.ClusterName, p.cfg.Logger)
	p.refused = newRefused(p.cfg.TLS, p.cfg.Logger)
	p.incompatible = newIncompatible(p.cfg.Logger)
	p.blocked.at = make(map[string]obstacle)
	p.running.Fail = cfg.Fail
	p.ctx, p.stop = context.WithCancel(context.Background())
	if p.cfg.Listener != nil {
		p.running.Go(p.accept)
	}
	return p
}

// Close stops accepting connections and closes all connections. Running calls of Dial fail. Close
// waits for all goroutines of the Port, including those in Config.Serve. Close can be called
// several times, and each call waits.
func (p *Port) Close() error {
	err := p.stopAccepting()
	for _, c := range p.openConns() {
		c.disconnect()
	}
	p.running.Wait()
	return err
}

// Connections counts the connections with other nodes.
type Connections struct {
	Open int // at the moment
	// Malformed and Rejected are the connections from others that have failed at their beginning,
	// because no imdgo node has opened them, or because the two nodes do not belong together.
	// Excess are those beyond the maximum number.
	Malformed, Rejected, Excess uint64
}

type counts struct{ malformed, rejected, excess atomic.Uint64 }

// Connections returns the counts of this moment.
func (p *Port) Connections() Connections {
	return Connections{
		Open:      len(p.openConns()),
		Malformed: p.counts.malformed.Load(),
		Rejected:  p.counts.rejected.Load(),
		Excess:    p.counts.excess.Load(),
	}
}

// CertificateExpiry returns when the certificate of this node expires, zero if there is none, or if
// the node has not shown one yet.
func (p *Port) CertificateExpiry() time.Time {
	if p.cfg.TLS == nil || p.cfg.TLS.expiry.Load() == 0 {
		return time.Time{}
	}
	return time.Unix(p.cfg.TLS.expiry.Load(), 0)
}

// stopAccepting closes the listener. After it, the Port gets no new connections.
// p.conns has the existing ones.
func (p *Port) stopAccepting() error {
	first := p.markClosed()
	p.stop()
	if first && p.cfg.Listener != nil {
		return p.cfg.Listener.Close()
	}
	return nil
}

// markClosed reports whether the Port was open.
func (p *Port) markClosed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	open := !p.closed
	p.closed = true
	return open
}

func (p *Port) openConns() (conns []*conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		conns = append(conns, c)
	}
	return conns
}

// track adds nc to the connections that Close disconnects. If the Port is closed, track closes nc
// and returns nil.
func (p *Port) track(nc net.Conn) *conn {
	c := &conn{Conn: nc, socket: nc, port: p}
	if !p.add(c) {
		_ = nc.Close()
		return nil
	}
	return c
}

// add returns false if the Port is closed.
func (p *Port) add(c *conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.closed {
		p.conns[c] = struct{}{}
	}
	return !p.closed
}

func (p *Port) untrack(c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if delete(p.conns, c); c.accepted {
		p.inbound--
	}
}

// reserve counts an inbound connection until it is closed. It returns false if the limit is
// reached.
func (p *Port) reserve(c *conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.inbound >= p.cfg.MaxConns {
		return false
	}
	p.inbound++
	c.accepted = true
	return true
}
