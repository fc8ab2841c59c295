package transport

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/panics"
)

// A Port is a node's TCP endpoint. It accepts, validates and dispatches inbound connections, and dials
// other nodes.
type Port struct {
	cfg               Config
	ctx               context.Context // canceled by Close
	stop              context.CancelFunc
	pending           *pendingHandshakes
	clusterMismatches *clusterMismatches
	tlsRejections     *rejectionLog
	versionRejections *rejectionLog
	failures          handshakeFailures
	counts            rejectionCounts
	goroutines        panics.Group // the accept loop, and one goroutine per inbound connection

	// mu guards the fields below. Do not close connections or call Config's functions while holding it.
	mu      sync.Mutex
	closed  bool
	conns   map[*conn]struct{}
	nodes   quota
	clients quota
}

// A quota is the number of further inbound connections that may be admitted. Nodes and clients each have their own, so
// that clients cannot lock out a node.
type quota struct{ free int }

// Open returns a new Port. If cfg.Listener is set, the Port starts accepting connections and takes
// ownership of the listener.
func Open(cfg Config) *Port {
	p := &Port{cfg: cfg.withDefaults(), conns: make(map[*conn]struct{})}
	p.nodes.free = p.cfg.MaxConns
	p.clients.free = MaxClients
	p.pending = newPendingHandshakes(p.cfg.MaxHandshakes)
	p.clusterMismatches = newClusterMismatches(p.cfg.ClusterName, p.cfg.Logger)
	p.tlsRejections = newTLSRejectionLog(p.cfg.TLS, p.cfg.Logger)
	p.versionRejections = newVersionRejectionLog(p.cfg.Logger)
	p.failures.byAddr = make(map[string]handshakeFailure)
	p.goroutines.Fail = cfg.Fail
	p.ctx, p.stop = context.WithCancel(context.Background())
	if p.cfg.Listener != nil {
		p.goroutines.Go(p.accept)
	}
	return p
}

// Close stops accepting, closes all connections and fails any Dial in progress. It waits for all of the
// Port's goroutines, including those in Config.Serve. It may be called more than once, and every call
// waits.
func (p *Port) Close() error {
	err := p.stopAccepting()
	for _, c := range p.openConns() {
		c.disconnect()
	}
	p.goroutines.Wait()
	return err
}

// ConnStats holds a Port's connection statistics.
type ConnStats struct {
	Open int // number of open connections, inbound and outbound
	// These count the inbound connections that were not admitted. Malformed counts those that did not send
	// a valid preamble, Excess those that exceeded their quota, and Rejected those that were rejected
	// for any other reason.
	Malformed, Rejected, Excess uint64
}

// rejectionCounts holds the counters behind ConnStats.
type rejectionCounts struct{ malformed, rejected, excess atomic.Uint64 }

// ConnStats returns the current connection statistics.
func (p *Port) ConnStats() ConnStats {
	return ConnStats{
		Open:      len(p.openConns()),
		Malformed: p.counts.malformed.Load(),
		Rejected:  p.counts.rejected.Load(),
		Excess:    p.counts.excess.Load(),
	}
}

// CertificateExpiry returns when the node's certificate expires. It returns the zero time if there is no
// certificate, or none has been presented yet.
func (p *Port) CertificateExpiry() time.Time {
	if p.cfg.TLS == nil || p.cfg.TLS.expiry.Load() == 0 {
		return time.Time{}
	}
	return time.Unix(p.cfg.TLS.expiry.Load(), 0)
}

// stopAccepting closes the listener. Afterwards, no connections are added to p.conns.
func (p *Port) stopAccepting() error {
	first := p.markClosed()
	p.stop()
	if first && p.cfg.Listener != nil {
		return p.cfg.Listener.Close()
	}
	return nil
}

// markClosed marks the Port as closed and reports whether it was open.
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
	added := p.add(c)
	if !added {
		_ = nc.Close()
		return nil
	}
	return c
}

// add inserts c into p.conns. It returns false if the Port is closed.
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
	delete(p.conns, c)
	if c.quota != nil {
		c.quota.free++
	}
}

// reserveInbound counts c against its quota until it is closed. It returns false if that is exhausted.
func (p *Port) reserveInbound(c *conn, purpose Purpose) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	q := &p.nodes
	if purpose == PurposeClient {
		q = &p.clients
	}
	if q.free == 0 {
		return false
	}
	q.free--
	c.quota = q
	return true
}
