package group

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/raft/logstore"
)

// Raft deletes log entries for compaction, after a conflict, and after restoring a snapshot. Only
// compaction must keep the retained entries.
func TestCompactionKeepsRetainedEntries(t *testing.T) {
	for name, c := range map[string]struct {
		lowest, highest uint64 // the range to delete; the log holds 1 to 10, and 7 to 10 are retained
		first, last     uint64 // expected range of the log afterwards
	}{
		"compaction before the retained entries": {1, 4, 5, 10},
		"compaction up to the retained entries":  {1, 6, 7, 10},
		"compaction of retained entries":         {1, 9, 7, 10},
		"conflict with another leader's log":     {8, 10, 1, 7},
		"restored snapshot":                      {1, 10, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			ring := logstore.NewRing(1<<20, func() {})
			for i := range uint64(10) {
				if err := ring.StoreLog(&raft.Log{Index: i + 1}); err != nil {
					t.Fatal(err)
				}
			}
			log := retainingLog{Ring: ring, firstRetained: func() (uint64, bool) {
				return 7, false
			}}
			if err := log.DeleteRange(c.lowest, c.highest); err != nil {
				t.Fatal(err)
			}
			first, _ := ring.FirstIndex()
			last, _ := ring.LastIndex()
			if first != c.first || last != c.last {
				t.Errorf("the log spans %d to %d, want %d to %d", first, last, c.first, c.last)
			}
		})
	}
}
