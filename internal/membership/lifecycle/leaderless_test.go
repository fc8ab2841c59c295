package lifecycle

import (
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// c has restarted, so the quorum of a, b and c depends on what responds at a's address.
func TestLostVoter(t *testing.T) {
	r := newSubject("abc").response
	for name, tt := range map[string]struct {
		Response
		durable, lost bool
	}{
		"silent":                      {Response{}, false, false},
		"refused":                     {Response{Outcome: Refused}, false, false},
		"restarted":                   {r(restarted(a1), Peer{}), false, true},
		"restarted, durable":          {r(restarted(a1), Peer{Durable: true}), true, true},
		"in this cluster":             {r(a1, Peer{Cluster: 7}), false, false},
		"in another cluster":          {r(a1, Peer{Cluster: 6}), false, true},
		"in no cluster yet":           {r(a1, Peer{}), false, false},
		"ignores this node":           {r(a1, ignoring(2)), false, true},
		"ignores it, in this cluster": {r(a1, Peer{Cluster: 7, Status: ignoring(2).Status}), false, false},
		"another node":                {r(d1, Peer{}), false, true},
		"another node, durable":       {r(d1, Peer{Durable: true}), true, false},
		"foreign":                     {Response{Outcome: Foreign}, false, true},
		"foreign, durable":            {Response{Outcome: Foreign}, true, false},
		"foreign, same incarnation":   {Response{Outcome: Foreign, ID: a1}, false, false},
	} {
		s := newSubject("abc", a1, b1, c1)
		s.cfg.Durable, tt.Addr = tt.durable, "a"
		s.round(tt.Response, r(restarted(c1), Peer{}))
		s.wait(recoveryTimeout + 1)
		s.round(tt.Response, r(restarted(c1), Peer{}))
		expect(t, name, s.Status().State == Stopped, tt.lost)
	}
}

// The voter a has been silent for longer than DeadTimeout. With b and a as the voters, b holds all acknowledged writes.
// With c as a third that has restarted, it does not.
func TestPresumedLost(t *testing.T) {
	two, three := []transport.NodeID{a1, b1}, []transport.NodeID{a1, b1, c1}
	replaced := Response{"a", Responded, Peer{ID: d1, Durable: true}}
	for name, tt := range map[string]struct {
		seeds  string
		voters []transport.NodeID
		Response
		durable, lost bool
	}{
		"silent non-seed, short list":                 {"b", two, Response{}, false, true},
		"the same, but writes would be lost":          {"b", three, Response{}, false, false},
		"the same, but a full list":                   {"bcd", three, Response{}, false, true},
		"silent non-seed, durable":                    {"b", two, Response{}, true, true},
		"the same, but it may return with the writes": {"bcd", three, Response{}, true, false},
		"silent seed, short list":                     {"ab", two, Response{}, true, false},
		"another node at its address":                 {"ab", two, replaced, true, true},
		"the same, but a is not a seed":               {"b", three, Response{Outcome: Taken}, false, true},
	} {
		s := newSubject(tt.seeds, tt.voters...)
		s.cfg.DeadTimeout, s.cfg.Durable, tt.Addr = time.Second, tt.durable, "a"
		p := Polled{
			Responses: []Response{tt.Response, s.response(restarted(c1), Peer{})},
			Voters:    []VoterHealth{{ID: a1, Silence: time.Minute}},
		}
		s.send(p)
		s.wait(recoveryTimeout + 1)
		s.send(p)
		expect(t, name, s.Status().State != Leaderless, tt.lost)
	}
}

// a has restarted, so b would recover, unless what c reports changes that.
func TestSurvivorDecision(t *testing.T) {
	cluster := func(id transport.ClusterID, voters ...transport.NodeID) Peer {
		return Peer{Cluster: id, Voters: voters, LastLog: protocol.LogPosition{Index: 2, Term: 2}}
	}
	for name, tt := range map[string]struct {
		Peer
		want State
	}{
		"an older cluster":               {cluster(5, c1), Recovering},
		"an older cluster with a leader": {Peer{Cluster: 5, Leader: c1}, Stopped},
		"a younger cluster":              {cluster(9, c1), Stopped},
		"one that has lost its data":     {cluster(9, a1), Recovering},
		"one that never had a leader":    {Peer{Cluster: 9, Voters: []transport.NodeID{c1}}, Recovering},
		"a provisional one":              {cluster(transport.ClusterID(9).Provisional(), c1), Recovering},
		"one that this cluster replaced": {cluster(10, c1), Recovering},
		"a newer log without voters":     {Peer{Cluster: 7, LastLog: protocol.LogPosition{Term: 2}}, Recovering},
		"a leader that lists this node":  {Peer{Cluster: 7, Leader: c1, KnowsSender: true}, Recovering},
		"a leader that does not":         {Peer{Cluster: 7, Leader: c1}, Stopped},
	} {
		s := newSubject("abc", a1, b1)
		s.Replaced = []transport.ClusterID{10}
		actions := s.round(s.response(restarted(a1), Peer{}), s.response(c1, tt.Peer))
		expect(t, name, s.Status().State, tt.want)
		expect(t, name+": reports the quorum", has[ReportQuorum](actions), true)
	}
}

// That d ignores this node says nothing about d's vote in another node's cluster.
func TestYoungerClusterCountsItsOwnVoters(t *testing.T) {
	s := newSubject("abc", a1, b1)
	younger := Peer{Cluster: 9, Voters: []transport.NodeID{c1, d1, a1}, LastLog: s.LastLog}
	s.round(s.response(restarted(a1), Peer{}), s.response(c1, younger), s.response(d1, ignoring(2)))
	expect(t, "state", s.Status().State, Stopped)
}

// With data directories, a member whose host name leads to another node may still run, and know more.
func TestSurvivorAwaitsMemberWithStaleDNSRecord(t *testing.T) {
	for durable, want := range map[bool]State{false: Recovering, true: Leaderless} {
		s := newSubject("ab", a1, b1)
		s.cfg.Durable, s.Members = durable, []transport.NodeID{a1, b1, c1}
		s.round(s.response(restarted(a1), Peer{}), Response{Addr: "c", Outcome: Taken})
		expect(t, "state", s.Status().State, want)
	}
}

func TestReplacedOnlyWithoutLeader(t *testing.T) {
	s := newSubject("abc", a1, b1, c1)
	successor := s.response(newID("x", 1), Peer{Cluster: 8, Replaced: []transport.ClusterID{7}})
	expect(t, "with a leader", has[Restart](s.round(successor, s.response(c1, Peer{Cluster: 7, Leader: a1}))), false)
	expect(t, "without", first[Restart](s.round(successor)).Reason, ErrReplaced)
	s.Machine = New(s.clock, Config{Self: restarted(b1)}, s.Machine)
	expect(t, "the next incarnation polls", first[Poll](s.send(Tick{})).Also, []string{"x"})
}
