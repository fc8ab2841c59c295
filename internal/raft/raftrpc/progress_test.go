package raftrpc

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// The leader's log retains the entries that the slowest connected follower has not acknowledged.
func TestProgressFollowsTheSlowestConnectedFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Progress
		members := []transport.NodeID{"b", "c", "d", "e"}
		want := func(index uint64, ok bool) {
			t.Helper()
			if got, gotOK := p.MinMatchIndex(members, 11); got != index || gotOK != ok {
				t.Errorf("the slowest follower is at %d, %v; want %d, %v", got, gotOK, index, ok)
			}
		}
		p.advance("removed", 10)
		want(0, false)
		p.advance("b", 10)
		p.advance("c", 20)
		p.advance("e", 9) // the log no longer holds its next entry
		p.advance("b", 9) // a late response with a lower index is ignored
		want(10, true)
		p.recordContact("d") // d has not acknowledged any entry yet
		want(10, true)
		time.Sleep(2 * contactTimeout / 3)
		p.recordContact("c")
		time.Sleep(2 * contactTimeout / 3)
		want(20, true) // b counts as disconnected
		p.forget("c")  // as if c had rejected an append
		want(0, false)
	})
}

// When a follower's log is full, Raft first receives the commit index, because it must apply entries before
// it can compact them. It receives the new entries after the compaction, or after maxSpaceWait.
func TestFollowerWaitsForLogSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, full := new(network), new(atomic.Bool)
		a := n.add(t, "a")
		b := n.add(t, "b", func(c *Config) {
			c.HasLogSpace = func(bytes int64) bool { return bytes < 1000 || !full.Load() }
		})
		var got []string
		b.fakeRaft(t, func(m any) (any, error) {
			q := m.(*raft.AppendEntriesRequest)
			got = append(got, fmt.Sprintf("%d entries after %d, committed %d", len(q.Entries), q.PrevLogEntry,
				q.LeaderCommitIndex))
			if len(got) == 1 {
				// Simulate applying and compacting.
				time.AfterFunc(100*time.Millisecond, func() { full.Store(false) })
			}
			return accept(q)
		})
		for i, q := range []raft.AppendEntriesRequest{
			{Term: 7, PrevLogEntry: 5, LeaderCommitIndex: 6,
				Entries: []*raft.Log{{Index: 6, Data: make([]byte, 1000)}, {Index: 7}}},
			{Term: 7, PrevLogEntry: 7, LeaderCommitIndex: 6, Entries: []*raft.Log{{Index: 8, Data: make([]byte, 10)}}},
			// after maxSpaceWait
			{Term: 7, PrevLogEntry: 8, LeaderCommitIndex: 7,
				Entries: []*raft.Log{{Index: 9, Data: make([]byte, 1000)}}},
		} {
			full.Store(i != 1)
			if err := a.AppendEntries("b", b.LocalAddr(), &q, new(raft.AppendEntriesResponse)); err != nil {
				t.Fatal(err)
			}
		}
		want := []string{"0 entries after 5, committed 5", "2 entries after 5, committed 6",
			"1 entries after 7, committed 6",
			"0 entries after 8, committed 7", "1 entries after 8, committed 7"}
		if !slices.Equal(got, want) {
			t.Errorf("Raft got\n%q, want\n%q", got, want)
		}
	})
}
