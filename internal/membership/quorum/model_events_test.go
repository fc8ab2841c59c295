package quorum

import (
	"cmp"
	"strings"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// An event is a transition of the model. A and B in text are placeholders for the node sets a and b.
type event struct {
	text      string
	a, b      nodes
	failure   bool   // the event is a fault, so healing must not depend on it
	violation string // the invariant that the event violates
}

type emit func(e event, next *state)

func (m *model) describe(e event) string {
	names := func(set nodes) string {
		var names []string
		for n := range m.nodes() {
			if set.has(n) && n < m.seeds {
				names = append(names, string(rune('a'+n)))
			} else if set.has(n) {
				names = append(names, string(rune('x'+n-m.seeds)))
			}
		}
		return cmp.Or(strings.Join(names, "+"), "no node")
	}
	return strings.NewReplacer("A", names(e.a), "B", names(e.b)).Replace(e.text)
}

// events calls emit with every event that is possible in s, and the resulting state.
func (m *model) events(s *state, emit emit) {
	m.network(s, emit)
	for n := range m.nodes() {
		if !s.up.has(n) {
			t := *s
			t.up |= singleton(n)
			emit(event{text: "A starts", a: singleton(n), failure: n >= m.seeds}, &t)
			continue
		}
		m.exit(s, n, emit)
		_, led := s.leader(n)
		switch {
		case s.nodeStates[n].cluster == 0:
			m.join(s, n, emit)
			m.bootstrap(s, n, emit)
		case led:
			m.merge(s, n, emit)
			if s.leads(n) {
				m.lead(s, n, emit)
			}
		case s.nodeStates[n].log.voters == 0:
			m.awaitBootstrapper(s, n, emit)
		default:
			m.withoutLeader(s, n, emit)
		}
	}
}

// countFailure increments a failure counter. It returns false if that exceeds the limit.
func countFailure(failures *uint8, limit int) bool {
	if limit == unlimited {
		return true
	}
	*failures++
	return int(*failures) <= limit
}

// network emits the network partitions, or the healing of the current one.
func (m *model) network(s *state, emit emit) {
	healed, all := *s, nodes(1)<<m.nodes()-1
	for n := range m.nodes() {
		healed.nodeStates[n].unreachable = 0
	}
	if healed != *s {
		emit(event{text: "the network heals"}, &healed)
		return
	}
	if !countFailure(&healed.partitions, m.partitions) {
		return
	}
	for side := range all.subsets() {
		if side == 0 || side == all {
			continue
		}
		cut := healed
		for n := range m.nodes() {
			if side.has(n) {
				cut.nodeStates[n].unreachable = all &^ side
			}
		}
		if m.oneWay {
			t := cut
			emit(event{text: "A do not reach B, but B reach A", a: side, b: all &^ side, failure: true}, &t)
		}
		for n := range m.nodes() {
			if !side.has(n) {
				cut.nodeStates[n].unreachable = side
			}
		}
		if side.has(0) {
			emit(event{text: "the network separates A from B", a: side, b: all &^ side, failure: true}, &cut)
		}
	}
}

// drop makes node n lose its data and leave its cluster, as in a restart.
func (s *state) drop(n int) {
	for i := range s.nodeStates {
		c := &s.nodeStates[i].log
		c.lost |= c.voters & singleton(n)
	}
	for k := range s.clusters {
		c := &s.clusters[k]
		c.lost |= c.voters & singleton(n)
		c.upToDate &^= singleton(n)
	}
	s.nodeStates[n].cluster, s.nodeStates[n].log = 0, config{}
}

// exit emits the ways in which a process can exit.
func (m *model) exit(s *state, n int, emit emit) {
	stop := func(text string, t *state) {
		t.drop(n)
		t.up &^= singleton(n)
		emit(event{text: text, a: singleton(n), failure: true}, t)
	}
	if t := *s; countFailure(&t.crashes, m.crashes) {
		stop("A dies", &t)
	}
	t, k := *s, s.nodeStates[n].cluster
	if !countFailure(&t.leaves, m.leaves) {
		return
	}
	for leader := range m.nodes() {
		if leader != n && s.nodeStates[leader].cluster == k && s.reachable(leader).has(n) && s.leads(leader) {
			m.remove(&t, leader, n, event{}, func(_ event, t *state) { stop("A leaves", t) })
		}
	}
}

// commit emits the ways in which a leader can commit an entry: any majority may receive it first. c is the
// resulting configuration.
func (m *model) commit(s *state, leader int, c config, e event, emit emit) {
	k := s.nodeStates[leader].cluster
	receive := func(set nodes) {
		t := *s
		t.clusters[k].config, t.clusters[k].upToDate = c, 0
		e.b = set
		m.receive(&t, k, set)
		emit(e, &t)
	}
	reached := c.liveVoters() & s.reachable(leader)
	switch {
	case !c.isMajority(reached):
	case m.atomicDelivery:
		receive(s.members(k) & s.reachable(leader))
	default:
		for set := range reached.subsets() {
			if set.has(leader) && set.size() == Majority(c.voters.size()) {
				receive(set)
			}
		}
	}
}

// remove emits the ways in which a leader can remove a voter that does not return immediately.
func (m *model) remove(s *state, leader, n int, e event, emit emit) {
	k := s.nodeStates[leader].cluster
	m.commit(s, leader, s.clusters[k].without(n), e, func(e event, t *state) {
		t.clusters[k].absent |= singleton(n)
		emit(e, t)
	})
}

// receive replicates the whole log of cluster k to a set of nodes.
func (m *model) receive(s *state, k uint8, set nodes) {
	c := &s.clusters[k]
	c.upToDate |= set
	allVotersKnow := true
	for n := range s.nodeStates {
		if set.has(n) {
			s.nodeStates[n].cluster, s.nodeStates[n].log = k, c.config
		}
		allVotersKnow = allVotersKnow && (!c.liveVoters().has(n) || s.nodeStates[n].log == c.config)
	}
	if allVotersKnow {
		c.absent &^= c.voters
	}
	// checkSplitBrain tolerates a split brain while seeds are absent. Once the cluster has its maximum
	// number of voters, that exception is not needed, and would hide unsafe demotions.
	if allVotersKnow && c.voters.size() >= m.maxVoters {
		c.absent = 0
	}
}

// lead emits the events of a leader.
func (m *model) lead(s *state, leader int, emit emit) {
	k := s.nodeStates[leader].cluster
	c := &s.clusters[k]
	m.commit(s, leader, c.config, event{text: "B acknowledge a write"}, emit)
	for n := range m.nodes() {
		responds := s.reachable(leader).has(n)
		isMember := responds && s.nodeStates[n].cluster == k
		if n != leader && c.voters.has(n) && m.canChoose(s, leader, n) {
			m.commit(s, leader, c.without(n), event{text: "A is demoted, as B know", a: singleton(n)}, emit)
		}
		switch {
		case isMember && !c.upToDate.has(n):
			t := *s
			m.receive(&t, k, singleton(n))
			emit(event{text: "A receives the log", a: singleton(n)}, &t)
			if s.nodeStates[n].log.liveVoters().has(n) && !c.voters.has(n) {
				t := *s
				t.drop(n)
				m.receive(&t, k, singleton(n))
				emit(event{text: "A learns of its removal, and rejoins", a: singleton(n)}, &t)
			}
		case isMember && c.lost.has(n):
			// The previous incarnation remains a voter until the next one can be promoted.
			//
			// Scenario: five of seven seeds vote. Two voters restart, and their previous incarnations are
			// removed immediately. Now two of three voters are a majority, and the other five nodes can
			// bootstrap a cluster.
			m.commit(s, leader, c.without(n), event{text: "the old A is removed, as B know", a: singleton(n)}, emit)
		case isMember && !c.voters.has(n) && m.canChoose(s, leader, n):
			m.commit(s, leader, c.with(n), event{text: "A is promoted, as B know", a: singleton(n)}, emit)
		case !responds && c.voters.has(n):
			m.remove(s, leader, n, event{text: "A is removed as unresponsive, as B know", a: singleton(n)}, emit)
		}
	}
}

// canChoose reports whether the leader can choose the given node for its next promotion or demotion. It
// assumes the most favorable case: the leader sees no other candidate, and may not have noticed the deaths
// of other voters yet.
func (m *model) canChoose(s *state, leader, chosen int) bool {
	const ids transport.NodeID = "0123456"
	c := &s.clusters[s.nodeStates[leader].cluster]
	members := make([]Member, 0, maxNodes)
	for n := range m.nodes() {
		if !c.voters.has(n) && n != chosen {
			continue
		}
		responds := s.reachable(leader).has(n) && !c.lost.has(n)
		members = append(members, Member{
			ID: ids[n : n+1], IsVoter: c.voters.has(n), IsLeader: n == leader,
			MayVote:   IsShort(m.seeds) || m.mayVote(n < m.seeds),
			Available: responds,
			Dead:      !responds && (n == chosen || !c.voters.has(chosen)),
			LastIndex: bit(^singleton(chosen), n), // ties go against the chosen voter
		})
	}
	change := m.change(VoterPolicy{MaxVoters: m.maxVoters, EnoughSeeds: Majority(m.seeds), Seeds: m.seeds}, members)
	return cmp.Or(change.Promote, change.Demote) == ids[chosen:chosen+1]
}

// join lets a node join a cluster that it finds through a seed. With fewer than three seeds, the leader
// contacts the node instead.
func (m *model) join(s *state, n int, emit emit) {
	for o := range m.nodes() {
		if s.nodeStates[o].cluster == 0 || !(s.reachable(n)&m.seedSet()).has(o) && !IsShort(m.seeds) {
			continue
		}
		if leader, ok := s.leader(o); ok && s.reachable(leader).has(n) {
			t := *s
			m.receive(&t, s.nodeStates[o].cluster, singleton(n))
			emit(event{text: "A joins B", a: singleton(n), b: singleton(leader)}, &t)
		}
	}
}

// decide returns node n's decision about the cluster of member, and the configuration on which it is based:
// the newest one that n can learn.
func (m *model) decide(s *state, n, member int) (Decision, config) {
	k := s.nodeStates[member].cluster
	c := s.nodeStates[member].log
	for o := range m.nodes() {
		if s.reachable(n).has(o) && s.nodeStates[o].cluster == k && s.nodeStates[o].log == s.clusters[k].config {
			c = s.nodeStates[o].log
		}
	}
	heard := s.reachable(n)
	if IsShort(m.seeds) {
		heard |= ^m.seedSet() &^ s.nodeStates[n].unreachable // the non-seeds' machines refuse connections
	}
	v := Voters{All: c.voters.size(), Lost: (c.lost & heard).size(), Unresponsive: (c.voters &^ heard).size()}
	return m.decision(v, true), c
}

// mustSurvive reports whether the acknowledged writes of cluster k must survive a decision of node n. They
// must if at least half of the voters hold a log and respond to n.
func (m *model) mustSurvive(s *state, k uint8, n int) bool {
	c := &s.clusters[k]
	responsive := 0
	for o := range m.nodes() {
		if (c.liveVoters() & s.reachable(n)).has(o) && s.nodeStates[o].log.voters != 0 {
			responsive++
		}
	}
	return responsive > 0 && 2*responsive >= c.voters.size()
}

// bootstrap lets a seed without a cluster bootstrap one with other seeds.
func (m *model) bootstrap(s *state, bootstrapper int, emit emit) {
	if bootstrapper >= m.seeds {
		return
	}
	e := event{text: "A bootstraps a cluster with B", a: singleton(bootstrapper)}
	var empty nodes
	for n := range m.nodes() {
		if m.mustSurvive(s, s.nodeStates[n].cluster, bootstrapper) {
			e.violation = lostWrite
		}
		if !s.reachable(bootstrapper).has(n) || n >= m.seeds && !IsShort(m.seeds) {
			continue
		}
		if s.nodeStates[n].cluster == 0 {
			empty |= singleton(n) & m.seedSet()
			continue
		}
		_, led := s.leader(n)
		if decision, _ := m.decide(s, bootstrapper, n); led || decision != Abandon {
			return
		}
	}
	for set := range empty.subsets() {
		if set.has(bootstrapper) && set.size() >= m.bootstrapQuorum(m.seeds, m.maxVoters) {
			t := *s
			m.startCluster(&t, bootstrapper, set, set, maxClusters)
			e.b = set &^ singleton(bootstrapper)
			emit(e, &t)
		}
	}
}

// startCluster creates a cluster of a bootstrapper, which holds the log, and the nodes that promised.
// s.clusters is ordered by age, and the new cluster is inserted directly after the one at the index after.
func (m *model) startCluster(s *state, bootstrapper int, voters, all nodes, after uint8) {
	if s.clusters[maxClusters].voters != 0 {
		panic("maxClusters is too small")
	}
	k := uint8(1)
	for k <= after && s.clusters[k].voters != 0 {
		k++
	}
	copy(s.clusters[k+1:], s.clusters[k:])
	for n := m.nodes() - 1; n >= 0; n-- {
		if s.nodeStates[n].cluster >= k {
			s.nodeStates[n].cluster++
		}
		if all.has(n) {
			s.nodeStates[n].cluster, s.nodeStates[n].log = k, config{}
		}
		if voters.size() > m.maxVoters && n != bootstrapper {
			voters &^= singleton(n)
		}
	}
	s.clusters[k] = cluster{voters: voters}
	// Mark the other seeds as absent only if the cluster started with a correct quorum. checkSplitBrain
	// tolerates a split brain while seeds are absent, which would otherwise hide a quorum that is too
	// small.
	if voters.size() >= min(BootstrapQuorum(m.seeds, m.maxVoters), m.maxVoters) {
		s.clusters[k].absent = m.seedSet() &^ voters
	}
	m.receive(s, k, singleton(bootstrapper))
}

// merge makes a node of the younger of two clusters abandon it.
func (m *model) merge(s *state, n int, emit emit) {
	for o := range m.nodes() {
		other := s.nodeStates[o].cluster
		if _, led := s.leader(o); led && s.reachable(n).has(o) && 0 < other && other < s.nodeStates[n].cluster {
			t := *s
			t.drop(n)
			emit(event{text: "A merges into the older cluster of B", a: singleton(n), b: singleton(o)}, &t)
		}
	}
}

// awaitBootstrapper emits the event in which node n gives up on the node that bootstrapped its cluster.
func (m *model) awaitBootstrapper(s *state, n int, emit emit) {
	c := &s.clusters[s.nodeStates[n].cluster]
	bootstrappers := c.upToDate & c.liveVoters()
	if bootstrappers == 0 || bootstrappers&s.reachable(n) == 0 && m.seeds <= 4 {
		t := *s
		t.drop(n)
		emit(event{text: "the holder of A's promise is gone", a: singleton(n)}, &t)
	}
}

// withoutLeader emits the decisions of a member whose cluster is leaderless.
func (m *model) withoutLeader(s *state, n int, emit emit) {
	k := s.nodeStates[n].cluster
	decision, c := m.decide(s, n, n)
	if decision == Wait {
		return
	}
	abandon := func(e event) {
		t := *s
		t.drop(n)
		e.a = singleton(n)
		emit(e, &t)
	}
	var agreed, empty, younger nodes
	for o := range m.nodes() {
		if !s.reachable(n).has(o) {
			continue
		}
		_, led := s.leader(o)
		switch other := s.nodeStates[o].cluster; {
		case other == 0:
			empty |= singleton(o) & m.seedSet()
		case other == k && led:
			return
		case other == k:
			agreed |= singleton(o)
		case led:
			abandon(event{text: "A abandons its cluster for that of B", b: singleton(o)})
			return
		case other > k && s.nodeStates[o].log.voters != 0:
			if v, _ := m.decide(s, n, o); v != Abandon {
				younger |= singleton(o)
			}
		}
	}
	newest := s.clusters[k].upToDate & agreed & c.liveVoters()
	hasQuorum := func(empty nodes) bool {
		return IsShort(m.seeds) || ((agreed|empty)&m.seedSet()).size() >= m.recoveryQuorum(m.seeds, m.maxVoters)
	}
	switch {
	case decision == Abandon:
		e := event{text: "A abandons its cluster"}
		if s.clusters[k].liveVoters().has(n) && m.mustSurvive(s, k, n) {
			e.violation = lostWrite
		}
		abandon(e)
	case younger != 0:
		// A younger cluster can only exist because this one had lost its majority.
		abandon(event{text: "A merges into the younger cluster of B", b: younger})
	case !c.liveVoters().has(n) || newest != 0 && !newest.has(n):
		// Another member recovers.
	default:
		for set := range empty.subsets() {
			if hasQuorum(set) {
				m.recoverCluster(s, n, agreed, set, newest == 0, emit)
			}
		}
	}
}

// recoverCluster starts a new cluster with the entries of member n.
func (m *model) recoverCluster(s *state, n int, agreed, empty nodes, hasStaleLog bool, emit emit) {
	t, k := *s, s.nodeStates[n].cluster
	e := event{text: "A recovers together with B", a: singleton(n), b: (agreed | empty) &^ singleton(n)}
	for o := range m.nodes() {
		other := s.nodeStates[o].cluster
		if (other == k && hasStaleLog || other > k && !s.split) && m.mustSurvive(s, other, n) {
			e.violation = lostWrite
		}
		if agreed.has(o) {
			t.drop(o)
		}
	}
	voters := m.voters(agreed, empty)
	if !IsShort(m.seeds) {
		voters &= m.seedSet()
	}
	m.startCluster(&t, n, voters|singleton(n), agreed|empty, k)
	emit(e, &t)
}
