package discovery

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// slowLookupTimeout bounds a lookup in the background. A silent name server costs 5 s for each search domain.
const slowLookupTimeout = time.Minute

// A Patient is the system's resolver and its TCP network, for callers with short deadlines.
//
// Suppose that the first name server in resolv.conf is down. The resolver turns to the second after 5 s, but a dial
// has only 1 s, and the next one starts over with the first server. So a Patient repeats a lookup that has timed out in
// the background, and gives its result to later callers. It does that for twice as long as the lookup has taken, so
// that one lost packet makes no response stale.
type Patient struct {
	*net.Resolver
	transport.TCP

	ctx     context.Context
	cancel  context.CancelFunc
	lookups panics.Group

	mu   sync.Mutex // guards slow
	slow map[question]slowAnswer
}

type question struct {
	name  string
	isSRV bool
}

// slowAnswer is the result of a lookup in the background. It is zero while that runs.
type slowAnswer struct {
	ips     []netip.Addr
	cname   string
	records []*net.SRV
	expiry  time.Time
}

// NewPatient returns a Patient that asks r. The caller must close it.
func NewPatient(r *net.Resolver) *Patient {
	p := &Patient{Resolver: r, slow: make(map[question]slowAnswer)}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p
}

// Close cancels the lookups in the background. It does not wait, because Go's resolver may notice that only after 5 s.
func (p *Patient) Close() { p.cancel() }

// LookupNetIP implements [Resolver], for the network "ip".
func (p *Patient) LookupNetIP(ctx context.Context, _, host string) ([]netip.Addr, error) {
	q := question{name: host}
	if a, ok := p.answer(q); ok {
		return a.ips, nil
	}
	ips, err := p.Resolver.LookupNetIP(ctx, "ip", host)
	p.repeatAfter(err, q)
	return ips, err
}

// LookupSRV implements [Resolver], for a complete name.
func (p *Patient) LookupSRV(ctx context.Context, _, _, name string) (string, []*net.SRV, error) {
	q := question{name: name, isSRV: true}
	if a, ok := p.answer(q); ok {
		return a.cname, a.records, nil
	}
	cname, records, err := p.Resolver.LookupSRV(ctx, "", "", name)
	p.repeatAfter(err, q)
	return cname, records, err
}

// Dial implements [transport.Network].
func (p *Patient) Dial(ctx context.Context, addr string) (net.Conn, error) {
	host, _, _ := net.SplitHostPort(addr)
	q := question{name: host}
	if _, ok := p.answer(q); ok {
		return transport.ResolvingNetwork{Network: p.TCP, Lookup: Host{Resolver: p}.Resolve}.Dial(ctx, addr)
	}
	conn, err := p.TCP.Dial(ctx, addr)
	p.repeatAfter(err, q)
	return conn, err
}

func (p *Patient) answer(q question) (slowAnswer, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	a := p.slow[q]
	return a, time.Now().Before(a.expiry)
}

// repeatAfter asks q in the background if err is the timeout of a lookup, unless that happens already.
func (p *Patient) repeatAfter(err error, q question) {
	if dns, ok := errors.AsType[*net.DNSError](err); !ok || !dns.IsTimeout {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for other, a := range p.slow {
		if !a.expiry.IsZero() && time.Now().After(a.expiry) {
			delete(p.slow, other)
		}
	}
	if _, exists := p.slow[q]; !exists {
		p.slow[q] = slowAnswer{}
		p.lookups.Go(func() { p.ask(q) })
	}
}

func (p *Patient) ask(q question) {
	ctx, cancel := context.WithTimeout(p.ctx, slowLookupTimeout)
	defer cancel()
	start := time.Now()
	var a slowAnswer
	if q.isSRV {
		a.cname, a.records, _ = p.Resolver.LookupSRV(ctx, "", "", q.name) // the callers report their own errors
	} else {
		a.ips, _ = p.Resolver.LookupNetIP(ctx, "ip", q.name)
	}
	a.expiry = start
	if len(a.ips)+len(a.records) > 0 {
		a.expiry = start.Add(3 * time.Since(start))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.slow[q] = a
}
