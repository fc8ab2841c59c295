package histories

import (
	"maps"
	"net/netip"
	"slices"
	"time"
)

// The guarantees depend on which nodes can discover and reach each other. This file records that for each pair of
// running nodes of a service, so that a fault excuses a violation only if it came between the nodes involved.

const (
	// attemptTime is how long a bootstrapper's poll and its requests for promises can take.
	attemptTime = 1450 * time.Millisecond
	// pollAge is how old a bootstrapper's view can be, including its DNS response.
	pollAge = attemptTime + time.Second
	// dnsMemory is how long a node remembers an address that DNS has returned.
	dnsMemory = time.Minute
)

// linkFault is a set of reasons why one node may not find another.
type linkFault uint8

const (
	cut        linkFault = 1 << iota // the network drops packets, in either direction
	unresolved                       // DNS has a stale record of a seed, or may omit it from a truncated response
	unlisted                         // the other node is a seed, but not in this node's seed list
	rejected                         // the link is also cut, but by a firewall, so the other node seems to have exited
	noSeed                           // the node's seeds lead to no running node, so the link has no other node
)

// link is a pair of nodes, and the fault between them.
type link struct {
	from, to *node
	fault    linkFault
}

// brokenLink is a period in which a link had a fault.
type brokenLink struct {
	link
	span
}

// process is what the checks know about a running node.
type process struct {
	started time.Duration
	addr    netip.Addr
	// lookups holds the times at which the process received each address in a response for the service's name.
	lookups map[netip.Addr][]time.Duration
}

func (t span) overlaps(other span) bool { return t.from <= other.to && other.from <= t.to }

// before returns the span of length d that ends at t.
func before(t, d time.Duration) span { return span{t - d, t} }

// recordLinks records the current link faults. Call it after each change of the processes, the cuts or DNS.
func (w *world) recordLinks() {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Since(w.start)
	current := map[link]bool{}
	for _, s := range w.services {
		for from := range s.running {
			if !slices.ContainsFunc(slices.Collect(maps.Keys(s.running)), from.mayDial) {
				current[link{from: from, fault: noSeed}] = true
			}
			for to := range s.running {
				if from != to && w.isCut(from, to) {
					current[link{from, to, cut}] = true
				}
				if w.hasFirewall(from, to) {
					current[link{from, to, rejected}] = true
				}
				if o := from.faultToSeed(to); o != 0 {
					current[link{from, to, o}] = true
				}
			}
		}
	}
	for i, l := range w.brokenLinks {
		if l.span.to == forever && current[l.link] {
			delete(current, l.link)
		} else {
			w.brokenLinks[i].span.to = min(l.span.to, now)
		}
	}
	for l := range current {
		w.brokenLinks = append(w.brokenLinks, brokenLink{l, span{now, forever}})
	}
}

func (w *world) isCut(a, b *node) bool {
	return slices.ContainsFunc(w.cuts, func(cuts func(from, to *node) bool) bool { return cuts(a, b) || cuts(b, a) })
}

// faultToSeed returns what keeps n from discovering another running node that is a seed, or 0. The caller holds mu.
func (n *node) faultToSeed(other *node) linkFault {
	name := n.service.name
	if n.discovery != byDNS {
		name = other.host + "." + name
	}
	names := resolver{dnsServer: n.dns, namespace: n.namespace}
	switch {
	case other == n || other.extra:
	case !n.lists(other):
		return unlisted
	case !names.alwaysReturns(name, n.running[other].addr):
		return unresolved
	}
	return 0
}

// lists reports whether the seeds of n's current process cover another node. The caller holds mu.
func (n *node) lists(other *node) bool {
	return !other.extra && (n.discovery != byName || slices.Contains(n.currentSeeds, other))
}

// mayDial reports whether the seeds of n can lead to a running node. With DNS discovery, the seeds are what DNS
// returns, which after a rollout may be only deleted pods. The caller holds mu.
func (n *node) mayDial(other *node) bool {
	names := resolver{dnsServer: n.dns, namespace: n.namespace}
	return n.lists(other) && (n.discovery == byName || names.mayReturn(n.service.name, n.running[other].addr))
}

// wasBroken reports whether a link with one of the faults matched at some point of t. The caller holds mu.
func (w *world) wasBroken(t span, faults linkFault, match func(link) bool) bool {
	return slices.ContainsFunc(w.brokenLinks, func(l brokenLink) bool {
		return l.fault&faults != 0 && l.overlaps(t) && match(l.link)
	})
}

// hadNoSeed reports whether a client on the named node's host knew no running seed at the given time. The history must
// have ended.
func (s *service) hadNoSeed(name string, at time.Duration) bool {
	return s.wasBroken(span{at, at}, noSeed, func(l link) bool { return l.from.service == s && l.from.name == name })
}

func among(nodes []*node) func(link) bool {
	return func(l link) bool { return slices.Contains(nodes, l.from) && slices.Contains(nodes, l.to) }
}

func between(from, to *node) func(link) bool {
	return func(l link) bool { return l.from == from && l.to == to }
}

// isHealing reports whether one of the faults has come between the service's nodes within the last maxMerge.
func (s *service) isHealing(faults linkFault) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.wasBroken(before(time.Since(s.start), maxMerge), faults, among(s.nodes))
}

// separators returns the faults that can separate two clusters. DNS cannot if any two bootstrap quorums intersect.
func (s *service) separators() linkFault {
	// Excuse: two nodes are apart while the network drops or rejects their packets, or DNS hides one from the other;
	// see docs/failures.md#split-brain. For split brains and lost writes, DNS counts only if two bootstrap quorums need
	// not intersect. For the other checks it always counts, so nodes whose responses are always truncated are always
	// apart. A network policy that refuses a new pod for up to maxRefusal does not set nodes apart.
	hasSmallQuorum := s.fewSeeds || s.autoscaled || (s.discovery != byName && s.minInstances == 1) ||
		(s.isElasticList() && 2*s.minQuorum() <= len(s.seeds))
	if hasSmallQuorum || s.seedsChange {
		return cut | unresolved
	}
	return cut
}

// discovered returns the running nodes that n must have discovered for an attempt that ends now, if it remembers DNS
// responses for the given time. The caller holds mu.
func (n *node) discovered(now, memory time.Duration) (found []*node) {
	own := n.running[n]
	if own == nil {
		return nil
	}
	isRemembered := func(at time.Duration) bool { return now-memory < at && at <= now-attemptTime }
	for other, p := range n.running {
		isReturned := slices.ContainsFunc(own.lookups[p.addr], isRemembered) ||
			!n.wasBroken(before(now, pollAge), unresolved, between(n, other))
		isRejected := n.wasBroken(before(now, attemptTime), rejected, between(n, other))
		// Excuse: a pod does not count toward the majority of a bootstrap if it started within pollAge, if DNS hid it
		// and returned it to the coordinator no later, or if a firewall rejected the connections to it during the
		// attempt; see docs/failures.md#autoscaling.
		if n.lists(other) && p.started <= now-pollAge && isReturned && !isRejected {
			found = append(found, other)
		}
	}
	return found
}

// recordAnswer records the addresses that DNS has returned to a process for the service's name.
func (w *world) recordAnswer(p *process, addrs []netip.Addr) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, addr := range addrs {
		p.lookups[addr] = append(p.lookups[addr], time.Since(w.start))
	}
}

// recordClientAnswer records that a client on n's host has no seed now, if DNS has returned no running pod to it. A
// truncated response can omit all of them.
func (n *node) recordClientAnswer(host string, addrs []netip.Addr) {
	names := resolver{namespace: n.namespace}
	if host != names.qualify(n.service.name) {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range n.running {
		if slices.Contains(addrs, p.addr) {
			return
		}
	}
	now := time.Since(n.start)
	n.brokenLinks = append(n.brokenLinks, brokenLink{link{from: n, fault: noSeed}, span{now, now}})
}
