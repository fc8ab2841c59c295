package histories

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/inelpandzic/imdgo/imdgotest"
)

// dnsServer resolves the names of all services. Its responses can be stale or truncated.
type dnsServer struct {
	mu           sync.Mutex              // guards the fields below
	records      map[string][]netip.Addr // the current records, by fully qualified name
	served       map[string][]netip.Addr // the records that responses use; frozen while stale is set
	stale        bool
	limit        int    // the maximum number of addresses in a response; 0 defers to defaultLimit
	defaultLimit int    // the limit outside DNS faults; 0 means no limit
	port         uint16 // the port number in SRV records
	rand         *rand.Rand
}

// set replaces all records.
func (s *dnsServer) set(records map[string][]netip.Addr) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.records = records
	if !s.stale {
		s.served = records
	}
}

// configure sets whether responses are stale, and how many addresses they may contain. A limit of 0 restores the
// default.
func (s *dnsServer) configure(stale bool, limit int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stale = stale
	s.limit = limit
	if !stale {
		s.served = s.records
	}
}

// isTruncated reports whether a fault limits the addresses in a response.
func (s *dnsServer) isTruncated() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.limit > 0
}

// resolver is a node's view of the DNS server. It resolves short names in the node's namespace.
type resolver struct {
	*dnsServer
	namespace string
	observe   func(host string, addrs []netip.Addr) // sees each result of LookupNetIP
}

func (v resolver) qualify(host string) string {
	host = strings.TrimSuffix(host, ".")
	if strings.HasSuffix(host, ".cluster.local") {
		return host
	}
	return host + "." + v.namespace + ".svc.cluster.local"
}

// LookupNetIP implements [imdgo.Resolver].
func (v resolver) LookupNetIP(_ context.Context, _, host string) ([]netip.Addr, error) {
	ips := v.answer(host)
	if len(ips) == 0 {
		return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	v.observe(v.qualify(host), ips)
	return ips, nil
}

func (v resolver) answer(host string) []netip.Addr {
	v.mu.Lock()
	defer v.mu.Unlock()
	ips := slices.Clone(v.served[v.qualify(host)])
	if limit := cmp.Or(v.limit, v.defaultLimit); limit > 0 && limit < len(ips) {
		v.rand.Shuffle(len(ips), func(i, j int) { ips[i], ips[j] = ips[j], ips[i] })
		ips = ips[:limit]
	}
	return ips
}

// mayReturn reports whether a response for host can currently include addr.
func (v resolver) mayReturn(host string, addr netip.Addr) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Contains(v.served[v.qualify(host)], addr)
}

// alwaysReturns reports whether each response for host currently includes addr.
func (v resolver) alwaysReturns(host string, addr netip.Addr) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	ips := v.served[v.qualify(host)]
	limit := cmp.Or(v.limit, v.defaultLimit, len(ips))
	return len(ips) <= limit && slices.Contains(ips, addr)
}

// LookupSRV implements [imdgo.Resolver]. A service's targets are the host names below its name.
func (v resolver) LookupSRV(_ context.Context, _, _, name string) (string, []*net.SRV, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	var all []*net.SRV
	for host := range v.served {
		if strings.HasSuffix(host, "."+v.qualify(name)) {
			all = append(all, &net.SRV{Target: host + ".", Port: v.port})
		}
	}
	slices.SortFunc(all, func(a, b *net.SRV) int { return strings.Compare(a.Target, b.Target) })
	if len(all) == 0 {
		return "", nil, &net.DNSError{Err: "no such service", Name: name, IsNotFound: true}
	}
	return v.qualify(name), all, nil
}

// LookupCNAME returns the fully qualified name of host, like [net.Resolver.LookupCNAME].
func (v resolver) LookupCNAME(_ context.Context, host string) (string, error) {
	return v.qualify(host) + ".", nil
}

// machine is a node's view of the network. It resolves the names that it dials.
type machine struct {
	*imdgotest.NodeNet
	dns        resolver
	isRejected func(address string) bool
}

// Dial implements [imdgo.Network].
func (m machine) Dial(ctx context.Context, address string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	if _, err := netip.ParseAddr(host); err != nil {
		ips, err := m.dns.LookupNetIP(ctx, "ip", host)
		if err != nil {
			return nil, err
		}
		address = nodeAddress(ips[0])
	}
	if m.isRejected(address) {
		return nil, syscall.ECONNREFUSED
	}
	return m.NodeNet.Dial(ctx, address)
}

const port = 6701

func nodeAddress(ip netip.Addr) string { return net.JoinHostPort(ip.String(), fmt.Sprint(port)) }
