package group

import (
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/memory"
)

// manualSource is a clock source that the test advances.
type manualSource struct{ elapsed time.Duration }

func (*manualSource) Now() time.Time           { return time.Time{} }
func (s *manualSource) Elapsed() time.Duration { return s.elapsed }

// A replayed log contains old timestamps. An entry is recent if its index is above the commit index that
// the leader reported to this node, or if it follows a recent entry.
func TestRecordApplied(t *testing.T) {
	source := new(manualSource)
	r := newIdleReplica(t, memory.Budget{}, source)
	r.term.Store(5)
	k := r.time
	if k.recordApplied(100, 5) {
		t.Error("recordApplied = true before any leader has responded")
	}
	k.recordLeaderCommit(4, 10)
	k.recordLeaderCommit(5, 100)
	source.elapsed += time.Minute // this node was partitioned
	if k.recordApplied(101, 5) {
		t.Error("recordApplied = true a minute after the leader's response")
	}
	k.recordLeaderCommit(5, 200)
	k.recordLeaderCommit(5, 300) // only the first response of a term counts
	for _, old := range [][2]uint64{{150, 5}, {200, 5}, {250, 4}, {500, 6}} {
		if k.recordApplied(old[0], old[1]) {
			t.Errorf("recordApplied(index %d, term %d) = true, want false", old[0], old[1])
		}
	}
	if k.caughtUp.Load() || !k.recordApplied(201, 5) || !k.caughtUp.Load() || !k.recordApplied(3, 1) {
		t.Error("entry 201 of term 5, or an entry after it, is not recent")
	}
}
