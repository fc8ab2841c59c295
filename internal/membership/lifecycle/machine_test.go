package lifecycle

import (
	"errors"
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
	s := &subject{clock: time.Unix(1e9, 0), Observed: Observed{
		Seeds: letters(seeds), SeedAddrs: letters(seeds), Members: voters, Voters: voters, HasState: true,
		AddressChecked: true, NewIncarnation: restarted(b1).Incarnation(), NewCluster: 9, Successor: 8,
	}}
	cfg := Config{Policy: NewPolicy(SeedConfig{Len: len(seeds), MaxVoters: 5}), Self: b1, Address: "b", InSeeds: true}
	if len(voters) > 0 {
		cfg.Cluster, s.LastLog = 7, protocol.LogPosition{Index: 5, Term: 1}
	}
	s.Machine = New(s.clock, cfg, nil)
	if s.send(Start{}); len(voters) > 0 {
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

func ignoring(ids ...transport.Incarnation) Peer { return Peer{Status: Status{Ignored: ids}} }

func TestPromiseIsExclusive(t *testing.T) {
	s := newSubject("abcde")
	others := []Response{s.response(a1, Peer{Status: Status{CanBootstrap: true}}), s.response(c1, Peer{})}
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
		q := PromiseRequest{From: Peer{ID: a1, Seeds: letters(seeds)}}
		expect(t, seeds, first[Reply](newSubject("abcde").send(q)).Err == nil, want)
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
	s.NewerData = errNewerRelease
	expect(t, "with data of a newer release", attempts(s.response(c1, Peer{})), false)
	s.NewerData = nil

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

func TestPollReviewsPromise(t *testing.T) {
	for name, tt := range map[string]struct {
		from transport.NodeID
		Peer
		want State
	}{
		"attempt in progress": {a1, Peer{Status: Status{LastAttempt: 3, State: Bootstrapping}}, Promised},
		"bootstrapped": {a1, Peer{Status: Status{LastAttempt: 3}, Cluster: 7, Voters: []transport.NodeID{a1, b1}},
			Joining},
		"aborted":                  {a1, Peer{Status: Status{LastAttempt: 4}}, Discovering},
		"later attempt":            {a1, Peer{Status: Status{LastAttempt: 5, State: Bootstrapping}}, Discovering},
		"older than the promise":   {a1, Peer{Status: Status{LastAttempt: 2}}, Promised},
		"new incarnation":          {restarted(a1), Peer{}, Stopped},
		"about to recover as a1":   {restarted(a1), Peer{Status: Status{NextIncarnation: 1}}, Promised},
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
	alive := Response{"a", Responded, Peer{ID: a1, Status: Status{LastAttempt: 1, State: Bootstrapping}}}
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

func TestContactsAreBoundedAndExpire(t *testing.T) {
	s := newSubject("abc")
	for _, name := range letters("bddefghijklmnopqrstuvwxyz") {
		s.send(StatusRequest{From: newID(name, b1.Incarnation())})
	}
	expect(t, "contacts", first[Poll](s.send(Tick{})).Also, letters("defghijklmnopqrs"))
	s.wait(contactTTL + 1)
	expect(t, "expired contacts", first[Poll](s.send(Tick{})).Also, nil)
	s.send(StatusRequest{From: newID("z", 1)})
	s.grants(a1, 1)
	expect(t, "a new contact and the bootstrapper", first[Poll](s.send(Tick{})).Also, letters("za"))
}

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
		"foreign, same incarnation":   {Response{Outcome: Foreign, Peer: Peer{ID: a1}}, false, false},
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
			Voters:    []VoterHealth{{ID: a1, Addr: "a", Silence: time.Minute}},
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

func TestRecoveryMode(t *testing.T) {
	for name, tt := range map[string]struct {
		voters []transport.NodeID // as c knows them, whose log is newer
		want   RecoveryMode
	}{
		"a survivor knows the newest configuration": {[]transport.NodeID{a1, b1, c1, d1}, RecoverClean},
		"only a non-voter does":                     {[]transport.NodeID{d1, b1}, RecoverNewestLog},
		"a majority is lost":                        {[]transport.NodeID{a1, c1, d1}, RecoverNewestLog},
		"a survivor is silent":                      {[]transport.NodeID{a1, c1, d1, e1}, RecoverNewestLog},
	} {
		s := newSubject("abc", a1, b1)
		s.cfg.UncleanRecovery = true
		c := Peer{Cluster: 7, Voters: tt.voters, LastLog: protocol.LogPosition{Term: 2}}
		for range 2 { // the second round follows the wait for a silent survivor
			s.round(s.response(restarted(a1), Peer{}), s.response(c1, c), s.response(restarted(d1), Peer{}))
			if s.wait(recoveryTimeout + 1); s.Status().State == Recovering {
				break
			}
		}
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

// With data directories, the member whose address another node has taken may run elsewhere, and know more.
func TestSurvivorAwaitsMovedMember(t *testing.T) {
	for durable, want := range map[bool]State{false: Recovering, true: Leaderless} {
		s := newSubject("ab", a1, b1)
		s.cfg.Durable, s.Members = durable, []transport.NodeID{a1, b1, c1}
		s.round(s.response(restarted(a1), Peer{}), Response{Addr: "c", Outcome: Taken})
		expect(t, "state", s.Status().State, want)
	}
}

func TestConsentRecipients(t *testing.T) {
	s := newSubject("abcde", a1, b1, newID("x", 1), newID("y", 1), newID("z", 1))
	newer := protocol.LogPosition{Term: 2}
	s.send(ForceRecovery{})
	s.send(LeaderProbed{})
	actions := s.send(Polled{Responses: []Response{
		// These two cannot recover instead, so they get the chance to consent despite their newer logs.
		s.response(d1, Peer{Cluster: 7, Voters: []transport.NodeID{d1}, LastLog: newer, OutOfService: true}),
		s.response(c1, Peer{Cluster: 7, Voters: []transport.NodeID{c1}, LastLog: newer, Leader: a1}),
		s.response(a1, Peer{Cluster: 7}), // a member without a log
		s.response(e1, Peer{Cluster: 6, Voters: []transport.NodeID{e1}}),
		s.response(newID("f", 1), Peer{Cluster: 7}),
	}})
	expect(t, "recipients", first[RequestConsent](actions).To, []transport.NodeID{a1, c1, d1})
	expect(t, "suspension of voting", first[SuspendVoting](actions).For, consentTTL)
}

func TestMemberWithoutConfigurationPreventsBootstrap(t *testing.T) {
	s := newSubject("abc")
	expect(t, "attempt", has[RequestPromises](s.round(s.response(a1, Peer{Cluster: 7}), s.response(c1, Peer{}))), false)
}

func TestReplacedOnlyWithoutLeader(t *testing.T) {
	s := newSubject("abc", a1, b1, c1)
	successor := s.response(newID("x", 1), Peer{Cluster: 8, Replaced: []transport.ClusterID{7}})
	expect(t, "with a leader", has[Restart](s.round(successor, s.response(c1, Peer{Cluster: 7, Leader: a1}))), false)
	expect(t, "without", first[Restart](s.round(successor)).Reason, ErrReplaced)
	s.Machine = New(s.clock, Config{Self: restarted(b1)}, s.Machine)
	expect(t, "the next incarnation polls", first[Poll](s.send(Tick{})).Also, []string{"x"})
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
		"the same, but unclean":         {nonVoter, request(a1, older, RecoverNewestLog), errNewerLog},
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
		from := Peer{ID: id, Cluster: 7, LastLog: s.LastLog, Status: Status{NextIncarnation: next}}
		return first[Reply](s.send(ConsentRequest{From: from, Mode: RecoverClean})).Err == nil
	}
	expect(t, "consent to a", consents(a1, 12), true)
	s.send(ReleaseRequest{From: a1, Attempt: Attempt{NextIncarnation: 11}})
	expect(t, "consent to c after the release of a's earlier attempt", consents(c1, 13), false)
	s.send(ReleaseRequest{From: a1, Attempt: Attempt{NextIncarnation: 12}})
	expect(t, "consent to c after the release", consents(c1, 13), true)
}

func TestStoppedNodeRejectsRequests(t *testing.T) {
	s := newSubject("abc")
	s.round(s.response(a1, ignoring(2)))
	for _, e := range []Event{PromiseRequest{}, ConsentRequest{}, ForceRecovery{}} {
		expect(t, reflect.TypeOf(e).Name(), s.send(e), []Action{Reply{Err: errStopping}})
	}
	expect(t, "Tick", s.send(Tick{}), nil)
}

func TestStandaloneStart(t *testing.T) {
	for name, tt := range map[string]struct {
		cluster   transport.ClusterID
		newerData error
		want      State
	}{
		"crashed during its bootstrap": {7, nil, Joining},
		"data of a newer release":      {0, errNewerRelease, Stopped},
	} {
		s := &subject{Observed: Observed{NewerData: tt.newerData}}
		s.Machine = New(s.clock, Config{Policy: NewPolicy(SeedConfig{}), Self: b1, Cluster: tt.cluster}, nil)
		actions := s.send(Start{})
		expect(t, name, s.Status().State, tt.want)
		expect(t, name+": bootstraps", has[Bootstrap](actions), tt.want == Joining)
		expect(t, name+": enters a new cluster", has[Enter](actions), false)
	}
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
		s := newSubject("ac", a1, b1)
		s.cfg.Dynamic, s.inSeeds, s.Voters, s.Leader = true, false, []transport.NodeID{a1}, leader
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

func TestPollDelays(t *testing.T) {
	s := newSubject("abc")
	s.wait(time.Minute)
	s.round(s.response(a1, Peer{Cluster: 7, Leader: a1}))
	expect(t, "polls right after a join request", has[Poll](s.send(Tick{})), false)

	s = &subject{Observed: Observed{Members: []transport.NodeID{a1, b1}, Voters: []transport.NodeID{a1, b1}},
		clock: s.clock}
	s.Machine = New(s.clock, Config{Self: b1, Cluster: 7, HasLog: true}, nil)
	s.wait(time.Minute)
	s.round()
	expect(t, "polls right after it has resumed", has[PollMembers](s.send(Tick{})), false)
}

func TestSeedOfAnotherListIsNotCounted(t *testing.T) {
	s := newSubject("abc")
	x := s.response(newID("x", 1), Peer{})
	x.Seeds = letters("abx")
	expect(t, "attempt", has[RequestPromises](s.round(x)), false)
}

func TestNewPolicy(t *testing.T) {
	expect(t, "witnesses with DNS", NewPolicy(SeedConfig{Len: 1, Dynamic: true, Quorum: 3}).witnesses, 2)
	expect(t, "awaits contact at a random port", NewPolicy(SeedConfig{Len: 1}).awaitContact, false)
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
