package quorum

import (
	"cmp"
	"fmt"
	"iter"
	"math/bits"
	"slices"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// The model explores every state that a small cluster can reach under any order of events, starting before
// the first node does. A state does not record how often a node restarted, and states that differ only
// in node names count once, so the model is finite even with unlimited failures.
//
// Raft is simplified: a node receives the whole log in one step, and bootstrapping is one step too. Nodes
// have no data directories, and all list the same seeds.

const (
	maxNodes    = 7
	maxClusters = 5
	unlimited   = -1 // any number of failures
)

// scope bounds the model.
type scope struct {
	seeds, nonSeeds, maxVoters  int  // numbers of seeds and other nodes, and the voter limit
	crashes, leaves, partitions int  // maximum numbers of these failures, or unlimited
	oneWay                      bool // a network partition can also block requests in one direction only
	atomicDelivery              bool // all members that the leader reaches receive an entry simultaneously
}

// rules holds the decisions under test. TestModelFindsMistakes replaces them with wrong ones.
type rules struct {
	bootstrapQuorum func(listed, maxVoters int) int
	recoveryQuorum  func(listed, maxVoters int) int // how many seeds must take part in a recovery
	decision        func(v Voters, waited bool) Decision
	mayVote         func(listed bool) bool
	change          func(VoterPolicy, []Member) Change
	// voters returns the voters of a recovered cluster, given the consenting members of the previous
	// cluster and the nodes that had none.
	voters func(agreed, empty nodes) nodes
}

var correctRules = rules{
	bootstrapQuorum: BootstrapQuorum,
	recoveryQuorum:  BootstrapQuorum,
	decision:        Voters.Decide,
	mayVote:         func(listed bool) bool { return listed },
	change:          VoterPolicy.Next,
	voters:          func(agreed, empty nodes) nodes { return agreed | empty },
}

// nodes is a set of nodes.
type nodes uint8

func singleton(n int) nodes    { return 1 << n }
func (s nodes) has(n int) bool { return s&singleton(n) != 0 }
func (s nodes) size() int      { return bits.OnesCount8(uint8(s)) }

// subsets returns all subsets, the empty one last.
func (s nodes) subsets() iter.Seq[nodes] {
	return func(yield func(nodes) bool) {
		for set := s; yield(set) && set != 0; {
			set = (set - 1) & s
		}
	}
}

// config is a Raft configuration. lost holds the voters that lost their data.
type config struct{ voters, lost nodes }

func (c config) liveVoters() nodes { return c.voters &^ c.lost }
func (c config) with(n int) config { return config{c.voters | singleton(n), c.lost &^ singleton(n)} }
func (c config) without(n int) config {
	return config{c.voters &^ singleton(n), c.lost &^ singleton(n)}
}
func (c config) isMajority(set nodes) bool {
	return (set & c.liveVoters()).size() >= Majority(c.voters.size())
}

// node is the current incarnation of a node.
type node struct {
	cluster     uint8  // index in state.clusters, or 0 if it has no cluster
	log         config // the last configuration in its log; no voters means no log
	unreachable nodes  // the nodes that its requests do not reach
}

type cluster struct {
	config
	upToDate nodes // the members with all acknowledged writes
	// absent holds the seeds that have not joined yet, have left, or were removed as unresponsive. A seed
	// stays in the set until it is a voter, and all voters know that.
	absent nodes
}

// state is one state of the model.
type state struct {
	up                          nodes // the running nodes
	nodeStates                  [maxNodes]node
	clusters                    [maxClusters + 1]cluster // oldest first; index 0 is unused
	split                       bool                     // two clusters accepted writes, and both still exist
	crashes, leaves, partitions uint8                    // numbers of failures so far
}

// reachable returns the nodes that respond to n, including n.
func (s *state) reachable(n int) nodes { return s.up &^ s.nodeStates[n].unreachable }

func (s *state) members(k uint8) (members nodes) {
	for n := range s.nodeStates {
		if s.nodeStates[n].cluster == k {
			members |= singleton(n)
		}
	}
	return members
}

func (s *state) leads(n int) bool {
	c := &s.clusters[s.nodeStates[n].cluster]
	return (c.upToDate & c.liveVoters()).has(n) && c.isMajority(s.reachable(n))
}

// leader returns a node that leads member's cluster and can reach member.
func (s *state) leader(member int) (leader int, ok bool) {
	for n := range s.nodeStates {
		if s.nodeStates[n].cluster == s.nodeStates[member].cluster && s.reachable(n).has(member) && s.leads(n) {
			return n, true
		}
	}
	return 0, false
}

// model performs a breadth-first search of all states.
type model struct {
	scope
	rules
	states     []state
	parent     []int32         // the predecessor of each state
	stateIndex map[state]int32 // index by canonical state
	next       [][]int32       // the successors that need no failure
}

func (m *model) nodes() int     { return m.seeds + m.nonSeeds }
func (m *model) seedSet() nodes { return 1<<m.seeds - 1 }

const (
	twoClusters = "two clusters accept writes"
	lostWrite   = "an acknowledged write is lost"
	neverHeals  = "the cluster never heals"
)

// search returns the events that lead to a violated invariant, or nil if there are none.
func (m *model) search() []string {
	m.states, m.parent, m.stateIndex = []state{{}}, []int32{0}, map[state]int32{{}: 0}
	for i := 0; i < len(m.states); i++ {
		var next []int32
		var violatingState *state
		violation := ""
		s := m.states[i]
		m.events(&s, func(e event, t *state) {
			e.violation = cmp.Or(e.violation, m.checkSplitBrain(t))
			key := m.canonical(t)
			at, known := m.stateIndex[key]
			if !known {
				at = int32(len(m.states))
				m.stateIndex[key] = at
				m.states, m.parent = append(m.states, *t), append(m.parent, int32(i))
			}
			if !e.failure && !slices.Contains(next, at) {
				next = append(next, at)
			}
			if e.violation != "" && violatingState == nil {
				violatingState, violation = t, e.violation
			}
		})
		if violatingState != nil {
			return append(m.trace(i, *violatingState), violation)
		}
		m.next = append(m.next, next)
	}
	if i := m.firstStuckState(); i >= 0 {
		return append(m.trace(int(m.parent[i]), m.states[i]), neverHeals)
	}
	return nil
}

// trace returns the events that lead to last by way of the state at index through.
func (m *model) trace(through int, last state) (events []string) {
	for ; ; through = int(m.parent[through]) {
		from, found := m.states[through], ""
		m.events(&from, func(e event, next *state) {
			m.checkSplitBrain(next)
			if *next == last && found == "" {
				found = m.describe(e)
			}
		})
		events = append(events, found)
		last = from
		if through == 0 {
			slices.Reverse(events)
			return events
		}
	}
}

// checkSplitBrain drops the clusters without members, and returns the violation if two clusters accept
// writes. It tolerates one case: during a network partition, one of the two has a majority only because
// some seeds are absent from its configuration.
func (m *model) checkSplitBrain(s *state) (violation string) {
	m.dropEmptyClusters(s)
	s.split = s.split && s.clusters[2].voters != 0
	if s.split || s.clusters[2].voters == 0 {
		return ""
	}
	var leading, withFullMajority nodes // sets of cluster indexes, not of nodes
	for n := range m.nodes() {
		if !s.leads(n) {
			continue
		}
		k := s.nodeStates[n].cluster
		c := &s.clusters[k]
		leading |= singleton(int(k))
		votes := max(c.voters.size(), min((c.voters|c.absent).size(), m.maxVoters))
		if (s.reachable(n) & c.liveVoters()).size() >= Majority(votes) {
			withFullMajority |= singleton(int(k))
		}
	}
	s.split = leading.size() > 1
	if s.split && m.partitions == 0 || withFullMajority.size() > 1 {
		return twoClusters
	}
	return ""
}

// firstStuckState returns the first state from which the cluster cannot heal even though nothing else fails and all
// seeds run. It returns -1 if there is none.
func (m *model) firstStuckState() int {
	heals := make([]bool, len(m.states))
	for i := range m.states {
		heals[i] = m.isHealthy(&m.states[i])
	}
	for changed := true; changed; {
		changed = false
		for i, next := range slices.Backward(m.next) {
			if !heals[i] && slices.ContainsFunc(next, func(to int32) bool { return heals[to] }) {
				heals[i], changed = true, true
			}
		}
	}
	return slices.Index(heals, false)
}

// isHealthy reports whether there is a single cluster in which as many seeds as possible vote.
func (m *model) isHealthy(s *state) bool {
	for n := range m.nodes() {
		if s.nodeStates[n].unreachable != 0 || s.up.has(n) && s.nodeStates[n].cluster != 1 {
			return false
		}
	}
	c := &s.clusters[1]
	return s.up&m.seedSet() == m.seedSet() && c.lost == 0 && (c.voters&m.seedSet()).size() == min(m.seeds, m.maxVoters)
}

// run returns the trace of a violated invariant, or "" if there is none.
func run(t *testing.T, s scope, r rules) string {
	m := model{scope: s, rules: r}
	events := m.search()
	t.Logf("%d states", len(m.states))
	return strings.Join(events, "\n")
}

func (s scope) String() string {
	number := func(n int) string {
		if n == unlimited {
			return "any"
		}
		return fmt.Sprint(n)
	}
	return fmt.Sprintf("%d seeds, %d others, %d voters, crashes %s, leaves %s, partitions %s",
		s.seeds, s.nonSeeds, s.maxVoters, number(s.crashes), number(s.leaves), number(s.partitions))
}

func TestClusterStaysOneAndHeals(t *testing.T) {
	scopes := []scope{
		{seeds: 3, maxVoters: 5, crashes: unlimited, leaves: unlimited, partitions: unlimited, oneWay: true},
		{seeds: 1, nonSeeds: 2, maxVoters: 5, crashes: unlimited, leaves: unlimited},
		{seeds: 2, nonSeeds: 1, maxVoters: 5, crashes: unlimited, leaves: unlimited},
		{seeds: 4, maxVoters: 3, crashes: 2, partitions: 1},
	}
	if testtier.IsLong() {
		scopes = append(scopes, []scope{
			{seeds: 3, nonSeeds: 1, maxVoters: 5, crashes: 2, partitions: 1},
			{seeds: 4, maxVoters: 5, crashes: unlimited, partitions: 1, atomicDelivery: true},
			{seeds: 1, nonSeeds: 3, maxVoters: 5, crashes: 2},
			{seeds: 5, maxVoters: 3, crashes: 2, partitions: 1, atomicDelivery: true},
			{seeds: 5, maxVoters: 5, crashes: 2, partitions: 1, atomicDelivery: true},
			{seeds: 7, maxVoters: 5, crashes: 1, partitions: 1, atomicDelivery: true},
		}...)
	}
	if testtier.IsSoak() { // takes ten minutes, and up to 6 GB of memory
		scopes = append(scopes, []scope{
			{seeds: 1, nonSeeds: 3, maxVoters: 5, crashes: unlimited},
			{seeds: 3, nonSeeds: 1, maxVoters: 5, crashes: unlimited, leaves: unlimited, partitions: 1},
			{seeds: 4, maxVoters: 3, crashes: unlimited, partitions: unlimited, atomicDelivery: true},
			{seeds: 4, maxVoters: 5, crashes: unlimited, partitions: unlimited, atomicDelivery: true},
			{seeds: 4, maxVoters: 5, crashes: unlimited, leaves: unlimited, partitions: 1},
			{seeds: 5, maxVoters: 5, crashes: 1, leaves: 1, partitions: 1},
			{seeds: 5, maxVoters: 5, crashes: 3, leaves: 1, partitions: 1, atomicDelivery: true},
			{seeds: 5, maxVoters: 5, crashes: unlimited, leaves: unlimited, atomicDelivery: true},
			{seeds: 7, maxVoters: 5, crashes: 3, partitions: 1, atomicDelivery: true},
		}...)
	}
	for _, s := range scopes {
		t.Run(s.String(), func(t *testing.T) {
			t.Parallel()
			if trace := run(t, s, correctRules); trace != "" {
				t.Error(trace)
			}
		})
	}
}

// The model must find a counterexample for each deliberately wrong rule.
func TestModelFindsMistakes(t *testing.T) {
	testtier.Standard(t)
	three := scope{seeds: 3, maxVoters: 5, crashes: 2, partitions: 1}
	for name, test := range map[string]struct {
		scope scope
		wrong func(r *rules)
		want  string
	}{
		"a simple majority of seven seeds bootstraps": {
			scope{seeds: 7, maxVoters: 5, crashes: 1, partitions: 1, atomicDelivery: true},
			func(r *rules) { r.bootstrapQuorum = func(listed, _ int) int { return Majority(listed) } }, twoClusters,
		},
		"a node recovers without a recovery quorum": {
			three, func(r *rules) { r.recoveryQuorum = func(int, int) int { return 1 } }, twoClusters,
		},
		"the recovery quorum does not vote": {
			three, func(r *rules) { r.voters = func(_, empty nodes) nodes { return empty } }, twoClusters,
		},
		"non-seeds vote": {
			scope{seeds: 3, nonSeeds: 1, maxVoters: 5, crashes: 2},
			func(r *rules) { r.mayVote = func(bool) bool { return true } }, lostWrite,
		},
		"a dead voter is demoted before its successor is promoted": {
			scope{seeds: 5, maxVoters: 5, crashes: 3, partitions: 1, atomicDelivery: true},
			func(r *rules) {
				r.change = func(e VoterPolicy, members []Member) Change {
					if i := slices.IndexFunc(members, Member.isDeadVoter); i >= 0 && members[i].LastIndex == 0 {
						return Change{Demote: members[i].ID}
					}
					return e.Next(members)
				}
			}, twoClusters,
		},
		"no recovery after the loss of half of the voters": {
			three, func(r *rules) {
				r.decision = func(v Voters, waited bool) Decision {
					if v := v.Decide(waited); v != Recover {
						return v
					}
					return Abandon
				}
			}, lostWrite,
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := correctRules
			test.wrong(&r)
			trace := run(t, test.scope, r)
			if !strings.HasSuffix(trace, test.want) {
				t.Errorf("want a trace that ends in %q", test.want)
			}
			t.Log(trace)
		})
	}
}
