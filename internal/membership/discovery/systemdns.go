package discovery

// Suppose that the first name server in resolv.conf is down. The resolver turns to the second after 5 s, but a dial has
// only 1 s, and the next dial starts over with the first server. No node could ever reach another by name.
//
// So a lookup that has timed out is repeated in the background, and later callers get its answer. They get it only for
// twice as long as the lookup has taken, so that one lost packet does not make answers stale.

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/guard"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// slowLookupTimeout bounds a lookup in the background. A silent name server costs 5 s for each search domain.
	slowLookupTimeout = time.Minute
	// canceledLookupTimeout bounds the wait for a canceled lookup. Some lookups on Windows cannot be interrupted.
	canceledLookupTimeout = 5 * time.Second
)

// SystemDNS is the system's resolver and the network that dials by it, for callers with short deadlines. It does not
// apply to a resolver of the application. New does not wait for a slow lookup, so the node's name can then be late.
type SystemDNS struct {
	transport.Network
	resolver fullResolver

	ctx     context.Context // of the lookups in the background
	cancel  context.CancelFunc
	lookups panics.Group

	mu      sync.Mutex // guards the fields below
	running map[question]bool
	answers map[question]answer
}

// fullResolver is the part of [*net.Resolver] that this package uses.
type fullResolver interface {
	Resolver
	LookupCNAME(ctx context.Context, host string) (string, error)
}

type recordType int

const (
	typeIP recordType = iota
	typeSRV
	typeCNAME
)

type question struct {
	typ  recordType
	name string
}

type answer struct {
	ips      []netip.Addr
	services []*net.SRV
	cname    string
	expiry   time.Time
}

func (a answer) isFresh() bool { return time.Now().Before(a.expiry) }

// NewSystemDNS returns a SystemDNS that resolves like [net.DefaultResolver], and dials TCP. The caller must close it.
func NewSystemDNS() *SystemDNS {
	return newSystemDNS(interruptible(net.DefaultResolver), transport.TCP{})
}

func newSystemDNS(r fullResolver, n transport.Network) *SystemDNS {
	ctx, cancel := context.WithCancel(context.Background())
	return &SystemDNS{
		Network:  n,
		resolver: r,
		ctx:      ctx,
		cancel:   cancel,
		running:  make(map[question]bool),
		answers:  make(map[question]answer),
	}
}

// interruptible returns a copy of r that closes its sockets when a lookup is canceled. Go's resolver would notice that
// only at the timeout of its current query.
func interruptible(r *net.Resolver) *net.Resolver {
	dial := r.Dial
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	dialInterruptible := func(ctx context.Context, network, server string) (net.Conn, error) {
		conn, err := dial(ctx, network, server)
		if err != nil {
			return nil, err
		}
		ignore := func(error) {}               // the resolver calls Close too, so it meets the same panic
		panics.AfterDone(ignore, ctx, func() { // the resolver cancels ctx after each query
			if errors.Is(ctx.Err(), context.Canceled) { // at a deadline, the read must fail with a timeout instead
				_ = conn.Close() // the resolver may have closed it already
			}
		})
		return conn, nil
	}
	return &net.Resolver{PreferGo: r.PreferGo, StrictErrors: r.StrictErrors, Dial: dialInterruptible}
}

// Close cancels the lookups in the background, and waits for them.
func (s *SystemDNS) Close() {
	s.lookups.Close()
	s.cancel()
	wait.WithTimeout(canceledLookupTimeout, s.lookups.Wait)
}

// LookupNetIP implements [Resolver] for the network "ip".
func (s *SystemDNS) LookupNetIP(ctx context.Context, _, host string) ([]netip.Addr, error) {
	a, err := s.lookup(ctx, question{typeIP, host})
	return a.ips, err
}

// LookupSRV implements [Resolver] for a name that includes its service and protocol.
func (s *SystemDNS) LookupSRV(ctx context.Context, _, _, name string) (string, []*net.SRV, error) {
	a, err := s.lookup(ctx, question{typeSRV, name})
	return a.cname, a.services, err
}

// LookupCNAME returns the canonical name of host.
func (s *SystemDNS) LookupCNAME(ctx context.Context, host string) (string, error) {
	a, err := s.lookup(ctx, question{typeCNAME, host})
	return a.cname, err
}

// Dial implements [transport.Network]. While DNS is quick, it leaves the lookup to the network, which tries IPv4 and
// IPv6 addresses concurrently.
func (s *SystemDNS) Dial(ctx context.Context, addr string) (net.Conn, error) {
	host, _, _ := net.SplitHostPort(addr) // the network rejects an invalid address
	q := question{typeIP, host}
	if s.kept(q).isFresh() {
		network := transport.ResolvingNetwork{Network: s.Network, Lookup: Host{Resolver: s}.Resolve}
		return network.Dial(ctx, addr)
	}
	conn, err := s.Network.Dial(ctx, addr)
	if isLookupTimeout(err) {
		s.repeat(q)
	}
	return conn, err
}

func (s *SystemDNS) lookup(ctx context.Context, q question) (answer, error) {
	kept := s.kept(q)
	if kept.isFresh() {
		return kept, nil
	}
	a, err := s.ask(ctx, q)
	if isLookupTimeout(err) {
		s.repeat(q)
	}
	return a, err
}

func isLookupTimeout(err error) bool {
	dns, ok := errors.AsType[*net.DNSError](err)
	return ok && dns.IsTimeout
}

// ask passes q to the resolver, which the application may have customized.
func (s *SystemDNS) ask(ctx context.Context, q question) (a answer, err error) {
	defer guard.Catch("the resolver", &err)
	switch q.typ {
	case typeIP:
		a.ips, err = s.resolver.LookupNetIP(ctx, "ip", q.name)
	case typeSRV:
		a.cname, a.services, err = s.resolver.LookupSRV(ctx, "", "", q.name)
	case typeCNAME:
		a.cname, err = s.resolver.LookupCNAME(ctx, q.name)
	}
	return a, err
}

// kept returns the last answer to q from the background, if any.
func (s *SystemDNS) kept(q question) answer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.answers[q]
}

// repeat asks q in the background, unless that is happening or has just succeeded.
func (s *SystemDNS) repeat(q question) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running[q] || s.answers[q].isFresh() {
		return
	}
	s.running[q] = true
	s.lookups.Go(func() {
		a := s.askSlowly(q)
		s.finish(q, a)
		for _, service := range a.services { // if these waited for a timeout first, a could expire before they end
			s.repeat(question{typeIP, normalizeName(service.Target)})
		}
	})
}

// askSlowly returns the answer to q with its expiry, or the zero answer if the lookup fails. A failure is not kept,
// because the record of a new node may appear at any moment. The callers report the errors of their own lookups.
func (s *SystemDNS) askSlowly(q question) answer {
	ctx, cancel := context.WithTimeout(s.ctx, slowLookupTimeout)
	defer cancel()
	start := time.Now()
	a, err := s.ask(ctx, q)
	if err != nil && len(a.services) == 0 { // a response may have valid SRV records beside invalid ones
		return answer{}
	}
	a.expiry = time.Now().Add(2 * time.Since(start))
	return a
}

// finish records the end of a lookup in the background, and drops the expired answers.
func (s *SystemDNS) finish(q question, a answer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.running, q)
	s.answers[q] = a
	maps.DeleteFunc(s.answers, func(_ question, a answer) bool { return !a.isFresh() })
}
