package histories

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// An autoscaled service runs between minPods and maxPods pods behind one DNS name. Its bootstrap quorum is a
// majority of only minPods.

const (
	minPods = 3
	maxPods = 30
	// maxCreated limits the pods of a history, because dead members cost CPU time too.
	maxCreated = maxPods + 10
	// A history is autoscaled if its random seed is firstAutoscaled plus a multiple of autoscaledEvery. The
	// lower seeds, and the other classes, find the planted bugs; see also rollingEvery.
	firstAutoscaled = 113
	autoscaledEvery = 10
	largeEvery      = 25 // among the autoscaled histories; see isLarge
	// probeEvery is the number of probe rounds in which each pod writes once. They must fit into maxLag.
	probeEvery = 3
)

func isAutoscaled(seed uint64) bool {
	return seed >= firstAutoscaled && (seed-firstAutoscaled)%autoscaledEvery == 0
}

var (
	scaleUp   = kind{"service scales up", (*planner).scaleUp}
	scaleDown = kind{"service scales down", (*planner).scaleDown}
)

// isLarge reports whether the history may reach maxPods. Few do, because CPU time grows with the square of the pods.
func (p *planner) isLarge() bool { return p.autoscaled && p.seed/autoscaledEvery%largeEvery == 0 }

// podTarget returns a random number of pods.
func (p *planner) podTarget() int {
	if p.isLarge() {
		return oneOf(p, minPods, minPods, 12, maxPods, maxPods)
	}
	return oneOf(p, minPods, minPods, 4, 5, 6, 7, 9)
}

// scaleUp starts several pods at the same time.
func (p *planner) scaleUp(s *service) bool {
	added := max(p.podTarget(), p.podTarget()) - len(s.seeds)
	if added <= 0 || s.numMembers+added > maxCreated {
		return false
	}
	p.add(fmt.Sprintf("%s scales up to %d pods", s.title(), len(s.seeds)+added), func() {})
	for range added {
		n := s.newMember()
		s.seeds = append(slices.Clone(s.seeds), n)
		p.launch(n, "starts", s.seeds)
	}
	return true
}

// scaleDown deletes several pods at the same time, and their DNS records.
func (p *planner) scaleDown(s *service) bool {
	target := min(p.podTarget(), p.podTarget())
	if target >= len(s.seeds) {
		return false
	}
	all := slices.Clone(s.seeds)
	p.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	kept := all[:target:target]
	deleted := all[target:]
	s.seeds = kept
	p.deploySteps = nil // a deployment would start the deleted pods again
	for _, n := range deleted {
		n.up = false
	}
	text := fmt.Sprintf("%s scales down to %s, and the other pods ", s.title(), namesOf(kept))
	if p.IntN(2) == 0 {
		return p.add(text+"shut down gracefully", func() { s.closePods(kept, deleted) })
	}
	wholeMachine := p.IntN(2) == 0
	return p.add(text+"are killed", func() {
		for _, n := range deleted {
			n.crash(wholeMachine)
		}
		s.unlist(deleted)
	})
}

// unlist removes the DNS records of pods that have exited.
func (s *service) unlist(pods []*node) {
	for _, n := range pods {
		n.addr = netip.Addr{}
	}
	s.publishDNS()
}

// closePods closes the deleted pods concurrently. If the service is healthy, it must keep its entries.
func (s *service) closePods(kept, deleted []*node) {
	key := deleted[0].name
	mustKeep := s.isSettled(slices.Concat(kept, deleted)) && kept[0].do(call.Set, key).Outcome == call.Done
	s.stopAll(deleted)
	s.unlist(deleted)
	if !mustKeep {
		return
	}
	if a := kept[0].do(call.Read, key); a.Outcome != call.Done {
		s.fail("lost write in %s: after a graceful scale-down, %s does not find %q: %s", s.title(), kept[0].name, key,
			a.Error)
	}
}

// isSettled reports whether all nodes are ready in one cluster whose voters are reachable, no process has just exited,
// and the service is not healing from a network partition or a DNS fault.
func (s *service) isSettled(nodes []*node) bool {
	s.mu.Lock()
	recentExit := s.lastStop > 0 && s.lastStop > time.Since(s.start)-maxLag
	s.mu.Unlock()
	clusters := map[string]bool{}
	for _, n := range nodes {
		cache := n.process()
		if cache == nil || cache.Readable() != nil || n.viewOf(cache).unreachable > 0 {
			return false
		}
		cluster, _ := incarnation(cache)
		clusters[cluster] = true
	}
	// Excuse: in any other state, a graceful scale-down may lose entries, and Close may time out. The service may still
	// be healing; see docs/failures.md#healing.
	return len(clusters) == 1 && !recentExit && !s.isHealing(s.separators())
}
