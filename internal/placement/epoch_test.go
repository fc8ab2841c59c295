package placement

import (
	"cmp"
	"fmt"
	"math/bits"
	"slices"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// The model explores every state that a partition can reach in a small cluster, under every order of
// events. Raft is simplified: a follower receives the whole log in one step, and a candidate all of its
// votes.

const (
	maxNodes  = 4
	maxLog    = 8
	maxEpochs = 4
)

// scope holds the upper bounds of a search.
type scope struct {
	nodes, replicas, writes, elections, epochs int
	failures                                   int // nodes that die or become unreachable
}

// nodes is a set of nodes.
type nodes uint8

func (s nodes) has(n int) bool { return s&(1<<n) != 0 }
func (s nodes) size() int      { return bits.OnesCount8(uint8(s)) }

// isMajority reports whether these nodes include a majority of the voters.
func (s nodes) isMajority(voters nodes) bool { return (s & voters).size() > voters.size()/2 }

func (s nodes) names() []ProcessID { return slices.Clip(names[s]) }

// names lists the node names of each set.
var names = func() (names [1 << maxNodes][]ProcessID) {
	for s := range names {
		for n := range maxNodes {
			if nodes(s).has(n) {
				names[s] = append(names[s], ProcessID(rune('A'+n)))
			}
		}
	}
	return names
}()

func (s nodes) String() string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint(s.names()), "[]"), " ", "+")
}

func setOf(names []ProcessID) (s nodes) {
	for _, name := range names {
		s |= 1 << (name[0] - 'A')
	}
	return s
}

// entry is a log entry. It packs the epoch, the term, and the number of a write, which is 0 for a leader's
// no-op.
type entry uint8

func (e entry) term() uint8 { return uint8(e) >> 3 } // includes the epoch

type raftLog struct {
	length  uint8
	entries [maxLog]entry
}

func (l *raftLog) end() protocol.LogPosition {
	if l.length == 0 {
		return protocol.LogPosition{}
	}
	return protocol.LogPosition{Index: uint64(l.length), Term: uint64(l.entries[l.length-1].term())}
}

func (l *raftLog) append(term, write uint8) bool {
	if l.length == maxLog {
		return false
	}
	l.entries[l.length] = entry(term<<3 | write)
	l.length++
	return true
}

func (l *raftLog) prefix(n uint8) (part raftLog) {
	part.length = n
	copy(part.entries[:n], l.entries[:n])
	return part
}

// replica is a node's replica in the newest epoch that it knows. The epoch is 0 if the node holds no
// replica.
type replica struct {
	epoch, term       uint8
	isLeader, stopped bool
	raftLog
}

// fullTerm returns the term combined with the epoch, so that terms are ordered across epochs.
func (r *replica) fullTerm() uint8 { return r.epoch<<2 | r.term }

// state is one state of the model. Dead nodes keep their last replica, because others may have received its
// log.
type state struct {
	replicas          [maxNodes]replica
	applied           [maxNodes]uint8      // the newest row applied by each node
	voters            [maxEpochs + 1]nodes // by epoch
	start             [maxEpochs + 1]uint8 // by epoch: the number of log entries that it inherits
	newest            uint8                // the newest epoch
	decided           decision
	dead, unreachable nodes
	writes            uint8 // number of writes so far
	committed         raftLog
}

// decision is a row that a metadata leader has chosen but not yet written.
type decision struct {
	epoch  uint8
	voters nodes
	start  raftLog
}

// model searches all states.
type model struct {
	scope
	next func(r Row, want []ProcessID, reports []Report) (Row, bool)

	states  []state
	parent  []int32 // the predecessor of each state
	known   map[state]bool
	tracing bool // format the events
}

// search returns a sequence of events that violates an invariant, or nil if there is none.
func (m *model) search() []string {
	first := state{newest: 1}
	first.voters[1] = 1<<m.replicas - 1
	for n := range m.nodes {
		first.apply(n, 1)
	}
	m.states, m.parent, m.known = []state{first}, []int32{0}, map[state]bool{first: true}
	for i := 0; i < len(m.states); i++ {
		var last *state
		s := m.states[i]
		broken := ""
		m.events(&s, func(_ string, next *state, violation string) {
			if !m.known[*next] {
				m.known[*next] = true
				m.states, m.parent = append(m.states, *next), append(m.parent, int32(i))
				violation = cmp.Or(violation, m.check(next))
			}
			if violation != "" && last == nil {
				last, broken = next, violation
			}
		})
		if broken != "" {
			return append(m.trace(i, *last), broken)
		}
	}
	return nil
}

// trace returns the events that lead to last by way of the state at index through.
func (m *model) trace(through int, last state) (events []string) {
	m.tracing = true
	for ; ; through = int(m.parent[through]) {
		from, found := m.states[through], ""
		m.events(&from, func(event string, next *state, _ string) {
			if *next == last {
				found = event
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

// check returns the invariant that s violates, if any. After one failure, the other nodes must be able to
// continue.
func (m *model) check(s *state) string {
	gone := s.dead | s.unreachable
	if v := s.voters[s.newest]; gone.size() <= 1 && (v&gone).size() > v.size()/2 {
		return "the partition is lost after one failure"
	}
	v, reached := s.voters[s.newest], nodes(1<<m.nodes-1)&^gone
	if !s.allStopped(v & reached) {
		return ""
	}
	row, reports := s.reports(reached)
	if _, ok := m.next(row, reached.names()[:min(m.replicas, reached.size())], reports); !ok &&
		(v&gone).size() <= v.size()/2 {
		return "the partition is stuck"
	}
	return ""
}

// allStopped reports whether all nodes in set have stopped their replicas of the newest epoch.
func (s *state) allStopped(set nodes) bool {
	for n := range maxNodes {
		if set.has(n) && (s.replicas[n].epoch != s.newest || !s.replicas[n].stopped) {
			return false
		}
	}
	return true
}

// reports returns the newest row, and the reports of the nodes in from.
func (s *state) reports(from nodes) (Row, []Report) {
	reports := make([]Report, 0, maxNodes)
	for n := range maxNodes {
		r := &s.replicas[n]
		if !from.has(n) || r.epoch != s.newest || !r.stopped {
			continue
		}
		p := Report{Node: names[1<<n][0]}
		for _, e := range r.entries[:r.length] {
			p.Terms = append(p.Terms, uint64(e.term()))
		}
		reports = append(reports, p)
	}
	return Row{Epoch: uint64(s.newest), Voters: s.voters[s.newest].names()}, reports
}

// apply makes node n apply an epoch's row.
func (s *state) apply(n int, epoch uint8) {
	s.applied[n], s.replicas[n] = epoch, replica{}
	if s.voters[epoch].has(n) {
		s.replicas[n] = replica{epoch: epoch, raftLog: s.committed.prefix(s.start[epoch])}
	}
}

func TestEpochsKeepAcknowledgedWrites(t *testing.T) {
	testtier.Standard(t)
	for i, s := range []scope{
		{nodes: 3, replicas: 2, writes: 1, elections: 1, epochs: 3, failures: 1},
		{nodes: 3, replicas: 2, writes: 1, elections: 2, epochs: 2, failures: 2},
		{nodes: 4, replicas: 3, writes: 1, elections: 1, epochs: 2, failures: 1},
		{nodes: 3, replicas: 3, writes: 1, elections: 2, epochs: 2, failures: 1},
	} {
		t.Run(fmt.Sprintf("%d replicas on %d nodes, %d elections, %d epochs", s.replicas, s.nodes, s.elections,
			s.epochs), func(t *testing.T) {
			if i > 0 {
				testtier.Long(t)
			}
			t.Parallel()
			m := model{scope: s, next: Row.Next}
			if events := m.search(); events != nil {
				t.Errorf("invariant violated after %d states:\n%s", len(m.states), strings.Join(events, "\n"))
			}
			t.Logf("%d states", len(m.states))
		})
	}
}

// The model must detect bugs in the choice of the next voters.
func TestModelFindsBugs(t *testing.T) {
	testtier.Standard(t)
	small, three := scope{
		nodes:     3,
		replicas:  2,
		writes:    1,
		elections: 1,
		epochs:    3,
		failures:  1,
	}, scope{nodes: 3, replicas: 3, writes: 1, elections: 2, epochs: 2, failures: 1}
	for name, test := range map[string]struct {
		scope
		next func(r Row, want []ProcessID, reports []Report) (Row, bool)
	}{
		"a live voter is ignored": {small, func(r Row, want []ProcessID, reports []Report) (Row, bool) {
			return r.Next(want, reports[:1])
		}},
		"only one of three voters is sealed": {three, func(r Row, want []ProcessID, reports []Report) (Row, bool) {
			return Row{r.Epoch, []ProcessID{reports[0].Node}, r.Start}.Next(want, reports[:1])
		}},
		"the older log is chosen": {three, func(r Row, want []ProcessID, reports []Report) (Row, bool) {
			newest := slices.MaxFunc(reports, func(p, q Report) int { return p.End().Compare(q.End()) })
			older := slices.DeleteFunc(slices.Clone(reports), func(p Report) bool { return p.End() == newest.End() })
			if len(older) == 0 || len(reports) == 3 {
				return r.Next(want, reports)
			}
			return Row{r.Epoch, []ProcessID{older[0].Node}, r.Start}.Next(want, older)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			m := model{scope: test.scope, next: test.next}
			events := m.search()
			if events == nil {
				t.Fatalf("no violation found in %d states", len(m.states))
			}
			t.Logf("after %d states:\n%s", len(m.states), strings.Join(events, "\n"))
		})
	}
}

// A node with an incomplete log would drop its replica, and the partition would be lost.
func TestPreviousVoterStaysIfNewNodeLags(t *testing.T) {
	r := Row{Epoch: 1, Voters: []ProcessID{"a"}}
	next, ok := r.Next([]ProcessID{"b"}, []Report{
		{Node: "a", Committed: protocol.LogPosition{Index: 5, Term: 1}},
		{Node: "b", Committed: protocol.LogPosition{Index: 4, Term: 1}},
	})
	if !ok || !slices.Equal(next.Voters, r.Voters) {
		t.Errorf("Next() = %+v, %v; want the previous voters", next, ok)
	}
}
