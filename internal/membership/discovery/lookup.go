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

// The forms of a member that stands for several nodes.
const (
	dnsPrefix = "dns:" // dns:host:port stands for one node at each address of the host
	srvPrefix = "srv:" // srv:name stands for the targets of a service
)

// StandsForSeveral reports whether a member of a parsed list stands for several nodes.
func StandsForSeveral(member string) bool {
	return strings.HasPrefix(member, dnsPrefix) || strings.HasPrefix(member, srvPrefix)
}

// target is one address behind a member.
type target struct {
	member string // as in the parsed list
	addr   string // that can be dialed, as host:port
	name   string // the host that the user, or the SRV record, has named
	ips    []netip.Addr
	err    error
	// missing is when an answer first lacked the address. Zero: the last answer had it.
	missing time.Time
}

func (t target) port() string {
	_, port, _ := net.SplitHostPort(t.addr)
	return port
}

const (
	// keepFor is how long Seeds keeps an address that the answers lack. Some name servers return
	// only a few of the addresses each time, chosen by chance.
	keepFor = time.Minute
	// maxTargets is the maximum number of addresses behind a member. No complete answer has more
	// IPv4 addresses: a DNS message has at most 64 KiB, and each address takes 16 bytes.
	maxTargets = 4096
)

// found is the result of one look-up of a member, or of all its look-ups together.
type found struct {
	targets  []target  // at least one; without IP addresses if the look-up failed
	fullName string    // the member with its full name; empty if the full name is not known
	answered time.Time // when the name server last returned an address
}

func (f found) hasAddress() bool {
	return slices.ContainsFunc(f.targets, func(t target) bool { return len(t.ips) > 0 })
}

// add returns f together with the result of the next look-up.
func (f found) add(next found, now time.Time) found {
	next.fullName = cmp.Or(next.fullName, f.fullName)
	if !next.hasAddress() && f.hasAddress() {
		next.targets, next.answered = f.targets, f.answered
		return next
	}
	next.answered = now
	if StandsForSeveral(next.targets[0].member) {
		next.keep(f, now)
	}
	return next
}

// keep adds the addresses of the former answers. They follow the addresses of the last answer,
// because the IP address of a former target may belong to another target now.
func (f *found) keep(former found, now time.Time) {
	listed := make(map[string]*target, len(f.targets))
	for i := range f.targets {
		listed[f.targets[i].addr] = &f.targets[i]
	}
	var kept []target
	for _, t := range former.targets {
		same := listed[t.addr]
		if len(t.ips) == 0 || same != nil && len(same.ips) > 0 {
			continue
		}
		if same != nil && !isNotFound(same.err) { // the name server did not answer for this host
			same.ips, same.err = t.ips, nil
			continue
		}
		// If the last answer is older than that, only this answer lacks the address.
		if t.missing.IsZero() || now.Sub(former.answered) >= keepFor {
			t.missing = now
		}
		if now.Sub(t.missing) < keepFor {
			kept = append(kept, t)
		}
	}
	f.targets = append(f.targets, kept...)
	f.targets = f.targets[:min(len(f.targets), maxTargets)]
}

// isNotFound reports whether a name server has answered that there is no such name.
func isNotFound(err error) bool {
	dns := new(net.DNSError)
	return errors.As(err, &dns) && dns.IsNotFound
}

// lookUp returns the addresses behind the members.
func (h Host) lookUp(ctx context.Context, members []string) (targets []target) {
	for _, f := range lookUpAll(ctx, members, h.lookUpOne) {
		targets = append(targets, f.targets...)
	}
	return targets
}

// lookUpAll looks up all members at the same time, so that a name server which does not answer for
// one of them does not use up the time of the others.
func lookUpAll(ctx context.Context, members []string, one func(ctx context.Context, member string) found) []found {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	all := make([]found, len(members))
	var lookups panics.Group
	for i, member := range members {
		lookups.Go(func() { all[i] = one(ctx, member) })
	}
	lookups.Wait()
	return all
}

// lookUpNamed is lookUpOne, and also finds the full name of a dns: member.
func (h Host) lookUpNamed(ctx context.Context, member string) found {
	var fullName string
	var lookup panics.Group
	lookup.Go(func() { fullName = h.fullName(ctx, member) })
	f := h.lookUpOne(ctx, member)
	lookup.Wait()
	f.fullName = cmp.Or(f.fullName, fullName)
	return f
}

func (h Host) lookUpOne(ctx context.Context, member string) (f found) {
	if name, ok := strings.CutPrefix(member, srvPrefix); ok {
		fullName, addrs, err := h.services(ctx, name)
		if isHostName(fullName) {
			f.fullName = srvPrefix + fullName
		}
		if len(addrs) == 0 {
			f.targets = []target{{member: member, addr: net.JoinHostPort("", DefaultPort), name: name, err: err}}
		}
		for _, addr := range addrs {
			host, _, _ := net.SplitHostPort(addr)
			ips, err := h.resolve(ctx, host)
			f.targets = append(f.targets, target{member: member, addr: addr, name: host, ips: ips, err: err})
		}
		return f
	}
	addr, isDNS := strings.CutPrefix(member, dnsPrefix)
	host, port, _ := net.SplitHostPort(addr)
	ips, err := h.resolve(ctx, host)
	if !isDNS || len(ips) == 0 {
		return found{targets: []target{{member: member, addr: addr, name: host, ips: ips, err: err}}}
	}
	for _, ip := range ips {
		addr := net.JoinHostPort(ip.String(), port)
		f.targets = append(f.targets, target{member: member, addr: addr, name: host, ips: []netip.Addr{ip}})
	}
	return f
}
