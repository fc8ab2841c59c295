package lifecycle

import (
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
)

func TestFollowerRounds(t *testing.T) {
	s := newSubject("abc", a1, b1, c1)
	expect(t, "interval without a leader", s.Status().TickInterval, leaderlessInterval)
	s.Leader = a1
	expect(t, "first action", has[Sync](s.send(Tick{})), true)
	expect(t, "interval while catching up", s.Status().TickInterval, catchUpInterval)
	compares := func() bool {
		s.send(Tick{})
		return has[CompareSettings](s.send(Synced{ClockKnown: true}))
	}
	expect(t, "compares settings", compares(), true)
	expect(t, "interval while active", s.Status().TickInterval, activeInterval)
	s.wait(time.Second)
	expect(t, "again after 1 s", compares(), false)
	s.wait(time.Second)
	expect(t, "again after 2 s", compares(), true)
	expect(t, "merges into a younger cluster", has[Restart](s.send(RivalProbed{Member: "x", Cluster: 8})), false)
	s.Leader = ""
	expect(t, "result after the leader is lost", s.send(Synced{}), nil)
	s.send(Tick{})
	s.Leader = c1
	expect(t, "compares with a new leader", compares(), true)
}

func TestMergingNodeRemembersRival(t *testing.T) {
	s := newSubject("b", b1)
	s.Leader = b1
	expect(t, "probe", first[ProbeRival](s.send(Tick{Rival: "x"})).Member, "x")
	s.send(RivalProbed{Member: "x", Cluster: 6})
	s.Machine = New(s.clock, Config{Self: restarted(b1)}, s.Machine)
	expect(t, "the next incarnation polls", first[Poll](s.send(Tick{})).Also, []string{"x"})
}

func TestRole(t *testing.T) {
	s := newSubject("abc", a1, c1)
	s.Leader = a1
	sync := func() []Action {
		s.send(Tick{})
		return s.send(Synced{ClockKnown: true})
	}
	expect(t, "catches up before it is a member", has[CatchUp](sync()), false)
	s.Members = []transport.NodeID{a1, b1, c1}
	sync()
	s.send(CaughtUp{OK: true})
	s.send(Promotion{VotersFull: true})
	expect(t, "not needed", s.Status(), Status{State: Active, IsSeed: true, CaughtUp: true, VotersFull: true,
		TickInterval: activeInterval})
	s.send(Promotion{})
	expect(t, "needed", s.Status().State, CatchingUp)
	s.Voters = s.Members
	sync()
	expect(t, "promoted", s.Status(), Status{State: Active, IsSeed: true, TickInterval: activeInterval})
	s.HasState = false
	sync()
	expect(t, "needs a snapshot", s.Status(), Status{State: CatchingUp, IsSeed: true, TickInterval: leaderlessInterval})
}

// DNS may list a node only after it has joined.
func TestMemberFindsItselfAmongSeeds(t *testing.T) {
	unlisted := func(leader transport.NodeID) *subject {
		s := newSubject("acd", a1, b1)
		s.inSeeds, s.Voters, s.Leader = false, []transport.NodeID{a1}, leader
		return s
	}
	s := unlisted(a1)
	polls := func() bool {
		s.send(Tick{})
		return has[Poll](s.send(Synced{ClockKnown: true}))
	}
	expect(t, "polls immediately", polls(), false)
	s.wait(selfLookupInterval)
	expect(t, "polls later", polls(), true)
	expect(t, "polls again", polls(), false)
	expect(t, "continues its round", has[CatchUp](s.send(Polled{FoundSelf: true})), true)
	s.send(Polled{})
	s.wait(selfLookupInterval)
	expect(t, "polls once it is a seed", polls(), false)

	s = unlisted(a1)
	s.SeedAddrs = letters("abc")
	polls()
	expect(t, "listed by name", s.Status().IsSeed, true)

	s = unlisted(a1)
	s.cfg.AnyMayVote = true
	polls()
	s.wait(selfLookupInterval)
	expect(t, "polls although any node may vote", polls(), false)

	s = unlisted("")
	s.send(Polled{FoundSelf: true})
	s.send(Polled{})
	expect(t, "found without a leader", s.Status().IsSeed, true)
}

func TestJoiningNodeKeepsProgress(t *testing.T) {
	for name, progress := range map[string]func(*subject){
		"a leader":        func(s *subject) { s.Leader = a1 },
		"a configuration": func(s *subject) { s.Members = []transport.NodeID{a1, b1} },
	} {
		s := newSubject("abc")
		s.round(s.response(a1, Peer{Cluster: 7, Leader: a1}))
		s.wait(time.Minute)
		s.send(Tick{})
		progress(s)
		expect(t, name+" arrives during the poll", s.send(Polled{}), nil)
	}
}
