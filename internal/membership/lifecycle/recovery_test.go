package lifecycle

import (
	"errors"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/transport"
)

func TestRecoveryMode(t *testing.T) {
	for name, tt := range map[string]struct {
		voters []transport.NodeID // as c knows them, whose log is newer
		want   RecoveryMode
	}{
		"a survivor knows the newest configuration": {[]transport.NodeID{a1, b1, c1, d1}, RecoverClean},
		"only a non-voter does":                     {[]transport.NodeID{d1, b1}, RecoverNewestLog},
	} {
		s := newSubject("abc", a1, b1)
		c := Peer{Cluster: 7, Voters: tt.voters, LastLog: protocol.LogPosition{Term: 2}}
		s.round(s.response(restarted(a1), Peer{}), s.response(c1, c), s.response(restarted(d1), Peer{}))
		expect(t, name, s.attempt.mode, tt.want)
	}
}

// Only the non-voter c holds the newest configuration, and so perhaps a write. It must get the chance to object.
func TestRecoveryNeedsNodeWithNewerLog(t *testing.T) {
	s := newSubject("abc", a1, b1, d1)
	a := s.response(restarted(a1), Peer{})
	s.round(a, s.response(c1, Peer{Cluster: 7, Voters: []transport.NodeID{a1, b1},
		LastLog: protocol.LogPosition{Term: 2}}),
		Response{Addr: "d", Outcome: Refused})
	expect(t, "state after the first poll", s.Status().State, Recovering)
	s.send(LeaderProbed{})
	s.send(Polled{Responses: []Response{a}})
	expect(t, "state after a poll without c", s.Status().State, Leaderless)
}

func TestConsentRecipients(t *testing.T) {
	s := newSubject("abcde", a1, b1, newID("x", 1), newID("y", 1), newID("z", 1))
	newer := protocol.LogPosition{Term: 2}
	f1 := newID("f", 1)
	s.send(ForceRecovery{})
	s.send(LeaderProbed{})
	actions := s.send(Polled{Responses: []Response{
		// These two cannot recover instead, so they get the chance to consent despite their newer logs.
		s.response(d1, Peer{Cluster: 7, Voters: []transport.NodeID{d1}, LastLog: newer, OutOfService: true}),
		s.response(c1, Peer{Cluster: 7, Voters: []transport.NodeID{c1}, LastLog: newer, Leader: a1}),
		s.response(a1, Peer{Cluster: 7}), // a member without a log
		s.response(e1, Peer{Cluster: 6, Voters: []transport.NodeID{e1}}),
		s.response(f1, Peer{Cluster: 7}), // it was never admitted
	}})
	expect(t, "recipients", first[RequestConsent](actions).To, []transport.NodeID{a1, c1, d1, f1})
	expect(t, "suspension of voting", first[SuspendVoting](actions).For, consentTTL)
}

func TestConsent(t *testing.T) {
	older, equal, newer := protocol.LogPosition{Index: 4, Term: 1}, protocol.LogPosition{Index: 5, Term: 1},
		protocol.LogPosition{Index: 6, Term: 1}
	request := func(id transport.NodeID, log protocol.LogPosition, mode RecoveryMode) ConsentRequest {
		return ConsentRequest{From: Peer{ID: id, Cluster: 7, LastLog: log}, Mode: mode}
	}
	foreign := ConsentRequest{From: Peer{ID: d1, Cluster: 6, LastLog: newer}}
	notMember := errors.New("node is not a member")
	nothing := func(*subject) {}
	nonVoter := func(s *subject) { s.Voters = []transport.NodeID{a1, c1} }
	recovering := func(s *subject) { s.send(ForceRecovery{}) }
	recoveringNonVoter := func(s *subject) { nonVoter(s); recovering(s) }
	stateless := func(s *subject) { s.HasState = false }
	consented := func(s *subject) { s.send(request(a1, equal, RecoverClean)) }
	for name, tt := range map[string]struct {
		prepare func(*subject)
		request ConsentRequest
		want    error
	}{
		"equal log":                     {nothing, request(a1, equal, RecoverClean), nil},
		"older log":                     {nothing, request(a1, older, RecoverClean), errNewerLog},
		"older than a non-voter's":      {nonVoter, request(a1, older, RecoverClean), nil},
		"the same, by the newest log":   {nonVoter, request(a1, older, RecoverNewestLog), errNewerLog},
		"older, but this has no state":  {stateless, request(a1, older, RecoverClean), errNewerLog},
		"the same, but manual":          {stateless, request(a1, older, RecoverManual), nil},
		"removed node, older log":       {nonVoter, request(d1, older, RecoverClean), notMember},
		"removed node, equal log":       {nothing, request(d1, equal, RecoverClean), nil},
		"unknown node with a newer log": {nothing, request(d1, newer, RecoverClean), nil},
		"competitor, smaller name":      {recovering, request(a1, equal, RecoverClean), nil},
		"competitor, greater name":      {recovering, request(c1, equal, RecoverClean), errOtherRecovering},
		"competitor, newer log":         {recovering, request(c1, newer, RecoverClean), nil},
		"competitor of a non-voter":     {recoveringNonVoter, request(c1, equal, RecoverClean), nil},
		"node of another cluster":       {nothing, foreign, notMember},
		"repeated request":              {consented, request(a1, equal, RecoverClean), nil},
		"second recovery":               {consented, request(c1, newer, RecoverClean), errOtherRecovering},
	} {
		s := newSubject("abc", a1, b1, c1)
		tt.prepare(s)
		actions := s.send(tt.request)
		expect(t, name, first[Reply](actions), Reply{Err: tt.want})
		expect(t, name+": suspends voting", has[SuspendVoting](actions), tt.want == nil)
	}
}

func TestConsentBindsNextIncarnation(t *testing.T) {
	consent := func() *subject {
		s := newSubject("abc", a1, b1, c1)
		s.send(ConsentRequest{From: Peer{ID: newID("x", 1), Cluster: 7, LastLog: protocol.LogPosition{Term: 2},
			Status: Status{NextIncarnation: 11}}})
		expect(t, "reserved", s.Status().Reserved, s.NewIncarnation)
		return s
	}
	s := consent()
	expect(t, "polled", first[PollMembers](s.send(Tick{})).Also, letters("abcx"))
	expect(t, "next state", New(s.clock, Config{Self: restarted(b1)}, s.Machine).Status().State, Promised)
	s.send(ReleaseRequest{From: newID("x", 1), Attempt: Attempt{NextIncarnation: 11}})
	expect(t, "reserved after a release", s.Status().Reserved, 0)

	s = consent()
	s.Leader = a1
	s.send(Tick{})
	expect(t, "reserved with a leader", s.Status().Reserved, 0)

	s = consent() // the recovered cluster has not told its members yet which one it replaces
	follower := s.response(restarted(a1), Peer{Cluster: 8, Leader: newID("x", 11)})
	actions := s.round(follower, s.response(restarted(c1), Peer{}))
	expect(t, "once x leads", first[Restart](actions).Reason, ErrReplaced)
}

func TestAbortedRecoveryReleasesConsent(t *testing.T) {
	s := newSubject("abc", a1, b1, c1)
	consents := func(id transport.NodeID, next transport.Incarnation) bool {
		from := Peer{ID: id, Cluster: 7, LastLog: s.LastLog, NextIncarnation: next}
		return first[Reply](s.send(ConsentRequest{From: from, Mode: RecoverClean})).Err == nil
	}
	expect(t, "consent to a", consents(a1, 12), true)
	s.send(ReleaseRequest{From: a1, Attempt: Attempt{NextIncarnation: 11}})
	expect(t, "consent to c after the release of a's earlier attempt", consents(c1, 13), false)
	s.send(ReleaseRequest{From: a1, Attempt: Attempt{NextIncarnation: 12}})
	expect(t, "consent to c after the release", consents(c1, 13), true)
}

// The cluster that a recovery has started may lose its quorum at once, and need a recovery of its own.
func TestConsentEndsInAnotherCluster(t *testing.T) {
	for cluster, want := range map[transport.ClusterID]error{7: errOtherRecovering, 8: nil} {
		rejoined := func() *subject {
			s := newSubject("abc", a1, b1, c1)
			s.send(ConsentRequest{From: Peer{ID: a1, Cluster: 7, LastLog: s.LastLog}})
			cfg := s.cfg
			cfg.Self = restarted(b1)
			cfg.Cluster = cluster
			s.Machine = New(s.clock, cfg, s.Machine)
			s.send(Start{})
			return s
		}
		s := rejoined()
		expect(t, "its own recovery in "+cluster.String(), first[Reply](s.send(ForceRecovery{})).Err, want)
		expect(t, "it recovers in "+cluster.String(), s.Status().State == Recovering, want == nil)
		s = rejoined()
		request := ConsentRequest{From: Peer{ID: restarted(c1), Cluster: cluster, LastLog: s.LastLog}}
		actions := s.send(request)
		expect(t, "another's recovery in "+cluster.String(), first[Reply](actions).Err, want)
		expect(t, "it suspends voting in "+cluster.String(), has[SuspendVoting](actions), want == nil)
	}
}
