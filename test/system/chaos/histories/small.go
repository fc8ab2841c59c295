package histories

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// A small service is a Deployment of one to three pods. Besides the usual faults, it gets fast rollouts, pods that
// cannot start, and a firewall that rejects connections. If those hit a healthy service, it must also make progress
// before anything is repaired.

const (
	// A history has a small service if its random seed is firstSmall plus a multiple of smallEvery; see
	// firstAutoscaled.
	firstSmall = 117
	smallEvery = 10
	// A small service can get a hotfix if its random seed is at least firstHotfix; see startsWithHotfix.
	firstHotfix = 60_007
	// maxProbeWait is how long the probes of a pod may fail while no pod has a leader.
	maxProbeWait = 2*time.Minute + settleTime
)

func isSmall(seed uint64) bool { return seed >= firstSmall && (seed-firstSmall)%smallEvery == 0 }

// startsWithHotfix reports whether the first event is a hotfix whose first pod cannot form a cluster alone. By chance,
// few would be, so every third small history from firstHotfix gets one.
func (p *planner) startsWithHotfix() bool {
	return p.seed >= firstHotfix && (p.seed-firstHotfix)%(3*smallEvery) == 0
}

var smallKinds = []kind{
	{"fast rollout", (*planner).rollOutFast},
	{"crash loop", (*planner).crashLoop},
	{"pod cannot restart", (*planner).replaceExitedPod},
	firewall,
}

var (
	firewall = kind{"firewall rejects connections", (*planner).raiseFirewall}
	hotfix   = kind{"hotfix replaces crashed pods", (*planner).rollOutHotfix}
)

// newPod returns a new pod with an unused address.
func (p *planner) newPod(s *service) *node {
	n := s.newMember()
	p.numAddrs++
	n.plannedAddr = netip.AddrFrom4([4]byte{10, 0, 0, p.numAddrs})
	return n
}

// replacePod takes old out of the plan, and returns its replacement and a function that starts it.
func (p *planner) replacePod(s *service, old *node) (next *node, start func()) {
	next = p.newPod(s)
	next.up = true
	old.up = false
	s.seeds = slices.Clone(s.seeds)
	s.seeds[slices.Index(s.seeds, old)] = next
	p.deploySteps = nil // a deployment would start the old pod again
	addr := next.plannedAddr
	return next, func() { next.run(nil, addr) }
}

// rollOutFast deletes each pod as soon as its replacement is ready, and then crashes one of the new pods.
func (p *planner) rollOutFast(s *service) bool {
	old := s.seeds
	closes := p.IntN(4) > 0
	outrunsDNS := s.discovery == byDNS && p.IntN(2) == 0 // otherwise the new pods' names would not resolve
	var steps []func()
	for _, n := range old {
		next, start := p.replacePod(s, n)
		steps = append(steps, func() {
			start()
			next.awaitProbes(maxLag) // otherwise an operator deletes the old pod
			n.deletePod(closes)
		})
	}
	pods := s.seeds
	victim := oneOf(p, pods...)
	crash := restart([]*node{victim})
	text := fmt.Sprintf("a rollout replaces %s with %s (with Close: %t, DNS stops updating: %t), and then %s crashes "+
		"and restarts", namesOf(old), namesOf(pods), closes, outrunsDNS, victim.name)
	p.dnsBroken = p.dnsBroken || outrunsDNS
	return p.add(text, func() {
		key, wasHealthy := s.markIfHealthy(old)
		if outrunsDNS {
			s.breakDNS(true, 0)
		}
		for _, step := range steps {
			step()
		}
		if !closes {
			time.Sleep(maxLag) // until then, the exit of the last old pod is the one crash that three tolerate
		}
		// Excuse: a Deployment may lose its entries if fewer than three pods are replaced without Close, if its only
		// pod crashes, or if one of two crashes before DNS lists them; see docs/kubernetes.md#one-or-two-replicas. The
		// checks of all histories still apply.
		isKept := wasHealthy && (closes || len(pods) == 3)
		if isKept {
			s.wantProgress(victim, key)
		}
		crash()
		pairRecovers := len(pods) == 2 && !outrunsDNS
		if isKept && (len(pods) == 3 || pairRecovers) {
			s.wantProgress(victim, key)
		}
	})
}

// rollOutHotfix ends the processes of all pods for good, and replaces them as Kubernetes does with a maxSurge of 1: it
// deletes an old pod, and starts the next new one, only once the last has passed its probes.
//
// Other events, and the final repair, start pods without that wait. They would hide a first pod that needs the second.
func (p *planner) rollOutHotfix(s *service) bool {
	old := s.seeds
	var starts []func()
	for _, n := range old {
		_, start := p.replacePod(s, n)
		starts = append(starts, start)
	}
	pods := s.seeds
	return p.add(fmt.Sprintf("%s exit and cannot restart, and a rollout replaces them with %s", namesOf(old),
		namesOf(pods)), func() {
		_, wasHealthy := s.markIfHealthy(old)
		for _, n := range old {
			n.crash(false)
		}
		for i, next := range pods {
			starts[i]()
			if wasHealthy {
				s.wantInService(next)
			} else {
				next.awaitProbes(maxLag) // otherwise an operator deletes the old pod
			}
			old[i].deletePod(false)
		}
	})
}

// wantInService checks that a new pod passes its probes within maxProbeWait, although they are strict.
func (s *service) wantInService(n *node) {
	// Excuse: strict probes fail for two minutes without a leader; see docs/operating.md#strict-probes.
	deadline := time.Now().Add(maxProbeWait)
	n.do(call.Read, n.name) // opens a map with NoEviction
	reason := n.awaitProbes(probeInterval)
	for reason != "" && time.Now().Before(deadline) {
		time.Sleep(probeInterval)
		reason = n.awaitProbes(probeInterval)
	}
	if reason != "" {
		s.fail("stuck rollout of %s: %s fails its probes after %v: %s", s.title(), n.name, maxProbeWait, reason)
	}
}

// deletePod stops a pod. Its address then drops packets, and DNS no longer lists it.
func (n *node) deletePod(closes bool) {
	addr := n.addr
	if closes {
		n.stop()
	} else {
		n.crash(false)
		time.Sleep(200 * time.Millisecond) // the network of a pod outlasts its process
	}
	if addr.IsValid() {
		n.blackholed[addr] = true
		n.applyCuts()
	}
	n.unlist([]*node{n})
}

// crashLoop adds a pod that exits soon after each start. DNS keeps listing it.
func (p *planner) crashLoop(s *service) bool {
	pods := s.seeds
	n := p.newPod(s)
	addr := n.plannedAddr
	about := func(d time.Duration) time.Duration { return time.Duration(p.Float64() * 2 * float64(d)) }
	uptime := about(oneOf(p, 50*time.Millisecond, 2*time.Second)).Round(time.Millisecond)
	backoff := about(3 * time.Second).Round(time.Millisecond)
	text := fmt.Sprintf("%s starts three times at %v, exits after %v, and backs off for %v", n.name, addr, uptime,
		backoff)
	return p.add(text, func() {
		key, wasHealthy := s.markIfHealthy(pods)
		for range 3 {
			n.run(nil, addr)
			time.Sleep(uptime)
			n.crash(false)
			time.Sleep(backoff)
		}
		if wasHealthy {
			s.wantProgress(pods[0], key)
		}
	})
}

// replaceExitedPod ends a pod's process for good, and starts another pod. DNS keeps listing both.
func (p *planner) replaceExitedPod(s *service) bool {
	pods := s.seeds
	old := p.pick(pods, isUp)
	if old == nil {
		return false
	}
	next, start := p.replacePod(s, old)
	text := fmt.Sprintf("%s exits and cannot restart, and %s starts at %v", old.name, next.name, next.plannedAddr)
	return p.add(text, func() {
		key, wasHealthy := s.markIfHealthy(pods)
		old.crash(false)
		start()
		if wasHealthy && len(pods) > 1 {
			s.wantProgress(next, key)
		}
	})
}

// raiseFirewall makes a firewall reject the connections between one pod and all other nodes. That may split a healthy
// service only if it is a pair with a bootstrap quorum of 1.
func (p *planner) raiseFirewall(s *service) bool {
	pods := s.seeds
	n := p.pick(pods, isUp)
	if n == nil || len(s.nodes) == 1 || (p.listed && len(pods) == 1) {
		return false
	}
	p.partitioned = true
	return p.add("a firewall rejects all connections of "+n.name, func() {
		key, wasHealthy := s.markIfHealthy(pods)
		n.rejectConnections()
		// Excuse: a pod or host may accept writes behind the firewall if it has at most one peer, and a bootstrap
		// quorum of 1; see docs/kubernetes.md#one-or-two-replicas.
		mayContinue := len(pods) <= 2 && s.minInstances == 1 && !s.durable
		if !wasHealthy || mayContinue {
			return
		}
		time.Sleep(settleTime)
		if n.do(call.Set, key).Outcome == call.Done {
			s.fail("split brain in %s: %s accepts writes behind the firewall", s.title(), n.name)
		}
	})
}

// rejectConnections cuts n off until the network heals, such that dials are refused, and connections are reset.
func (n *node) rejectConnections() {
	n.mu.Lock()
	n.firewalled = append(n.firewalled, n)
	n.mu.Unlock()
	n.cut(func(from, to *node) bool { return (from == n) != (to == n) })
	for _, other := range n.nodes {
		n.network.Reset(n.addr.String(), other.addr.String())
	}
}

// hasFirewall reports whether a firewall separates two nodes. The caller holds mu.
func (w *world) hasFirewall(a, b *node) bool {
	return a != b && (slices.Contains(w.firewalled, a) || slices.Contains(w.firewalled, b))
}

// isRejected reports whether a firewall rejects a dial of n.
func (n *node) isRejected(address string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for other, p := range n.running {
		if nodeAddress(p.addr) == address {
			return n.hasFirewall(n, other) || n.awaitsAdmission(n, other) || (other.refusesDials && other != n)
		}
	}
	return false
}

// markIfHealthy writes a new key if exactly the given pods run and vote, and no fault is in effect.
func (s *service) markIfHealthy(pods []*node) (key string, isHealthy bool) {
	s.mu.Lock()
	isStale := slices.ContainsFunc(s.staleDNS, before(time.Since(s.start), maxLag).overlaps)
	hasOthers := len(s.running) != len(pods)
	s.mu.Unlock()
	isListedButSilent := func(n *node) bool { return s.blackholed[n.addr] }
	hasFault := isStale || s.dns.isTruncated() || len(s.cuts) > 0 || slices.ContainsFunc(s.nodes, isListedButSilent)
	if hasFault || hasOthers || !s.isSettled(pods) {
		return "", false
	}
	cache := pods[0].process()
	if len(cache.Cluster().Members()) != len(pods) || len(pods[0].viewOf(cache).voters) != len(pods) {
		return "", false
	}
	key = time.Since(s.start).String()
	return key, pods[0].do(call.Set, key).Outcome == call.Done
}

// wantProgress checks that n soon becomes ready, and finds a key.
func (s *service) wantProgress(n *node, key string) {
	if reason := n.awaitReady(maxResume); reason != "" {
		s.fail("no progress in %s: %s is not ready after %v: %s", s.title(), n.name, maxResume, reason)
		return
	}
	if a := n.do(call.Read, key); a.Outcome != call.Done {
		s.fail("lost write in %s: %s does not find %q: %s", s.title(), n.name, key, a.Error)
	}
}
