package node

import (
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
)

// restartAfterWrite starts a node, writes an entry and calls afterWrite. It then makes the node start a new
// incarnation, as if the cluster had removed it.
func restartAfterWrite(t *testing.T, afterWrite func(*Node)) *Node {
	t.Helper()
	n, _ := startSingleNode(t, "")
	_, err := n.Do(t.Context(), 10, func(dst []byte, timeout uint64) []byte {
		return command.AppendSet(dst, command.Set, timeout, command.Target{Name: "m"}, "k", command.TTL{}, []byte("v"),
			nil)
	})
	if err != nil {
		t.Fatal(err)
	}
	afterWrite(n)
	n.tasks.stopMember() // otherwise runMember would restart the node too
	<-n.tasks.memberStopped
	if _, err := n.restart(errs.ErrRemoved); err != nil {
		t.Fatal(err)
	}
	return n
}

// Callers keep the values that they read in a previous incarnation, so the seen index must still cover them.
func TestSeenIndexOutlivesTheIncarnation(t *testing.T) {
	type position struct{ cluster, index uint64 }
	seen := func(n *Node) position {
		_, index := n.metadata.Seen()
		return position{n.Reads.SeenCluster(), index}
	}
	var before position
	n := restartAfterWrite(t, func(n *Node) { before = seen(n) })
	if after := seen(n); before == (position{}) || after != before {
		t.Errorf("position %v before the restart, %v after; want equal and nonzero", before, after)
	}
}
