package histories

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"
)

// event is one step of a history. Earlier events may have been skipped (see [Config.Only]), so an event
// must do nothing if its precondition does not hold.
type event struct {
	text    string // description for the timeline
	do      func()
	kind    string   // name of the fault's kind; empty for repairs and other events that are not faults
	service *service // the affected service; nil if kind is empty
	// The next event follows after pause or, if steps is positive, once the nodes have logged that many of
	// the events in stepEvents.
	pause    time.Duration
	steps    int
	harmless bool // a service that was healthy before the event must keep accepting writes
	restarts bool // processes crash and restart immediately, and nothing else happens
}

// planner generates the events. It tracks which nodes are running at each point of the plan.
type planner struct {
	*rand.Rand
	*world
	isolated           bool          // each failure is repaired before the next; see planIsolated
	rollingReplacement bool          // all members are replaced one by one; see planRolling
	pauseKinds         []pauseKind   // the kinds of pauses that this history uses
	length             time.Duration // the sum of all pauses
	events             []event
	kinds              []kind   // the kinds of faults that this history uses
	deploySteps        []func() // the remaining steps of a rolling restart; see deploy
	partitioned        bool
	dnsBroken          bool
	numExtras          int  // number of nodes added that are not seeds
	numAddrs           byte // the number of addresses assigned
}

func isUp(n *node) bool { return n.up }

func isDown(n *node) bool { return !n.up }

// plan generates a history. Each history uses only a few kinds of events and pauses, so that otherwise rare
// combinations occur often (Groce et al., Swarm Testing, 2012).
func (p *planner) plan() {
	for range 1 + p.IntN(4) {
		p.kinds = append(p.kinds, oneOf(p, slices.Concat(kinds, isolatedKinds)...))
	}
	// Always include a kind in which several nodes lose their state together, because most membership rules
	// matter only then. With two services, also include address swaps, the only way in which their nodes
	// meet.
	p.kinds = append(p.kinds, oneOf(p, crashes, crashes, rack, rack, recovery))
	if len(p.services) > 1 {
		p.kinds = append(p.kinds, swap)
	}
	for range 1 + p.IntN(3) {
		p.pauseKinds = append(p.pauseKinds, pauseKind(p.IntN(int(numPauseKinds))))
	}
	limits := []time.Duration{15 * time.Second, 30 * time.Second, time.Minute, 3 * time.Minute}
	if p.autoscaled {
		p.kinds = append(p.kinds, slices.Repeat([]kind{scaleUp, scaleDown}, len(p.kinds))...)
		limits = limits[:2]
		if p.isLarge() {
			p.pauseKinds = append(slices.DeleteFunc(p.pauseKinds, func(k pauseKind) bool { return k == late }), slow)
		}
		if p.IntN(3) == 0 {
			p.addFault(p.services[0], []kind{networkPartition}) // before the pods start
		}
	}
	for _, s := range p.services {
		p.startService(s)
	}
	if own := p.ownKinds(); own != nil {
		p.kinds = append(p.kinds, own...)
		p.pause(settled)
		if p.startsWithHotfix() {
			own = []kind{hotfix}
		}
		p.addFault(p.services[0], own) // while the service is healthy
	}
	if p.seed >= firstStartup && p.IntN(2) == 0 {
		p.kinds = append(p.kinds, startupKinds...)
		p.pause(oneOf(p, fast, settled, settled))
		p.addFault(p.services[0], startupKinds)
	}
	p.pause(oneOf(p, slow, oneOf(p, p.pauseKinds...)))
	// Limit the total duration: long pauses find few bugs, but take most of the CPU time.
	limit := p.length + oneOf(p, limits...)
	for range 4 + p.IntN(12) {
		if p.length > limit {
			break
		}
		s := p.services[p.IntN(len(p.services))]
		switch down := p.pick(s.seeds, isDown); {
		case len(p.deploySteps) > 0 && p.IntN(2) == 0:
			p.deploySteps[0]()
			p.deploySteps = p.deploySteps[1:]
		case down != nil && p.IntN(2) == 0:
			p.launch(down, "restarts", s.seeds)
			if p.IntN(2) == 0 {
				p.startAll(s)
			}
		case p.partitioned && p.IntN(3) == 0:
			p.partitioned = false
			p.add("the network heals", p.heal)
		case p.dnsBroken && p.IntN(3) == 0:
			p.dnsBroken = false
			p.add("DNS recovers", p.repairDNS)
		default:
			p.addFault(s, p.kinds)
		}
		p.pause(oneOf(p, p.pauseKinds...))
	}
}

// ownKinds returns the kinds of events that only a small or a listed service gets.
func (p *planner) ownKinds() []kind {
	switch {
	case p.listed:
		return listedKinds
	case p.small && p.seed >= firstHotfix:
		return append(slices.Clone(smallKinds), hotfix)
	case p.small:
		return smallKinds
	}
	return nil
}

// planIsolated generates a history in which each failure is repaired before the next. In other histories, a
// service is seldom healthy when a failure occurs. The network failure comes last, because recovering from it
// may take a minute.
func (p *planner) planIsolated(s *service) {
	p.startService(s)
	for range 2 + p.IntN(3) {
		p.last().pause += maxLag
		p.addFault(s, isolatedKinds)
		p.pause(settled)
		p.startAll(s)
	}
	p.last().pause += maxLag
	p.addFault(s, []kind{networkPartition, rack})
	p.pause(oneOf(p, slow, settled, late))
}

// addFault adds an event of one of the kinds, if any is possible.
func (p *planner) addFault(s *service, kinds []kind) {
	for _, i := range p.Perm(len(kinds)) {
		planned := len(p.events)
		ok := kinds[i].plan(p, s)
		if ok {
			p.events[planned].kind = kinds[i].name
			p.events[planned].service = s
			return
		}
	}
}

func (p *planner) startAll(s *service) {
	for slices.ContainsFunc(s.seeds, isDown) {
		p.launch(p.pick(s.seeds, isDown), "restarts", s.seeds)
	}
}

// startService starts a service, possibly with extra processes, or in the middle of a seed change.
func (p *planner) startService(s *service) {
	s.fewSeeds = s.hasFewSeeds()
	old := s.seeds
	mayChangeSeeds := s.discovery == byName && !s.fewSeeds && !p.isolated
	if mayChangeSeeds && p.IntN(2) == 0 {
		p.changeSeeds(s, replaceName)
	}
	for _, n := range s.nodes {
		seeds := oneOf(p, old, s.seeds)
		if !slices.Contains(old, n) {
			seeds = s.seeds
		} else if !slices.Contains(s.seeds, n) {
			seeds = old
		}
		p.launch(n, "starts with the seeds "+namesOf(seeds), seeds)
	}
	s.mixedSeeds = s.seedsChange
	if p.small || p.listed {
		return // extra processes may join later
	}
	for range oneOf(p, 0, 0, 1, 2) {
		p.join(s)
	}
}

// pauseKind is a distribution of pauses between events.
type pauseKind int

const (
	immediate pauseKind = iota
	atStep              // until the nodes log one of stepEvents
	fast
	slow
	settled // until the service has handled the event
	late    // until dead members may have been removed
	numPauseKinds
)

// pause adds a pause after the last event.
func (p *planner) pause(t pauseKind) {
	about := func(d time.Duration) time.Duration { return time.Duration(p.ExpFloat64() * float64(d)) }
	e := p.last()
	d := time.Duration(0)
	switch t {
	case immediate:
		d = about(20 * time.Millisecond)
	case atStep:
		d = maxLag
		e.steps = 1 + p.IntN(4)
	case fast:
		d = about(time.Second)
	case slow:
		d = about(5 * time.Second)
	case settled:
		d = settleTime + about(time.Second)
	default:
		d = oneOf(p, p.services...).deadTimeout + about(20*time.Second)
	}
	e.pause += d
	p.length += d
}

func (p *planner) last() *event { return &p.events[len(p.events)-1] }

func (p *planner) add(text string, do func()) bool {
	p.events = append(p.events, event{text: text, do: do})
	return true
}

// pick returns a random node that matches, or nil if there is none.
func (p *planner) pick(from []*node, match func(*node) bool) *node {
	candidates := slices.DeleteFunc(slices.Clone(from), func(n *node) bool { return !match(n) })
	if len(candidates) == 0 {
		return nil
	}
	return candidates[p.IntN(len(candidates))]
}

func (p *planner) terminate(n *node, text string, stop func(*node)) bool {
	if n == nil {
		return false
	}
	n.up = false
	return p.add(n.name+" "+text, func() { stop(n) })
}

// launch starts a node, possibly at a new address.
func (p *planner) launch(n *node, text string, seeds []*node) {
	n.up = true
	text = n.name + " " + text
	// Excuse: with data directories and IP addresses as names, no member starts at another's previous address. A
	// directory belongs to one address; see docs/configuration.md#data-directories.
	previous := p.pick(p.nodes(), func(o *node) bool {
		return o != n && !o.up && o.plannedAddr.IsValid() && !o.hasStaticIPs()
	})
	if n.addrsChange && previous != nil && p.IntN(3) == 0 {
		n.plannedAddr, previous.plannedAddr = previous.plannedAddr, netip.Addr{}
		text += fmt.Sprintf(" at %v, the previous address of %s", n.plannedAddr, previous.name)
	} else if !n.plannedAddr.IsValid() || (n.addrsChange && p.IntN(2) == 0) {
		n.plannedAddr = p.newAddr()
		text += fmt.Sprintf(" at %v", n.plannedAddr)
	}
	addr := n.plannedAddr
	n.plannedSeeds = seeds
	p.add(text, func() { n.run(seeds, addr) })
}

// newAddr returns an address that no node has had.
func (p *planner) newAddr() netip.Addr {
	p.numAddrs++
	return netip.AddrFrom4([4]byte{10, 0, 0, p.numAddrs})
}
