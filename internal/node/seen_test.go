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

// Callers keep the values that they read in a previous incarnation, so a bookmark must still cover them.
func TestPositionOutlivesTheIncarnation(t *testing.T) {
	var before Position
	n := restartAfterWrite(t, func(n *Node) { before = n.Reads.Seen() })
	if after := n.Reads.Seen(); before == (Position{}) || after != before {
		t.Errorf("position %v before the restart, %v after; want equal and nonzero", before, after)
	}
}
