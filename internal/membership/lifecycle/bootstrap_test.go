package lifecycle

import (
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/transport"
)

func TestAttempts(t *testing.T) {
	s := newSubject("abc")
	for round := range uint64(2) {
		got := first[RequestPromises](s.round(s.response(c1, Peer{})))
		expect(t, "request", got, RequestPromises{To: []transport.NodeID{c1}, Attempt: Attempt{Number: 2*round + 1}})
		expect(t, "CanBootstrap", s.Status().CanBootstrap, true)
		expect(t, "release", first[ReleasePromises](s.send(Promises{})), ReleasePromises(got))
	}
	attempts := func(responses ...Response) bool { return has[RequestPromises](s.round(responses...)) }
	self := s.response(b1, Peer{})
	self.Addr = "c"
	expect(t, "with its own alias", attempts(self), false)
	expect(t, "with a node of another deployment", attempts(Response{"c", Foreign, s.response(c1, Peer{}).Peer}), false)

	rejection := Response{Addr: "a", Outcome: Restarting}
	s.round(rejection)
	s.wait(time.Minute)
	s.round()
	expect(t, "while a restarts again", attempts(rejection, s.response(c1, Peer{})), false)
}

func TestPromiseCountsOnce(t *testing.T) {
	s := newSubject("abcde")
	c := s.response(c1, Peer{})
	s.round(c, s.response(d1, Peer{}))
	expect(t, "bootstraps", has[Bootstrap](s.send(Promises{Granted: []transport.NodeID{c1, c1}})), false)
}

// Without that, a node whose poll predates another's bootstrap would start a second cluster if it holds a quorum.
func TestMemberContestsBootstrap(t *testing.T) {
	reply := first[Reply](newSubject("abc", a1, b1).send(PromiseRequest{From: Peer{ID: c1}}))
	expect(t, "contested", reply.Contested, true)
}

// Otherwise the nodes with greater names would wait for it forever.
func TestBlockedNodeCannotBootstrap(t *testing.T) {
	for name, block := range map[string]func(*subject){
		"address taken":  func(s *subject) { s.AddressTaken = true; s.send(Tick{}) },
		"ambiguous seed": func(s *subject) { s.send(Polled{FoundSelf: true}); s.send(SeedsChecked{}) },
	} {
		s := newSubject("abc")
		s.round(s.response(c1, Peer{}))
		s.send(Promises{})
		block(s)
		expect(t, name, s.Status().CanBootstrap, false)
	}
}

func TestMemberWithoutConfigurationPreventsBootstrap(t *testing.T) {
	s := newSubject("abc")
	expect(t, "attempt", has[RequestPromises](s.round(s.response(a1, Peer{Cluster: 7}), s.response(c1, Peer{}))), false)
}

func TestStandaloneNodeResumesInterruptedBootstrap(t *testing.T) {
	s := new(subject)
	s.Machine = New(s.clock, Config{Policy: NewPolicy(SeedConfig{}), Self: b1, Cluster: 7}, nil)
	actions := s.send(Start{})
	expect(t, "state", s.Status().State, Joining)
	expect(t, "bootstraps", has[Bootstrap](actions), true)
	expect(t, "enters a new cluster", has[Enter](actions), false)
}

func TestInitialConfiguration(t *testing.T) {
	s := newSubject("abc")
	s.cfg.Zone, s.cfg.Voters.MaxVoters = "east", 2
	a, c := s.response(a1, Peer{Zone: "east", Protocol: protocol.Newest}), s.response(c1, Peer{Zone: "west"})
	s.round(a, c)
	got := first[Bootstrap](s.send(Promises{Granted: []transport.NodeID{a1, c1}})).Configuration
	expect(t, "configuration", got,
		Configuration{[]transport.NodeID{b1, c1}, []transport.NodeID{a1}, protocol.Common(0)})
}
