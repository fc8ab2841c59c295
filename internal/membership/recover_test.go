package membership

import (
	"testing"

	"github.com/inelpandzic/imdgo/internal/membership/lifecycle"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// Scenario: of four voters, a and b survive, and both start to recover. b yields to a. a counts on the vote
// of b's next incarnation, so b must report the incarnation that it will actually start, not the one that
// it had chosen for its own recovery.
func TestYieldingNodeReportsReservedIncarnation(t *testing.T) {
	b := newTestMember("b:1", 2, "a:1", "b:1")
	r := &b.cfg.Process.recovery
	if err := r.start(); err != nil {
		t.Fatal(err)
	}
	b.joinedState.recoveryPlan.Store(&RecoveryPlan{Identity: &group.Identity{Name: "b:1", Incarnation: 22}})
	q := &RecoverRequest{Header: Header{Name: "a:1", Incarnation: 1}, NextIncarnation: 11}
	if err := r.consent(q, true, false); err != nil {
		t.Fatal(err)
	}
	reported := b.joinedState.incarnationFor(q)
	if started := b.cfg.Process.TakeNextIncarnation(); reported != started || reported == 0 {
		t.Errorf("b reports incarnation %v, but starts %v", reported, started)
	}
	if got := b.joinedState.nextIncarnation(); got != 22 {
		t.Errorf("before b notices that it has yielded, nextIncarnation = %v, want 22", got)
	}
}

// Scenario: DNS lists a and b, and a recovers. Then b restarts again. a must still know that it is a seed,
// or the two are not a recovery quorum.
func TestNextIncarnationRemembersBeingASeed(t *testing.T) {
	a := newTestMember("a:1", 1, "srv:shop")
	a.machine.update((*lifecycle.Machine).MarkSeed)
	if next := New(a.cfg, a.metadata); !next.status().IsSeed {
		t.Error("next incarnation does not know that it is a seed")
	}
}
