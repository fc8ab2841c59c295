package membership

import (
	"testing"

	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// The schedule: of four voters, a and b are left, and both are about to go on with their entries. b
// gives up for a. a counts on the vote of b's next incarnation, so b must name the incarnation that
// it will begin, and not the one with which b itself had wanted to go on.
func TestNodeThatGivesUpItsRecoveryNamesItsNextIncarnation(t *testing.T) {
	b := memberOf("b:1", 2, "a:1", "b:1")
	r := &b.cfg.Process.recovery
	if err := r.begin(); err != nil {
		t.Fatal(err)
	}
	b.following.next.Store(&Next{Identity: &group.Identity{Name: "b:1", Incarnation: 22}})
	q := &RecoverRequest{Header: Header{Name: "a:1", Incarnation: 1}, NextIncarnation: 11}
	if err := r.agree(q, true, false); err != nil {
		t.Fatal(err)
	}
	named := b.following.nextFor(q)
	if begun := b.cfg.Process.NextIncarnation(); named != begun || named == 0 {
		t.Errorf("b names the incarnation %v, and begins %v", named, begun)
	}
	if got := b.following.nextIncarnation(); got != 22 {
		t.Errorf("until b knows that it has given up, others see its next incarnation %v, want 22", got)
	}
}

// The schedule: the name server lists a and b, and a goes on with its entries. b restarts once
// more. a must still know that it is in the list, or the two are too few to go on again.
func TestNextIncarnationKnowsThatItIsListed(t *testing.T) {
	a := memberOf("a:1", 1, "srv:shop")
	a.listed.Store(true)
	if next := New(a.cfg, a.home); !next.listed.Load() {
		t.Error("the next incarnation does not know that the name server lists it")
	}
}
