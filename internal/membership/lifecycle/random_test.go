package lifecycle

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/internal/transport"
)

var histories = flag.Int("histories", 0, "the number of histories per setup in TestRandomChanges")

// TestRandomChanges covers sequences of changes, which are too many for [TestInterruptedChange] to enumerate. Leaders
// write and change the configuration, and each message reaches a random subset of the nodes. Then at most half of the
// voters crash, of the last committed configuration and of each later one. The survivors may be unable to reach each
// other for up to 30 s. The cluster must continue with all acknowledged writes.
func TestRandomChanges(t *testing.T) {
	testtier.Standard(t)
	count := *histories
	if count == 0 {
		count = testtier.Pick(200, 8000)
	}
	for _, setup := range []string{
		"seeds=abc; cluster abcx",
		"seeds=abc durable; cluster abc",
		"seeds=abcd; cluster abcdx",
		"seeds=abcde voters=4; cluster abcde",
		"seeds=a; cluster abc",
		"seeds=a voters=3; cluster abcd",
		"seeds=ab voters=2; cluster abcd",
		"dns=2 voters=3; dns abcd; cluster abcd",
		"dns=1; dns ab; cluster ab",
		"dns=1; dns abcd; cluster abcd",
		"dns=2; dns ab; cluster abc",
		"seeds=ab quorum=1; cluster abc",
		"seeds=abcd quorum=2 voters=3; cluster abcd",
	} {
		t.Run(setup, func(t *testing.T) {
			t.Parallel()
			start := origin(t, "new "+setup)
			start.observer = func(*node, any) {}
			for seed := range uint64(count) {
				h := randomHistory{world: start.clone(), rand: rand.New(rand.NewPCG(seed, 0))}
				if err := h.play(); err != nil {
					t.Errorf("seed %d: %s: %v", seed, strings.Join(h.steps, "; "), err)
				}
			}
		})
	}
}

type randomHistory struct {
	*world
	rand           *rand.Rand
	configurations [][]transport.NodeID // the voters of the last committed one, and of those since
	steps          []string
}

func (h *randomHistory) play() error {
	h.configurations = [][]transport.NodeID{h.nodes[0].log.voters}
	for range 1 + h.rand.IntN(7) {
		if l := h.leader(); l != nil {
			to := l.ID.Name() + h.subset(0.6)
			h.logf("a write of %s reaches %s", l.ID.Name(), to)
			h.reachingOnly(l, to, h.write)
			h.forgetConfigurations(l)
			if l.leads() && h.rand.IntN(4) > 0 {
				h.change(l, to)
			}
		}
	}
	h.deposeLeader()
	crashed, writes := h.crash()
	if h.rand.IntN(2) == 0 {
		h.partitionSurvivors(crashed)
	}
	return h.converge(writes)
}

func (h *randomHistory) logf(format string, args ...any) {
	h.steps = append(h.steps, fmt.Sprintf(format, args...))
}

// subset returns the names of the nodes, each with the probability p.
func (h *randomHistory) subset(p float64) (names string) {
	for i := range h.nodes {
		if h.rand.Float64() < p {
			names += h.nodes[i].ID.Name()
		}
	}
	return names
}

func (h *randomHistory) pick() *node { return &h.nodes[h.rand.IntN(len(h.nodes))] }

func (h *randomHistory) deposeLeader() {
	for i := range h.nodes {
		h.nodes[i].leader = ""
	}
}

// leader usually returns the current leader, and otherwise a new one, or nil if no campaign succeeds.
func (h *randomHistory) leader() *node {
	if i := slices.IndexFunc(h.nodes, func(n node) bool { return n.leads() }); i >= 0 && h.rand.IntN(6) > 0 {
		return &h.nodes[i]
	}
	h.deposeLeader()
	for range 4 {
		n := h.pick()
		to := n.ID.Name() + h.subset(0.7)
		h.reachingOnly(n, to, func(n *node) bool { h.campaign(n); return true })
		if n.leads() {
			h.logf("%s elect %s", to, n.ID.Name())
			return n
		}
	}
	return nil
}

// change has l remove, demote or promote a member. That entry reaches the nodes in to, or fewer.
func (h *randomHistory) change(l *node, to string) {
	n, verb := h.pick(), "removal"
	switch {
	case n == l || !slices.Contains(l.log.members, n.ID):
		return
	case h.rand.IntN(3) == 0:
		l.removeMember(n.ID)
	case slices.Contains(l.log.voters, n.ID):
		verb = "demotion"
		l.setVoters(without(l.log.voters, n.ID))
	case n.log.last == l.log.last && n.ID.Name() != "x": // x is not a seed
		verb = "promotion"
		// Raft keeps their order.
		l.setVoters(slices.DeleteFunc(slices.Clone(l.log.members), func(id transport.NodeID) bool {
			return id != n.ID && !slices.Contains(l.log.voters, id)
		}))
	default:
		return
	}
	h.configurations = append(h.configurations, l.log.voters)
	if h.rand.IntN(2) == 0 {
		to = l.ID.Name() + h.subset(0.4)
	}
	h.logf("the %s of %s reaches %s", verb, n.ID.Name(), to)
	if verb == "removal" && strings.Contains(to, n.ID.Name()) && n.term <= l.term { // Raft also sends it to n
		n.log, n.term, n.leader = l.log, l.term, ""
	}
	h.reachingOnly(l, to, h.replicate)
	h.forgetConfigurations(l)
	for i := range h.nodes { // a driver looks at the configuration in every round
		n := &h.nodes[i]
		n.machine.Step(h.now, h.observe(n, Tick{}))
	}
}

// forgetConfigurations keeps only the configuration of l, if l has just committed its log.
func (h *randomHistory) forgetConfigurations(l *node) {
	if l.leads() {
		h.configurations = [][]transport.NodeID{l.log.voters}
	}
}

// crash restarts some nodes without their data, and returns their names and the writes that must survive.
func (h *randomHistory) crash() (crashed string, writes uint64) {
	hasMajority := func(voters []transport.NodeID) bool {
		survives := func(name string) bool { return !strings.Contains(crashed, name) }
		return 2*len(slices.DeleteFunc(names(voters), survives)) > len(voters)
	}
	for crashed = h.subset(0.4); slices.ContainsFunc(h.configurations, hasMajority); {
		crashed = h.subset(0.4)
	}
	h.logf("crash %q", crashed)
	writes = h.acknowledged
	for _, name := range letters(crashed) {
		h.kill(h.node(name))
	}
	if h.nodes[0].policy.Elastic && h.rand.IntN(2) == 0 {
		h.logf("their ports refuse connections for 4 s")
		for range 4 * time.Second / randomTurn {
			h.turn()
		}
	}
	for _, name := range letters(crashed) {
		h.wipe(h.node(name))
	}
	return crashed, writes
}

func (h *randomHistory) partitionSurvivors(crashed string) {
	var sides [2]string
	for i := range h.nodes {
		if name := h.nodes[i].ID.Name(); !strings.Contains(crashed, name) {
			sides[h.rand.IntN(2)] += name
		}
	}
	if sides[0] == "" || sides[1] == "" {
		return
	}
	turns := h.rand.IntN(int(30 * time.Second / randomTurn))
	h.logf("partition %s from %s for %v", sides[0], sides[1], time.Duration(turns)*randomTurn)
	h.partition(sides[0], sides[1])
	for range turns {
		h.turn()
	}
	h.cuts = nil
}

const randomTurn = 400 * time.Millisecond

// turn is like [world.run], but in a random order.
func (h *randomHistory) turn() {
	h.now = h.now.Add(randomTurn)
	for _, i := range h.rand.Perm(len(h.nodes)) {
		h.runRaft(&h.nodes[i])
	}
	for _, i := range h.rand.Perm(len(h.nodes)) {
		ifRunning((*world).finishRound)(h.world, &h.nodes[i])
	}
}

// converge waits until all nodes follow one leader, which must have the given writes.
func (h *randomHistory) converge(writes uint64) error {
	for range maxHealing / randomTurn {
		h.turn()
		if done, err := h.hasResumed(h.node(h.nodes[0].leader.Name()), writes); done || err != nil {
			return err
		}
	}
	return errors.New("no progress")
}
