package discovery

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/internal/panics"
)

// Prefixes of dynamic seeds.
const (
	dnsPrefix = "dns:" // dns:host:port resolves to one node per IP address of host
	srvPrefix = "srv:" // srv:name resolves to one node per SRV target
)

// IsDynamic reports whether a parsed seed is dynamic: it starts with the prefix dns: or srv:, and resolves
// to any number of nodes.
func IsDynamic(seed string) bool {
	return strings.HasPrefix(seed, dnsPrefix) || strings.HasPrefix(seed, srvPrefix)
}

// target is one address that a seed resolves to.
type target struct {
	seed string       // as returned by ParseList
	addr string       // dialable, as host:port
	name string       // the host named by the seed or the SRV record
	ips  []netip.Addr // the IP addresses of addr's host
	err  error        // the lookup error, if any
	// missingSince is when a DNS response first omitted the address. It is zero if the latest response
	// included it.
	missingSince time.Time
}

func (t target) port() string {
	_, port, _ := net.SplitHostPort(t.addr)
	return port
}

const (
	// targetRetention is how long Seeds keeps an address that DNS responses omit. Some DNS servers return
	// only a random subset of the addresses each time.
	targetRetention = time.Minute
	// maxTargets is the maximum number of addresses per seed. No response can hold more IPv4 addresses: a
	// DNS message is at most 64 KiB, and each address takes 16 bytes.
	maxTargets = 4096
)

// lookupResult is the result of one lookup of a seed, or the merged result of all its lookups.
type lookupResult struct {
	targets    []target  // never empty; without IP addresses if the lookup failed
	qualified  string    // the fully qualified seed; empty if unknown
	resolvedAt time.Time // when DNS last returned an address
}

func (r lookupResult) hasAddress() bool {
	return slices.ContainsFunc(r.targets, func(t target) bool { return len(t.ips) > 0 })
}

// merge combines r with next, the result of a later lookup. If next failed, it keeps the addresses of r.
func (r lookupResult) merge(next lookupResult, now time.Time) lookupResult {
	next.qualified = cmp.Or(next.qualified, r.qualified)
	if !next.hasAddress() && r.hasAddress() {
		next.targets = r.targets
		next.resolvedAt = r.resolvedAt
		return next
	}
	next.resolvedAt = now
	if IsDynamic(next.targets[0].seed) {
		next.retain(r, now)
	}
	return next
}

// retain appends to r the targets that earlier lookups returned and the latest one omitted, until they have
// been missing for targetRetention. They come last, because the IP address of an old target may belong to
// another target by now.
func (r *lookupResult) retain(previous lookupResult, now time.Time) {
	current := make(map[string]*target, len(r.targets))
	for i := range r.targets {
		current[r.targets[i].addr] = &r.targets[i]
	}
	var kept []target
	for _, t := range previous.targets {
		same := current[t.addr]
		if len(t.ips) == 0 || (same != nil && len(same.ips) > 0) {
			continue
		}
		if same != nil && !isNotFound(same.err) { // the DNS server did not respond for this host
			same.ips = t.ips
			same.err = nil
			continue
		}
		// Start the retention period now if the address was not missing before. Restart it if DNS has not
		// responded for a long time, because then only the latest response is known to omit the address.
		if t.missingSince.IsZero() || now.Sub(previous.resolvedAt) >= targetRetention {
			t.missingSince = now
		}
		if now.Sub(t.missingSince) < targetRetention {
			kept = append(kept, t)
		}
	}
	r.targets = append(r.targets, kept...)
	r.targets = r.targets[:min(len(r.targets), maxTargets)]
}

// isNotFound reports whether err is a DNS response saying that the name does not exist.
func isNotFound(err error) bool {
	dns := new(net.DNSError)
	return errors.As(err, &dns) && dns.IsNotFound
}

// lookup returns the targets of all seeds.
func (h Host) lookup(ctx context.Context, seeds []string) (targets []target) {
	for _, res := range lookupAll(ctx, seeds, h.lookupOne) {
		targets = append(targets, res.targets...)
	}
	return targets
}

// lookupAll looks up all seeds concurrently, so that one unresponsive DNS server does not consume the
// timeout for the others.
func lookupAll(ctx context.Context, seeds []string,
	lookupOne func(ctx context.Context, seed string) lookupResult) []lookupResult {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	all := make([]lookupResult, len(seeds))
	var lookups panics.Group
	for i, seed := range seeds {
		lookups.Go(func() { all[i] = lookupOne(ctx, seed) })
	}
	lookups.Wait()
	return all
}

// lookupQualified is like lookupOne, but also finds the fully qualified name of a dns: seed.
func (h Host) lookupQualified(ctx context.Context, seed string) lookupResult {
	var qualified string
	var lookup panics.Group
	lookup.Go(func() { qualified = h.qualifiedName(ctx, seed) })
	res := h.lookupOne(ctx, seed)
	lookup.Wait()
	res.qualified = cmp.Or(res.qualified, qualified)
	return res
}

// lookupOne resolves one seed to its targets.
func (h Host) lookupOne(ctx context.Context, seed string) (res lookupResult) {
	if name, ok := strings.CutPrefix(seed, srvPrefix); ok {
		qualified, addrs, err := h.lookupSRV(ctx, name)
		if isHostName(qualified) {
			res.qualified = srvPrefix + qualified
		}
		if len(addrs) == 0 {
			res.targets = []target{{seed: seed, addr: net.JoinHostPort("", DefaultPort), name: name, err: err}}
		}
		for _, addr := range addrs {
			host, _, _ := net.SplitHostPort(addr)
			ips, err := h.Resolve(ctx, host)
			res.targets = append(res.targets, target{seed: seed, addr: addr, name: host, ips: ips, err: err})
		}
		return res
	}
	addr, isDNS := strings.CutPrefix(seed, dnsPrefix)
	host, port, _ := net.SplitHostPort(addr)
	ips, err := h.Resolve(ctx, host)
	if !isDNS || len(ips) == 0 {
		return lookupResult{targets: []target{{seed: seed, addr: addr, name: host, ips: ips, err: err}}}
	}
	for _, ip := range ips {
		addr := net.JoinHostPort(ip.String(), port)
		res.targets = append(res.targets, target{seed: seed, addr: addr, name: host, ips: []netip.Addr{ip}})
	}
	return res
}
