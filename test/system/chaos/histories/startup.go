package histories

import (
	"fmt"
	"slices"
	"time"
)

// This file holds the faults that hit a process in its first seconds, and must not affect the rest of its life.

const (
	// A history can have these faults if its random seed is at least firstStartup; see firstAutoscaled.
	firstStartup = 50_000
	// maxRefusal is how long a network policy may take to admit a new pod.
	maxRefusal = 5 * time.Second
	// maxListingDelay is how long DNS may take to publish the name of a seed.
	maxListingDelay = 20 * time.Second
)

var startupKinds = []kind{
	{"new pods are refused", (*planner).refuseNewPods},
	{"name resolves late", (*planner).publishNameLate},
}

// upTo returns a random duration of at most limit, and often exactly that.
func (p *planner) upTo(limit time.Duration) time.Duration {
	return oneOf(p, limit, time.Duration(p.Float64()*float64(limit)).Round(time.Millisecond))
}

// refuseNewPods starts pods whose connections the running processes refuse at first. In a small service, one replaces
// an old pod. The refusals are no link fault, so they excuse no split brain.
func (p *planner) refuseNewPods(s *service) bool {
	old := s.seeds
	added := 1 + p.IntN(3)
	hasRoom := len(old)+added <= maxPods && s.numMembers+added <= maxCreated
	if !p.replacesPods() || !hasRoom {
		return false
	}
	var pods, replaced []*node
	if p.small {
		replaced = []*node{oneOf(p, old...)}
		next, _ := p.replacePod(s, replaced[0])
		pods = []*node{next}
	} else {
		for range added {
			n := p.newPod(s)
			n.up = true
			pods = append(pods, n)
		}
		s.seeds = slices.Concat(old, pods)
	}
	start := restart(pods)
	delay := p.upTo(maxRefusal)
	text := fmt.Sprintf("the other nodes refuse the new pods %s for %v", namesOf(pods), delay)
	if p.small {
		text += ", and then " + namesOf(replaced) + " is deleted"
	}
	return p.add(text, func() {
		key, wasHealthy := s.markIfHealthy(old)
		s.setUnadmitted(pods)
		start()
		time.Sleep(delay)
		s.setUnadmitted(nil)
		for _, n := range pods {
			if wasHealthy {
				s.wantProgress(n, key)
			}
		}
		for _, n := range replaced {
			pods[0].awaitProbes(maxLag) // otherwise an operator deletes the old pod
			n.deletePod(true)
		}
	})
}

func (w *world) setUnadmitted(pods []*node) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.unadmitted = pods
}

// awaitsAdmission reports whether a network policy refuses the dials between two nodes. The caller holds mu.
func (w *world) awaitsAdmission(from, to *node) bool {
	return slices.Contains(w.unadmitted, from) && !slices.Contains(w.unadmitted, to)
}

// publishNameLate restarts a seed while DNS lacks its name, so that the process goes by its IP address. If the service
// was healthy, the process must vote soon after the name resolves.
func (p *planner) publishNameLate(s *service) bool {
	n := p.pick(s.seeds, isUp)
	if n == nil || s.discovery != byName || s.fewSeeds || s.durable { // a data directory belongs to the name
		return false
	}
	start := restart([]*node{n})
	delay := p.upTo(maxListingDelay)
	return p.add(fmt.Sprintf("%s crashes and restarts, and DNS lacks its name for %v", n.name, delay), func() {
		mustVote := s.intact() != nil && len(s.seeds) <= s.maxVoters
		n.isUnpublished = true
		start()
		time.Sleep(delay)
		n.isUnpublished = false
		s.publishDNS()
		if mustVote {
			s.wantVoter(n)
		}
	})
}

// wantVoter checks that n soon becomes a voter.
func (s *service) wantVoter(n *node) {
	for start := time.Now(); time.Since(start) < maxResume; time.Sleep(probeInterval) {
		v := n.viewOf(n.process())
		if slices.Contains(v.voters, v.id) {
			return
		}
	}
	s.fail("too few voters in %s: %s does not vote %v after its name has resolved", s.title(), n.name, maxResume)
}
