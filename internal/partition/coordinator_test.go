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

// The only replica moves from a to b, and b crashes before writing its files, so a must still hold its own.
//
// Two replicas do not get a third. With a third voter, only one log of three would remain if the two new
// nodes closed, and that log could lack acknowledged writes.
func TestSoleReplicaMovesInTwoSteps(t *testing.T) {
	c := &coordinator{Partitions: &Partitions{storage: storage{dir: "data"}}}
	for _, step := range []struct{ previous, want, next []processID }{
		{[]processID{"a"}, []processID{"b"}, []processID{"b", "a"}},
		{[]processID{"b", "a"}, []processID{"b"}, []processID{"b"}},
		{[]processID{"b", "a"}, []processID{"c"}, []processID{"c"}},
		{[]processID{"a", "b"}, []processID{"c", "d"}, []processID{"c", "d"}},
	} {
		if next := c.nextVoters(step.want, &row{Row: placement.Row{Voters: step.previous}}); !slices.Equal(next,
			step.next) {
			t.Errorf("after %v, the voters are %v, want %v", step.previous, next, step.next)
		}
	}
}

// A slow node holds the last replica of one partition, and a replica of another partition dies. The second
// partition must not wait for the slow node.
func TestFailoverComesBeforeSlowNode(t *testing.T) {
	members := new(health.Table)
	for id, state := range map[string]health.Health{"slow": health.Slow, "healthy": health.Healthy} {
		r := health.Row{Health: state, Fresh: true, Report: new(health.Report)}
		r.NodeID = id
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
