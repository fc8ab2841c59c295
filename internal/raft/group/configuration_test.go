package group

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
)

func TestChangeScanFindsUncommittedConfiguration(t *testing.T) {
	log := raft.NewInmemStore()
	var scan changeScan
	for _, step := range []struct {
		name            string
		entry           raft.Log // the last entry of the log
		committed, want uint64
	}{
		{"the log starts after a snapshot", raft.Log{Index: 5, Term: 1}, 0, 0},
		{"a change is last", raft.Log{Index: 6, Term: 1, Type: raft.LogConfiguration}, 5, 6},
		{"a write follows it", raft.Log{Index: 7, Term: 1}, 5, 6},
		{"it is committed", raft.Log{Index: 7, Term: 1}, 6, 0},
		{"another change follows", raft.Log{Index: 8, Term: 1, Type: raft.LogConfiguration}, 6, 8},
		{"a new leader replaces it", raft.Log{Index: 8, Term: 2}, 6, 0},
	} {
		if err := log.StoreLog(&step.entry); err != nil {
			t.Fatal(err)
		}
		last := protocol.LogPosition{Index: step.entry.Index, Term: step.entry.Term}
		if got := scan.find(log, step.committed, last); got != step.want {
			t.Errorf("%s: got index %d, want %d", step.name, got, step.want)
		}
	}
}
