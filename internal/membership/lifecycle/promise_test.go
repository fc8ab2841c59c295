package lifecycle

import (
	"slices"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
)

func TestPromiseIsExclusive(t *testing.T) {
	s := newSubject("abcde")
	others := []Response{s.response(a1, Peer{CanBootstrap: true}), s.response(c1, Peer{})}
	s.round(others...)
	expect(t, "CanBootstrap before a promise", s.Status().CanBootstrap, true)
	expect(t, "promise to a", s.grants(a1, 1), true)
	expect(t, "CanBootstrap after it", s.Status().CanBootstrap, false)
	expect(t, "promise to c", s.grants(c1, 1), false)
	expect(t, "promise to a's next incarnation", s.grants(restarted(a1), 1), false)
	expect(t, "own attempt", has[RequestPromises](s.round(s.response(c1, Peer{}), s.response(d1, Peer{}))), false)
	s.send(ReleaseRequest{From: c1, Attempt: Attempt{Number: 1}})
	expect(t, "promise to c after c's release", s.grants(c1, 1), false)
	s.send(ReleaseRequest{From: a1, Attempt: Attempt{Number: 1}})
	expect(t, "promise to c after a's release", s.grants(c1, 1), true)
	expect(t, "promise of a member", newSubject("abc", a1, b1).grants(c1, 1), false)
}

func TestPromiseNeedsCompatibleSeeds(t *testing.T) {
	for seeds, want := range map[string]bool{"abxyz": false, "abc": true} {
		s := newSubject("abcde")
		s.round()
		q := PromiseRequest{From: Peer{ID: a1, Seeds: letters(seeds)}}
		expect(t, seeds, first[Reply](s.send(q)).Err == nil, want)
	}
}

func TestLateMessagesKeepLaterPromise(t *testing.T) {
	s := newSubject("abcde")
	s.grants(a1, 2)
	s.grants(a1, 1)
	s.send(ReleaseRequest{From: a1, Attempt: Attempt{Number: 1}})
	expect(t, "state after the request and the release of round 1", s.Status().State, Promised)
}

// The poll shows a before its recovery, so the incarnation that it has since requested a promise for seems gone.
func TestPollFromBeforePromiseProvesNothing(t *testing.T) {
	s := newSubject("abc")
	a := s.response(a1, Peer{Cluster: 7})
	s.send(Tick{})
	s.send(PromiseRequest{From: a.Peer, Attempt: Attempt{NextIncarnation: 11}})
	s.send(Polled{Responses: []Response{a}, FoundSelf: true})
	s.send(SeedsChecked{OK: true})
	expect(t, "state", s.Status().State, Promised)
	expect(t, "restarts after the next poll", has[Restart](s.round(a)), true)
}

func TestReleasedPromiseIsForgotten(t *testing.T) {
	s := newSubject("abc")
	s.grants(a1, 5)
	s.send(ReleaseRequest{From: a1, Attempt: Attempt{Number: 5}})
	s.grants(c1, 1)
	s.send(ReleaseRequest{From: c1, Attempt: Attempt{Number: 1}})
	expect(t, "state", s.Status().State, Discovering)
	s.grants(a1, 6)
	s.send(RaftMessage{From: 1, Cluster: 7})
	s.send(ReleaseRequest{From: a1, Attempt: Attempt{Number: 6}})
	expect(t, "state of a member after a release", s.Status().State, Joining)
}

func TestPollReviewsPromise(t *testing.T) {
	for name, tt := range map[string]struct {
		from transport.NodeID
		Peer
		want State
	}{
		"attempt in progress": {a1, Peer{LastAttempt: 3, State: Bootstrapping}, Promised},
		"bootstrapped": {a1, Peer{LastAttempt: 3, Cluster: 7, Voters: []transport.NodeID{a1, b1}},
			Joining},
		"aborted":                  {a1, Peer{LastAttempt: 4}, Discovering},
		"later attempt":            {a1, Peer{LastAttempt: 5, State: Bootstrapping}, Discovering},
		"older than the promise":   {a1, Peer{LastAttempt: 2}, Promised},
		"new incarnation":          {restarted(a1), Peer{}, Stopped},
		"about to recover as a1":   {restarted(a1), Peer{NextIncarnation: 1}, Promised},
		"voters without a cluster": {c1, Peer{Voters: []transport.NodeID{a1, b1, c1}}, Promised},
		"another member awaits it": {c1, Peer{Cluster: 7, Voters: []transport.NodeID{a1, b1, c1}}, Joining},
	} {
		s := newSubject("abcde")
		s.grants(a1, 3)
		s.round(s.response(tt.from, tt.Peer))
		expect(t, name, s.Status().State, tt.want)
	}
}

// The bootstrapper is gone only after an uninterrupted silence or refusal.
func TestPromiseTimers(t *testing.T) {
	silent, refused := Response{Addr: "a"}, Response{Addr: "a", Outcome: Refused}
	alive := Response{"a", Responded, Peer{ID: a1, LastAttempt: 1, State: Bootstrapping}}
	for name, tt := range map[string]struct {
		seeds string
		polls []Response // 6 s apart
		want  State
	}{
		"silent, four seeds":  {"abcd", []Response{silent, silent, silent}, Stopped},
		"silent, five seeds":  {"abcde", []Response{silent, silent, silent}, Promised},
		"refused, five seeds": {"abcde", []Response{refused, refused}, Stopped},
		"restarting for 24 s": {"abcd", slices.Repeat([]Response{{Addr: "a", Outcome: Restarting}}, 5), Promised},
		"restarting for 30 s": {"abcd", slices.Repeat([]Response{{Addr: "a", Outcome: Restarting}}, 6), Stopped},
		"silence interrupted": {"abcd", []Response{silent, alive, silent}, Promised},
		"refusal interrupted": {"abcde", []Response{refused, silent, refused}, Promised},
	} {
		s := newSubject(tt.seeds)
		s.grants(a1, 1)
		for _, r := range tt.polls {
			s.round(r)
			s.wait(6 * time.Second)
		}
		expect(t, name, s.Status().State, tt.want)
	}
}

// Otherwise a silent bootstrapper would keep a removed member from giving up on its cluster.
func TestMembershipFulfillsPromise(t *testing.T) {
	s := newSubject("abcde")
	s.grants(a1, 1)
	s.send(RaftMessage{From: 1, Cluster: 7})
	s.Members = []transport.NodeID{a1, b1}
	s.send(Tick{})
	s.Members = []transport.NodeID{a1}
	s.wait(time.Minute)
	expect(t, "restarts", has[Restart](s.round()), true)
}

func TestOnlyTheBootstrapperIsAdmitted(t *testing.T) {
	s := newSubject("abcde")
	enters := func(from transport.NodeID, c transport.ClusterID) bool {
		return has[Enter](s.send(RaftMessage{from.Incarnation(), c}))
	}
	expect(t, "without a promise", enters(a1, 7), false)
	s.grants(a1, 1)
	expect(t, "another node", enters(c1, 7), false)
	expect(t, "no cluster", enters(a1, 0), false)
	expect(t, "the bootstrapper", enters(a1, 7), true)
	expect(t, "a second cluster", enters(a1, 8), false)

	// It may have voted there, so it must never claim to ignore a.
	s.wait(time.Second)
	s.round(s.response(c1, ignoring(1)))
	expect(t, "ignored", len(s.Status().Ignored), 0)
}

func TestIgnoring(t *testing.T) {
	r, yes, no := newSubject("abcde").response, ignoring(1), Peer{}
	alias := r(d1, yes)
	alias.Addr = "e"
	otherSeeds := r(e1, yes)
	otherSeeds.Seeds = letters("abcdef")
	otherQuorum := r(e1, yes)
	otherQuorum.Quorum++
	inCluster := Peer{Cluster: 7, Status: yes.Status}
	for name, tt := range map[string]struct {
		silence       time.Duration
		poll          []Response
		ignores, void bool
	}{
		"silent for a second":      {time.Second, []Response{r(c1, no), r(d1, no), r(e1, no)}, false, false},
		"silent for an hour":       {time.Hour, []Response{r(c1, no), r(d1, no), r(e1, no)}, true, false},
		"a witness is missing":     {time.Hour, []Response{r(c1, no), r(d1, no)}, false, false},
		"two ignore it":            {time.Second, []Response{r(c1, yes), r(d1, no), r(e1, yes)}, true, false},
		"all ignore it":            {time.Hour, []Response{r(c1, yes), r(d1, yes), r(e1, yes)}, true, true},
		"one is silent":            {time.Hour, []Response{r(c1, yes), r(d1, yes)}, true, false},
		"one has other seeds":      {time.Hour, []Response{r(c1, yes), r(d1, yes), otherSeeds}, true, false},
		"one has another quorum":   {time.Hour, []Response{r(c1, yes), r(d1, yes), otherQuorum}, true, false},
		"one responds at two":      {time.Hour, []Response{r(c1, yes), r(d1, yes), alias}, true, false},
		"one belongs to a cluster": {time.Hour, []Response{r(c1, yes), r(d1, yes), r(e1, inCluster)}, true, false},
		"the bootstrapper responds": {time.Hour, []Response{r(a1, Peer{Cluster: 7}), r(c1, no), r(d1, no), r(e1, no)},
			false, false},
		"it is no witness": {time.Hour, []Response{r(a1, yes), r(c1, no), r(d1, no)}, false, false},
	} {
		s := newSubject("abcde")
		s.grants(a1, 1)
		s.round()
		s.wait(tt.silence)
		expect(t, name+": void", has[Restart](s.round(tt.poll...)), tt.void)
		expect(t, name+": ignores", slices.Contains(s.Status().Ignored, 1), tt.ignores)
	}
}

// The others may rely on its claim that it will never vote there.
func TestIgnoringNodeDoesNotEnter(t *testing.T) {
	for from, want := range map[transport.NodeID]State{a1: Promised, c1: Stopped} {
		s := newSubject("abcde")
		s.grants(a1, 1)
		s.round(s.response(d1, ignoring(1)))
		s.round(s.response(from, Peer{Cluster: 7, Voters: []transport.NodeID{a1, b1, c1}, KnowsSender: true}))
		expect(t, "listed by "+from.Name(), s.Status().State, want)
	}
}

func TestIgnoredBootstrappersAreBoundedAndInherited(t *testing.T) {
	s := newSubject("abcde")
	s.round(s.response(c1, ignoring(1, 1, 21, 22, 23, 24, 25, 26, 27, 28)))
	expect(t, "ignored", s.Status().Ignored, []transport.Incarnation{1, 21, 22, 23, 24, 25, 26, 27})
	s.Machine = New(s.clock, Config{Policy: s.cfg.Policy, Self: restarted(b1)}, s.Machine)
	expect(t, "IsSeed", s.Status().IsSeed, true) // a later DNS response may omit the node
	expect(t, "attempt with a", has[RequestPromises](s.round(s.response(a1, Peer{}), s.response(c1, Peer{}))), false)
	expect(t, "promise to a", s.grants(a1, 2), false)
	expect(t, "promise to a's next incarnation", s.grants(restarted(a1), 1), true)
}
