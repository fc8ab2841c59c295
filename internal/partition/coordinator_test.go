package partition

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/placement"
)

// A partition moves from a to c, and c crashes before writing its files, so a must still hold its own.
//
// Two replicas do not get a third. With a third voter, only one log of three would remain if the two new
// nodes closed, and that log could lack acknowledged writes.
func TestOldVoterStaysUntilNewOneHasFiles(t *testing.T) {
	c := &coordinator{Partitions: &Partitions{storage: storage{dir: "data"}}}
	logs := []placement.Report{{Node: "a"}, {Node: "b"}, {Node: "c"}, {Node: "d"}, {Node: "lagging", NoSnapshot: true}}
	type ids = []processID
	for _, step := range []struct{ previous, want, next ids }{
		{ids{"a"}, ids{"c"}, ids{"c", "a"}},
		{ids{"c", "a"}, ids{"c"}, ids{"c"}},
		{ids{"a", "b"}, ids{"c"}, ids{"c", "a"}},
		{ids{"a", "b"}, ids{"c", "d"}, ids{"c", "a"}},
		{ids{"a", "b"}, ids{"c", "b"}, ids{"c", "b"}},
		{ids{"a", "b"}, ids{"a", "c", "d"}, ids{"a", "b"}},
		{ids{"a", "b"}, ids{"down"}, ids{"a"}},
		{ids{"down", "b"}, ids{"c"}, ids{"c", "b"}},
		{ids{"lagging", "b"}, ids{"c"}, ids{"c", "b"}},
	} {
		next, ok := c.successor(&row{Voters: step.previous}, step.want, logs, true)
		if !ok || !slices.Equal(next.Voters, step.next) {
			t.Errorf("from %v to %v, the voters are %v, want %v", step.previous, step.want, next.Voters, step.next)
		}
	}
}

// The only old voter that responds is still receiving a snapshot, so it cannot stay. The partition must wait for the
// files of the other one, but not restart empty if those are gone.
func TestPartitionWaitsIfNoOldVoterCanStay(t *testing.T) {
	c := &coordinator{Partitions: &Partitions{storage: storage{dir: "data"}}}
	r := &row{Voters: []processID{"down", "lagging"}}
	logs := []placement.Report{{Node: "lagging", NoSnapshot: true}, {Node: "new"}}
	want := []processID{"new"}
	if next, ok := c.successor(r, want, logs, true); ok {
		t.Errorf("while a voter may return, the partition continues on %v", next.Voters)
	}
	if next, ok := c.successor(r, want, logs, false); !ok || !slices.Equal(next.Voters, want) {
		t.Errorf("after that, successor() = %v, %t; want %v", next.Voters, ok, want)
	}
}

// A slow node holds the last replica of one partition, and a replica of another partition dies. The second
// partition must not wait for the slow node.
func TestFailoverComesBeforeSlowNode(t *testing.T) {
	members := new(health.Table)
	for id, state := range map[string]health.Health{"slow": health.Slow, "healthy": health.Healthy} {
		r := health.Row{Health: state, Fresh: true, Report: new(health.Report),
			NodeID: id}
		r.Report.Partitions = health.ReplicaStats{Process: 1, Replicas: []health.Replica{{}, {Present: true}}}
		members.Rows = append(members.Rows, r)
	}
	table := &placementTable{Rows: make([]row, 2)}
	table.Rows[0].Voters = []processID{placement.NewProcessID("slow", 1)}
	healthy := placement.NewProcessID("healthy", 1)
	for want, voters := range [][]processID{{healthy, "dead"}, {healthy}} {
		table.Rows[1].Voters = voters
		if needed := newClusterView(members, nil).requiredSlowMembers(table); len(needed) != want {
			t.Errorf("with voters %v, requiredSlowMembers() = %v, want %d members", voters, needed, want)
		}
	}
}

// A wrong report must not exhaust the range of time, because the cluster time never goes back.
func TestClusterTimeFollowsPartitionOnlyWithinHalfItsRange(t *testing.T) {
	for timestamp, want := range map[int64]bool{command.MaxTime / 2: true, command.MaxTime/2 + 1: false} {
		synctest.Test(t, func(t *testing.T) {
			c := newTestCluster(t)
			clock := c.metadata.member.Metadata().Clock()
			synctest.Wait() // for the first log entry, which makes the time known
			table := &placementTable{Rows: make([]row, 1)}
			replicas := map[processID][]health.Replica{"a": {{IsLeader: true, Timestamp: timestamp}}}
			c.leader.advanceClock(table, &clusterView{replicas: replicas})
			if followed := clock.Now() >= timestamp; followed != want {
				t.Errorf("after a report of %v, the cluster time is %v", time.Duration(timestamp),
					time.Duration(clock.Now()))
			}
		})
	}
}
