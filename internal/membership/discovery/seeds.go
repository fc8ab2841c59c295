package discovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
)

// Seeds finds the addresses behind a parsed list of members.
type Seeds struct {
	host    Host
	members []string

	mu      sync.Mutex // guards the fields below
	looked  time.Time
	looking chan struct{}    // closed when the look-up that is under way has ended; nil: none is
	found   map[string]found // by member
}

// NewSeeds returns the Seeds of a list from [ParseList].
func NewSeeds(h Host, members []string) *Seeds {
	return &Seeds{host: h, members: members, found: make(map[string]found)}
}

// Addresses returns the addresses of the members, sorted. If a member stands for several nodes, and
// the last look-up is older than maxAge, Addresses looks up all names again.
func (s *Seeds) Addresses(ctx context.Context, maxAge time.Duration) (addrs []string) {
	if !slices.ContainsFunc(s.members, StandsForSeveral) {
		return s.members
	}
	s.refresh(ctx, maxAge)
	return s.Known()
}

// Known returns the addresses of the last look-up, sorted. If a member stands for several nodes,
// the answers of the last minute count together, so one incomplete answer hides no node.
func (s *Seeds) Known() (addrs []string) {
	if !slices.ContainsFunc(s.members, StandsForSeveral) {
		return s.members
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.found {
		for _, t := range f.targets {
			if len(t.ips) > 0 {
				addrs = append(addrs, t.addr)
			}
		}
	}
	slices.Sort(addrs)
	return slices.Compact(addrs)
}

// Names returns the list of members, sorted. A member that stands for several nodes has its full
// name if a look-up has found one. So two nodes can compare their services, although services of
// different networks may have the same short name. Before the first look-up has ended, there are no
// names.
func (s *Seeds) Names() []string {
	if !slices.ContainsFunc(s.members, StandsForSeveral) {
		return s.members
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.looked.IsZero() {
		return nil
	}
	names := make([]string, len(s.members))
	for i, member := range s.members {
		names[i] = cmp.Or(s.found[member].fullName, member)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// refresh looks up all names if the last look-up is older than maxAge. If another look-up is under
// way, refresh waits for that one.
func (s *Seeds) refresh(ctx context.Context, maxAge time.Duration) {
	looking, begins := s.begin(maxAge)
	if !begins {
		select {
		case <-looking:
		case <-ctx.Done():
		}
		return
	}
	var all []found // nil after a panic
	defer func() { s.finish(looking, all) }()
	all = lookUpAll(ctx, s.members, s.host.lookUpNamed)
}

// begin returns a channel that is closed when the names have been looked up, and whether the caller
// has to do that.
func (s *Seeds) begin(maxAge time.Duration) (looking chan struct{}, begins bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.looking != nil {
		return s.looking, false
	}
	looking = make(chan struct{})
	if !s.looked.IsZero() && time.Since(s.looked) < maxAge {
		close(looking)
		return looking, false
	}
	s.looking = looking
	return looking, true
}

// finish takes the results of a look-up.
func (s *Seeds) finish(looking chan struct{}, all []found) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer close(looking)
	s.looked, s.looking = time.Now(), nil
	for i, f := range all {
		s.found[s.members[i]] = s.found[s.members[i]].add(f, s.looked)
	}
}

// Resolve returns the present IP addresses of the host in an address, sorted. After an error, there
// are none.
func (s *Seeds) Resolve(ctx context.Context, addr string) []netip.Addr {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	host, _, _ := net.SplitHostPort(addr)
	ips, _ := s.host.resolve(ctx, host)
	return slices.SortedFunc(slices.Values(ips), netip.Addr.Compare)
}

// Unresolved returns why the names of some members could not be looked up, nil if all could.
func (s *Seeds) Unresolved() (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, member := range s.members {
		targets := s.found[member].targets
		if i := slices.IndexFunc(targets, func(t target) bool { return len(t.ips) == 0 }); i >= 0 {
			err = errors.Join(err, fmt.Errorf("looking up the member %q: %w", member, targets[i].err))
		}
	}
	return err
}

// ServerName returns the name for which the certificate of the node at an address must be valid:
// the name that the user has listed, or the target of the service. For any other node, it is the
// host of the address. ServerName uses the same answers as [Seeds.Known]. An IP address that is
// not known yet probably belongs to a new node behind a listed name.
func (s *Seeds) ServerName(addr string) string {
	host, port, _ := net.SplitHostPort(addr)
	ip, err := netip.ParseAddr(host)
	listed := ""
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, member := range s.members {
		for _, t := range s.found[member].targets {
			if t.addr == addr || err == nil && StandsForSeveral(member) && t.port() == port &&
				slices.Contains(t.ips, ip) {
				return t.name
			}
			if listed == "" && strings.HasPrefix(member, dnsPrefix) {
				listed = t.name
			}
		}
	}
	if err == nil && listed != "" {
		return listed
	}
	return host
}

// IsHere reports whether a listed address leads to this machine, and not to a load balancer. If
// that is not known, IsHere returns true.
func (s *Seeds) IsHere(addr string) bool {
	machine, err := s.host.addresses()
	if err != nil || len(machine) == 0 {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.found[addr].targets {
		return t.hasAny(machine)
	}
	return true // behind dns: or srv:
}

// Shared is a member that should be one node, although its name has several addresses of one kind,
// IPv4 or IPv6.
type Shared struct {
	Member string
	// Others are the addresses that do not belong to this machine.
	Others []string
	// Own is set if another address belongs to this machine.
	Own bool
}

// Shared returns the members whose names may stand for several nodes. It looks up the names again
// if the last look-up is older than maxAge.
func (s *Seeds) Shared(ctx context.Context, maxAge time.Duration) (shared []Shared) {
	s.refresh(ctx, maxAge)
	s.mu.Lock()
	defer s.mu.Unlock()
	ips, _ := s.host.addresses() // after an error, all addresses are those of others, which have to answer
	for member, f := range s.found {
		t := f.targets[0]
		candidates := withoutLoopback(t.ips)
		if StandsForSeveral(member) || !isSeveral(candidates) {
			continue
		}
		m := Shared{Member: member}
		for _, ip := range candidates {
			if isOwn(ip, ips) {
				m.Own = true
			} else {
				m.Others = append(m.Others, net.JoinHostPort(ip.String(), t.port()))
			}
		}
		slices.Sort(m.Others) // name servers return the addresses in any order
		if len(m.Others) > 0 {
			shared = append(shared, m)
		}
	}
	return shared
}

// withoutLoopback returns the addresses that other machines can dial. If there are none, it returns
// all. Many an /etc/hosts maps a machine's own name to a loopback address as well.
func withoutLoopback(ips []netip.Addr) []netip.Addr {
	others := slices.DeleteFunc(slices.Clone(ips), netip.Addr.IsLoopback)
	if len(others) == 0 {
		return ips
	}
	return others
}

// isOwn reports whether an address certainly leads to this machine's only node. Several nodes of
// one machine can have a loopback address each.
func isOwn(ip netip.Addr, ips []netip.Addr) bool { return slices.Contains(ips, ip) && !ip.IsLoopback() }

// isSeveral reports whether there are two addresses of one kind.
func isSeveral(ips []netip.Addr) bool {
	v4 := 0
	for _, ip := range ips {
		if ip.Is4() {
			v4++
		}
	}
	return v4 > 1 || len(ips)-v4 > 1
}
