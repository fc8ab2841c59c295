package membership

import (
	"syscall"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
)

var fiveSeeds = []string{"a:1", "b:1", "c:1", "d:1", "e:1"}

// withTimers sets m's discovery timers and returns m.
func withTimers(m *Member, timers discoveryTimers) *Member {
	m.joinedState.timers = timers
	return m
}

// fakeStatus holds the fields of a StatusResponse that these tests set, without the nested headers.
type fakeStatus struct {
	Name          string
	Incarnation   transport.Incarnation
	Cluster       transport.ClusterID
	Seeds, Voters []string
	Round         uint64
	Bootstrapping bool
	Ignored       []transport.Incarnation
}

func (p fakeStatus) status() StatusResponse {
	r := StatusResponse{Voters: p.Voters, Round: p.Round, Bootstrapping: p.Bootstrapping,
		IgnoredBootstrappers: p.Ignored}
	r.Header = Header{Name: p.Name, Incarnation: p.Incarnation, Cluster: p.Cluster, Seeds: p.Seeds}
	return r
}

// pollOf returns the result of a poll in which these addresses responded.
func pollOf(nodes map[string]fakeStatus) pollResult {
	p := pollResult{responses: make(map[string]StatusResponse)}
	for addr, node := range nodes {
		p.responses[addr] = node.status()
	}
	return p
}

func TestPromiseLapsed(t *testing.T) {
	heldPromise := promise{to: 1, name: "a:1", round: 3}
	for name, c := range map[string]struct {
		response   fakeStatus
		wantLapsed bool
	}{
		"attempt in progress":               {fakeStatus{Incarnation: 1, Round: 3, Bootstrapping: true}, false},
		"bootstrapped":                      {fakeStatus{Incarnation: 1, Round: 3, Cluster: 7}, false},
		"aborted, and the release was lost": {fakeStatus{Incarnation: 1, Round: 3}, true},
		"later attempt":                     {fakeStatus{Incarnation: 1, Round: 4, Bootstrapping: true}, true},
		"response older than the promise":   {fakeStatus{Incarnation: 1, Round: 2}, false},
		"new incarnation":                   {fakeStatus{Incarnation: 9}, true},
	} {
		m := newTestMember("b:1", 2, fiveSeeds...)
		poll := pollOf(map[string]fakeStatus{"a:1": c.response})
		if lapsed := m.joinedState.promiseLapsed(heldPromise, poll); lapsed != c.wantLapsed {
			t.Errorf("%s: promiseLapsed = %v, want %v", name, lapsed, c.wantLapsed)
		}
	}
}

func TestPromiseToUnresponsiveBootstrapper(t *testing.T) {
	heldPromise := promise{to: 1, name: "a:1", round: 3}
	m := withTimers(newTestMember("b:1", 2, fiveSeeds...),
		discoveryTimers{bootstrapper: 1, silentSince: time.Now().Add(-time.Hour)})
	if m.joinedState.promiseLapsed(heldPromise, pollResult{}) {
		t.Error("promise lapsed with five seeds, although the bootstrapper could form a quorum without this node")
	}
	m = withTimers(newTestMember("b:1", 2, fiveSeeds[:3]...),
		discoveryTimers{bootstrapper: 1, silentSince: time.Now().Add(-time.Hour)})
	if !m.joinedState.promiseLapsed(heldPromise, pollResult{}) {
		t.Error("promise still holds with three seeds, although the bootstrapper has no quorum without this node")
	}
	m = withTimers(newTestMember("b:1", 2, fiveSeeds...),
		discoveryTimers{bootstrapper: 1, refusedSince: time.Now().Add(-time.Hour)})
	if !m.joinedState.promiseLapsed(heldPromise, pollResult{errors: map[string]error{"a:1": syscall.ECONNREFUSED}}) {
		t.Error("promise still holds after the bootstrapper refused connections for an hour")
	}
}

func testServerID(name string, inc transport.Incarnation) string {
	return string(transport.Address(name, inc))
}

func TestQuorumIsLostWhenAMajorityHasRestarted(t *testing.T) {
	self := newTestMember("a:1", 1, fiveSeeds...)
	voters := []string{testServerID("a:1", 1), testServerID("b:1", 2), testServerID("c:1", 3)}
	for name, c := range map[string]struct {
		poll   pollResult
		voters []string
		lost   bool
	}{
		"no voter responds": {pollResult{}, voters, false},
		"one voter restarted": {pollOf(map[string]fakeStatus{"b:1": {Incarnation: 9}}),
			voters, false},
		"two voters restarted": {pollOf(map[string]fakeStatus{"b:1": {Incarnation: 9},
			"c:1": {Incarnation: 9}}), voters, true},
		"this node and another voter restarted": {pollOf(map[string]fakeStatus{"b:1": {Incarnation: 9}}),
			[]string{testServerID("a:1", 5), testServerID("b:1", 2), testServerID("c:1", 3)}, true},
		"the voters are unknown": {pollResult{}, nil, false},
	} {
		if got := c.poll.quorumLost(c.voters, self.metadata.Identity); got != c.lost {
			t.Errorf("%s: quorumLost = %v, want %v", name, got, c.lost)
		}
	}
}
