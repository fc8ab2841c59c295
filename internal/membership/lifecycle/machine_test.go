package lifecycle

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// The tests in this file feed single events to the machine of b, for cases that are too fine for a transcript.

var newID = transport.NewNodeID

var a1, b1, c1, d1, e1 = newID("a", 1), newID("b", 2), newID("c", 3), newID("d", 4), newID("e", 5)

// restarted returns the next incarnation of id.
func restarted(id transport.NodeID) transport.NodeID { return newID(id.Name(), id.Incarnation()+10) }

// A subject is the machine under test, with its clock and its observations.
type subject struct {
	*Machine
	Observed
	clock time.Time
}

// newSubject starts b. Its seeds are the given letters. If there are voters, it is a member of their cluster 7, and
// has had no leader for a while.
func newSubject(seeds string, voters ...transport.NodeID) *subject {
	s := &subject{clock: time.Unix(1e9, 0),
		Seeds: letters(seeds), SeedAddrs: letters(seeds), Members: voters, Voters: voters, HasState: true,
		AddressChecked: true, NewIncarnation: restarted(b1).Incarnation(), NewCluster: 9, Successor: 8}
	cfg := Config{Policy: NewPolicy(SeedConfig{Len: len(seeds), MaxVoters: 5}), Self: b1, InSeeds: true}
	if len(voters) > 0 {
		cfg.Cluster, s.LastLog = 7, protocol.LogPosition{Index: 5, Term: 1}
	}
	s.Machine = New(s.clock, cfg, nil)
	s.send(Start{})
	if len(voters) > 0 {
		s.send(Tick{})
		s.wait(electionGracePeriod)
	}
	return s
}

func (s *subject) wait(d time.Duration) { s.clock = s.clock.Add(d) }

func (s *subject) send(e Event) []Action {
	s.Step(s.clock, s.Observed)
	return s.Step(s.clock, e)
}

// round runs a round up to the decision that follows its poll.
func (s *subject) round(responses ...Response) []Action {
	s.send(Tick{})
	actions := s.send(Polled{Responses: responses, Seeds: s.SeedAddrs, FoundSelf: true})
	if has[CheckSeeds](actions) {
		return s.send(SeedsChecked{OK: true})
	}
	return actions
}

// response returns the response of a node with the subject's seeds. It is p, apart from that.
func (s *subject) response(id transport.NodeID, p Peer) Response {
	p.ID, p.Seeds, p.Quorum, p.IsSeed = id, s.Seeds, s.cfg.BootstrapQuorum, true
	return Response{Addr: id.Name(), Outcome: Responded, Peer: p}
}

// grants reports whether the subject grants a promise.
func (s *subject) grants(from transport.NodeID, round uint64) bool {
	q := PromiseRequest{From: s.response(from, Peer{}).Peer, Attempt: Attempt{Number: round}}
	return first[Reply](s.send(q)).Err == nil
}

func has[T Action](actions []Action) bool {
	return slices.ContainsFunc(actions, func(a Action) bool { _, ok := a.(T); return ok })
}

func first[T Action](actions []Action) (zero T) {
	for _, a := range actions {
		if t, ok := a.(T); ok {
			return t
		}
	}
	return zero
}

func expect[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func ignoring(ids ...transport.Incarnation) Peer { return Peer{Ignored: ids} }

func TestStoppedNodeRejectsRequests(t *testing.T) {
	s := newSubject("abc")
	s.round(s.response(a1, ignoring(2)))
	for _, e := range []Event{PromiseRequest{}, ConsentRequest{}, ForceRecovery{}} {
		expect(t, reflect.TypeOf(e).Name(), s.send(e), []Action{Reply{Err: errStopping}})
	}
	expect(t, "Tick", s.send(Tick{}), nil)
}

// A node that has applied its own removal rejoins as the same incarnation.
func TestRemovedNodeRejoins(t *testing.T) {
	s := newSubject("abc", a1, b1, c1)
	s.Members = []transport.NodeID{a1, restarted(b1), c1}
	s.Voters = s.Members
	actions := s.round(s.response(a1, Peer{Cluster: 7, Leader: a1}))
	expect(t, "state", s.state, Joining)
	expect(t, "joins", has[Join](actions), true)
}

func TestPollDelays(t *testing.T) {
	s := newSubject("abc")
	s.wait(time.Minute)
	s.round(s.response(a1, Peer{Cluster: 7, Leader: a1}))
	expect(t, "polls right after a join request", has[Poll](s.send(Tick{})), false)

	s = &subject{Members: []transport.NodeID{a1, b1}, Voters: []transport.NodeID{a1, b1},
		clock: s.clock}
	s.Machine = New(s.clock, Config{Self: b1, Cluster: 7, HasLog: true}, nil)
	s.wait(time.Minute)
	s.round()
	expect(t, "polls right after it has resumed", has[PollMembers](s.send(Tick{})), false)
}

func TestUnknownStateName(t *testing.T) { expect(t, "name", (Stopped + 1).String(), "unknown") }

// A survivor that still knows a leader can lead the next incarnation back into the abandoned cluster. That incarnation
// must not stay ready when it restarts, and the survivor must not count its predecessor as crashed.
func TestRejoiningAnAbandonedCluster(t *testing.T) {
	s := newSubject("abc", a1, b1, c1)
	s.round(s.response(restarted(a1), Peer{}), s.response(restarted(c1), Peer{}))
	expect(t, "the first incarnation has abandoned", s.Status().HasAbandoned, true)

	next := newSubject("abc")
	next.Machine = New(next.clock, next.cfg, s.Machine)
	next.round(next.response(a1, Peer{Cluster: 7, Leader: a1}))
	expect(t, "state", next.Status().State, Joining)
	expect(t, "the second incarnation has abandoned", next.Status().HasAbandoned, false)
	expect(t, "the cluster that peers see as abandoned", next.Status().Abandoned, 7)
}
