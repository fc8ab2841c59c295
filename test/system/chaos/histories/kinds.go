package histories

import (
	"fmt"
	"slices"
)

// kind is a type of event. plan appends such an event to the plan, or returns false if none is possible at this
// point.
type kind struct {
	name string
	plan func(*planner, *service) bool
}

var kinds = []kind{
	{"process joins", (*planner).join},
	{"member crashes", func(p *planner, s *service) bool {
		return p.terminate(p.pick(s.seeds, isUp), "crashes", func(n *node) { n.crash(false) })
	}},
	{"machine fails", func(p *planner, s *service) bool {
		return p.terminate(p.pick(s.seeds, isUp), "disappears with its machine", func(n *node) { n.crash(true) })
	}},
	{"member stops", func(p *planner, s *service) bool {
		return p.terminate(p.pick(s.seeds, isUp), "shuts down gracefully", (*node).stop)
	}},
	{"extra process exits", func(p *planner, s *service) bool {
		n := p.pick(s.nodes, func(n *node) bool { return n.up && !slices.Contains(s.seeds, n) })
		if p.IntN(3) == 0 {
			return p.terminate(n, "shuts down gracefully", (*node).stop)
		}
		return p.terminate(n, "disappears with its machine", func(n *node) { n.crash(true) })
	}},
	{"one direction cut", func(p *planner, s *service) bool {
		a := p.pick(s.nodes, isUp)
		b := p.pick(s.nodes, isUp)
		return a != nil && a != b && p.cutLinks(fmt.Sprintf("packets from %s do not reach %s", a.name, b.name),
			func(from, to *node) bool { return from == a && to == b })
	}},
	{"node hangs", func(p *planner, s *service) bool {
		a := p.pick(s.nodes, isUp)
		return a != nil && p.cutLinks(a.name+" hangs", func(from, to *node) bool { return from == a || to == a })
	}},
	{"DNS fault", (*planner).planDNSFault},
	{"deployment", (*planner).deploy},
	networkPartition, rack, recovery, swap,
}

var (
	crashes          = kind{"processes crash together", (*planner).crashTogether}
	rack             = kind{"processes restart behind a partition", (*planner).restartBehindCut}
	networkPartition = kind{"network partitioned", (*planner).partition}
	recovery         = kind{"last node recovered", (*planner).recoverLast}
	swap             = kind{"processes swap addresses", (*planner).swapAddresses}
)

// isolatedKinds lists the kinds of events for which stronger guarantees hold if they hit a healthy service; see
// [service.intact].
var isolatedKinds = []kind{
	crashes, crashes,
	{"machine with all extra processes fails", (*planner).failSeedAndExtras},
	{"zone fails", (*planner).failZone},
}

// join plans the start of an extra process: a node that is not in the seed list.
func (p *planner) join(s *service) bool {
	// Excuse: with data directories, no history has a voter that never returns, because the cluster would wait for a
	// majority; see docs/failures.md#voters-that-never-return.
	allowsExtras := !s.durable || (s.discovery == byName && !s.fewSeeds)
	if p.numExtras >= 6 || !allowsExtras {
		return false
	}
	p.numExtras++
	n := &node{service: s, name: fmt.Sprint("x", p.numExtras), zone: s.zone(p.numExtras), extra: true}
	s.nodes = append(s.nodes, n)
	p.launch(n, "joins "+s.title(), s.seeds)
	return true
}

func (p *planner) failZone(s *service) bool {
	zone := s.zone(p.IntN(3))
	all := slices.DeleteFunc(slices.Clone(s.nodes), func(n *node) bool { return !n.up || n.zone != zone })
	if zone == "" || len(all) == 0 {
		return false
	}
	// Excuse: an even number of voters includes all seeds, and the cluster may stop if the zone holds half of them; see
	// docs/configuration.md#who-votes.
	inZone := slices.DeleteFunc(slices.Clone(s.seeds), func(n *node) bool { return n.zone != zone })
	harmless := s.targetVoters()%2 == 1 || 2*len(inZone) < len(s.seeds)
	p.failMachines(fmt.Sprintf("%s fails, with %s", zone, namesOf(all)), all, harmless)
	return true
}

// failSeedAndExtras fails one seed together with all nodes that are not seeds, as if they shared a machine.
func (p *planner) failSeedAndExtras(s *service) bool {
	member := p.pick(s.seeds, isUp)
	all := slices.DeleteFunc(slices.Clone(s.nodes), func(n *node) bool {
		return !n.up || (n != member && slices.Contains(s.seeds, n))
	})
	return len(all) > 1 && p.failMachines("the machine of "+namesOf(all)+" fails", all, true)
}

// failMachines plans the simultaneous failure of several nodes' machines. See [event] for harmless.
func (p *planner) failMachines(text string, all []*node, harmless bool) bool {
	for _, n := range all {
		n.up = false
	}
	p.add(text, func() {
		for _, n := range all {
			n.crash(true)
		}
	})
	p.last().harmless = harmless
	return true
}

// subset returns a random subset of the running nodes, in random order. Its size is often about half,
// because quorums make that the interesting case.
func (p *planner) subset(from []*node) []*node {
	up := slices.DeleteFunc(slices.Clone(from), isDown)
	p.Shuffle(len(up), func(i, j int) { up[i], up[j] = up[j], up[i] })
	return up[:min(len(up), oneOf(p, len(up)/2, len(up)/2+1, len(up), p.IntN(len(up)+1)))]
}

// restart returns a function that kills nodes, and restarts them with their current seeds at their planned
// addresses.
func restart(all []*node) func() {
	var starts []func()
	for _, n := range all {
		seeds := n.plannedSeeds
		addr := n.plannedAddr
		starts = append(starts, func() { n.run(seeds, addr) })
	}
	return func() {
		for _, n := range all {
			n.crash(false)
		}
		for _, start := range starts {
			start()
		}
	}
}

// crashTogether crashes and restarts several processes simultaneously, as a bug that affects all of them
// would. If a deployment is in progress, they restart with different seed lists.
func (p *planner) crashTogether(s *service) bool {
	all := p.subset(s.nodes)
	if len(all) < 2 {
		return false
	}
	p.add(namesOf(all)+" crash together and restart", restart(all))
	p.last().restarts = true
	return true
}

// restartBehindCut simulates a rack that loses power, and whose machines come back before its switch.
func (p *planner) restartBehindCut(s *service) bool {
	rack := p.subset(s.nodes)
	if len(rack) == 0 || p.partitioned {
		return false
	}
	p.cutLinks("the network cuts off "+namesOf(rack), func(from, to *node) bool {
		return slices.Contains(rack, from) != slices.Contains(rack, to)
	})
	return p.add(namesOf(rack)+" crash together and restart", restart(rack))
}

// swapAddresses restarts processes of all services, each at the address of the next. DNS may lag behind.
func (p *planner) swapAddresses(*service) bool {
	all := p.subset(slices.DeleteFunc(p.nodes(), func(n *node) bool { return !n.addrsChange }))
	if len(all) < 2 {
		return false
	}
	if p.IntN(2) == 0 {
		p.freezeDNS()
	}
	for i, n := range all[1:] {
		all[i].plannedAddr, n.plannedAddr = n.plannedAddr, all[i].plannedAddr
	}
	return p.add(namesOf(all)+" crash, and each starts at the address of the next", restart(all))
}

// recoverLast kills all processes but one, and calls Recover on the survivor. It skips services with data
// directories, because the killed nodes could restart as their old cluster, which by design never merges
// with the recovered one.
func (p *planner) recoverLast(s *service) bool {
	last := p.pick(s.seeds, isUp)
	// Excuse: no history calls Recover with data directories; see docs/failures.md#split-brain.
	if last == nil || s.durable {
		return false
	}
	for _, n := range s.nodes {
		n.up = n == last
	}
	p.add("all others crash, and an operator calls Recover on "+last.name, last.recoverAlone)
	if p.IntN(2) == 0 {
		p.startAll(s)
	}
	return true
}

// cutLinks plans an event that cuts each link for which between returns true.
func (p *planner) cutLinks(text string, between func(from, to *node) bool) bool {
	p.partitioned = true
	return p.add(text, func() { p.cut(between) })
}

func (p *planner) partition(*service) bool {
	side := map[*node]bool{}
	var a, b []*node
	candidates := p.subset(p.nodes())
	for _, n := range p.nodes() {
		side[n] = slices.Contains(candidates, n) || (!n.up && p.IntN(2) == 0)
		if side[n] {
			a = append(a, n)
		} else {
			b = append(b, n)
		}
	}
	return len(a) > 0 && len(b) > 0 &&
		p.cutLinks(fmt.Sprintf("the network separates %s from %s", namesOf(a), namesOf(b)), func(from, to *node) bool {
			return side[from] != side[to]
		})
}

func (p *planner) planDNSFault(*service) bool {
	limit := p.IntN(4)
	if limit == 0 || p.dnsBroken {
		return p.freezeDNS()
	}
	p.dnsBroken = true
	return p.add(fmt.Sprintf("DNS returns at most %d addresses", limit), func() {
		p.world.breakDNS(false, limit)
	})
}

func (p *planner) freezeDNS() bool {
	if p.dnsBroken {
		return false
	}
	p.dnsBroken = true
	return p.add("DNS records stop updating", func() { p.world.breakDNS(true, 0) })
}

func (s *service) hasFewSeeds() bool { return s.discovery == byName && len(s.seeds) <= 2 }

// deploy plans a rolling restart of a service. The new seeds can differ by one name.
func (p *planner) deploy(s *service) bool {
	if len(p.deploySteps) > 0 {
		return false
	}
	old := slices.Clone(s.seeds)
	// Excuse: no history has two concurrent changes of the seeds, or replaces one of two. A rolling restart may change
	// only one seed; see docs/configuration.md#change-the-seeds.
	if s.mixedSeeds {
		old = slices.Clone(s.nodes)
		s.mixedSeeds = false
	} else if s.discovery == byName && p.IntN(3) > 0 {
		p.changeSeeds(s, oneOf(p, addName, replaceName, removeName))
	}
	seeds := s.seeds
	s.fewSeeds = s.fewSeeds || s.hasFewSeeds()
	p.add(fmt.Sprintf("a deployment of %s starts, with the seeds %s", s.title(), namesOf(seeds)), func() {})
	all := append(slices.Clone(old), slices.DeleteFunc(slices.Clone(seeds),
		func(n *node) bool { return slices.Contains(old, n) })...)
	others := slices.DeleteFunc(slices.Clone(s.nodes), func(n *node) bool {
		return !n.up || !s.fewSeeds || slices.Contains(all, n)
	})
	all = append(all, others...) // these nodes vote, so they need each seed change too
	p.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	for _, n := range all {
		p.deploySteps = append(p.deploySteps, func() {
			if n.up {
				p.terminate(n, "shuts down gracefully", (*node).stop)
			} else if slices.Contains(others, n) {
				return
			}
			if slices.Contains(seeds, n) || slices.Contains(others, n) {
				p.launch(n, "starts with the seeds "+namesOf(seeds), seeds)
			}
		})
	}
	return true
}

// The kinds of seed changes.
const (
	addName = iota
	replaceName
	removeName
)

func (p *planner) changeSeeds(s *service, change int) {
	if change == replaceName && s.hasFewSeeds() {
		change = addName // with one or two seeds, a replacement takes two deployments
	}
	if change != addName && len(s.seeds) > 1 && !s.durable {
		i := p.IntN(len(s.seeds))
		s.seeds = slices.Delete(slices.Clone(s.seeds), i, i+1)
		s.seedRemoved = true
		s.seedsChange = true
	}
	if change != removeName && len(s.seeds) < 7 {
		s.seeds = append(slices.Clone(s.seeds), s.newMember())
		s.seedsChange = true
	}
}
