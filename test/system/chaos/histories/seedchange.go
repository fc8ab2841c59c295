package histories

import (
	"cmp"
	"slices"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

const (
	// From firstAliases, every fourth history has aliases, and every twentieth is a change of the seeds in place of a
	// rolling replacement. From firstPlainChange, half of those changes have no aliases.
	firstAliases     = 230_000
	aliasesEvery     = 4
	seedChangeEvery  = 2 * rollingEvery
	firstPlainChange = 250_000
)

func isSeedChange(seed uint64) bool { return seed >= firstAliases && seed%seedChangeEvery == 0 }

// hasAliases reports whether the nodes in a static list advertise their fully qualified names, which the list lacks.
func hasAliases(seed uint64) bool {
	isPlainChange := seed >= firstPlainChange && seed%(2*seedChangeEvery) == seedChangeEvery
	return seed >= firstAliases && seed%aliasesEvery == 0 && !isPlainChange
}

// planSeedChange generates the documented change of one seed: each node in turn closes, restarts with the new list,
// and becomes ready. The entry must survive, with no excuse. checkLostWrites would not notice its loss, because the
// last voter that closes counts as a crashed majority.
func (p *planner) planSeedChange(s *service) {
	p.startAll(s)
	p.pause(settled)

	// A history that omits a check no longer waits for that node, so it omits the later ones too; see [Config.Only].
	var planned, done int
	check := func(n *node, kind call.Kind) {
		previous := planned
		planned++
		p.add(n.name+" must be ready, and hold the entry", func() {
			if done == previous && n.process() != nil {
				done++
				s.checkEntry(n, kind)
			}
		})
	}

	check(s.seeds[0], call.Set)
	p.changeSeeds(s, oneOf(p, addName, replaceName, removeName))
	for _, i := range p.Perm(len(s.nodes)) {
		n := s.nodes[i]
		if n.up {
			p.terminate(n, "shuts down gracefully", (*node).stop)
		}
		if slices.Contains(s.seeds, n) {
			p.launch(n, "starts with the seeds "+namesOf(s.seeds), s.seeds)
			check(n, call.Read)
		}
	}
}

// checkEntry waits until n is ready, and then writes or reads the entry of a seed change.
func (s *service) checkEntry(n *node, kind call.Kind) {
	problem := n.awaitReady(maxRecovery)
	r := n.do(kind, "before")
	if problem != "" || r.Outcome != call.Done {
		s.fail("failed change of the seeds of %s: %s: %s", s.title(), n.name,
			cmp.Or(problem, r.Error, "the entry is lost"))
	}
}
