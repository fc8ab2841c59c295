package node_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// outages samples the outage signals for d, and returns the distinct consecutive values of each.
func outages(d time.Duration, signals ...func() uint64) [][]uint64 {
	seen := make([][]uint64, len(signals))
	for start := time.Now(); time.Since(start) < d; time.Sleep(10 * time.Millisecond) {
		for i, outage := range signals {
			seen[i] = slices.Compact(append(seen[i], outage()))
		}
	}
	return seen
}

func wantNoOutage(t *testing.T, d time.Duration, signals ...func() uint64) {
	t.Helper()
	for i, ids := range outages(d, signals...) {
		if !slices.Equal(ids, []uint64{0}) {
			t.Errorf("signal %d: outages %v, want none", i, ids)
		}
	}
}

// wantOneOutage checks that each signal reports one outage throughout d, and returns their IDs.
func wantOneOutage(t *testing.T, d time.Duration, signals ...func() uint64) (all []uint64) {
	t.Helper()
	for i, ids := range outages(d, signals...) {
		if len(ids) != 1 || ids[0] == 0 {
			t.Errorf("signal %d: outages %v, want a single one", i, ids)
		}
		all = append(all, ids[0])
	}
	return all
}

// signals returns the outage signals of a node: that of the metadata group, and those of the partitions.
func (c *testCluster) signals(at int) []func() uint64 {
	signals := []func() uint64{c.nodes[at].Outage}
	for _, part := range c.open(at) {
		signals = append(signals, part.Outage)
	}
	return signals
}

// find returns the first node whose statistics match.
func (c *testCluster) find(match func(node.Stats) bool) int {
	return slices.IndexFunc(c.nodes, func(n *node.Node) bool { return match(n.Monitor.Stats()) })
}

func isFollower(s node.Stats) bool { return !s.IsLeader() }

func TestHealthyClusterHasNoOutage(t *testing.T) {
	for name, size := range map[string]int{"one node": 1, "two nodes": 2, "with a non-voter": 6} {
		t.Run(name, func(t *testing.T) {
			if size > 2 {
				testtier.Standard(t)
			}
			synctest.Test(t, func(t *testing.T) {
				p := newTestCluster(t, size)
				var signals []func() uint64
				for i := range p.nodes {
					signals = append(signals, p.signals(i)...)
				}
				wantNoOutage(t, 5*time.Second, signals...)
				time.Sleep(5 * time.Second) // stay idle, without calls to Outage
				p.clock.Advance(time.Hour)
				wantNoOutage(t, time.Second, signals...)
			})
		})
	}
}

func TestOutageOfAnIsolatedNode(t *testing.T) {
	for name, role := range map[string]func(node.Stats) bool{"leader": node.Stats.IsLeader, "follower": isFollower} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newTestCluster(t, 3)
				at := p.find(role)
				signals := p.signals(at)
				time.Sleep(2 * time.Second)
				p.net.Isolate(host(at))
				wantNoOutage(t, 700*time.Millisecond, signals...) // the last heartbeat is up to 200 ms old
				time.Sleep(300 * time.Millisecond)
				first := wantOneOutage(t, 6*time.Second, signals...)

				p.net.Heal()
				time.Sleep(3 * time.Second) // the leader is reachable again, but Outage is not called
				p.net.Isolate(host(at))
				time.Sleep(time.Second)
				for i, id := range wantOneOutage(t, time.Second, signals...) {
					if id == first[i] {
						t.Errorf("signal %d: two outages have the ID %d", i, id)
					}
				}

				p.net.Heal()
				time.Sleep(3 * time.Second)
				wantNoOutage(t, time.Second, signals...)
			})
		})
	}
}

func TestOutageOutlastsAnIncarnation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 2)
		at := p.find(isFollower)
		survivor, other := p.nodes[at], 1-at
		time.Sleep(2 * time.Second)
		p.net.Kill(host(other))
		_ = p.nodes[other].Close() // fails, because the killed node cannot leave
		time.Sleep(time.Second)
		id, incarnation := wantOneOutage(t, 4*time.Second, survivor.Outage)[0], survivor.ID()

		p.net.Revive(host(other))
		p.nodes[other] = p.start(other)
		if ids := outages(10*time.Second, survivor.Outage)[0]; !slices.Equal(ids, []uint64{id, 0}) {
			t.Errorf("outages %v, want %d and then none", ids, id)
		}
		if survivor.ID() == incarnation {
			t.Error("the survivor kept its incarnation, want a new one")
		}
	})
}

func TestOutageBeforeTheFirstLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 0)
		p.names = []string{"n1:6701", "n2:6701"}
		p.nodes = append(p.nodes, p.start(0))
		wantNoOutage(t, time.Second, p.nodes[0].Outage)
		wantOneOutage(t, 3*time.Second, p.nodes[0].Outage)
		p.nodes = append(p.nodes, p.start(1))
		if err := p.nodes[0].Readiness.WaitReady(t.Context()); err != nil {
			t.Fatal(err)
		}
		wantNoOutage(t, time.Second, p.nodes[0].Outage)
	})
}

// A failover is not an outage, although the metadata leader and a third of the partition leaders change.
func TestFailoverIsNoOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 3)
		leader := p.find(node.Stats.IsLeader)
		signals := slices.Concat(p.signals((leader+1)%3), p.signals((leader+2)%3))
		time.Sleep(2 * time.Second)
		p.net.Kill(host(leader))
		wantNoOutage(t, 5*time.Second, signals...)
		_ = p.nodes[leader].Close() // fails, because the killed node cannot leave
		p.nodes[leader] = nil
	})
}

// Both replicas of a partition are isolated, while the metadata group keeps its quorum. The outage lasts
// until the partition restarts on other nodes.
func TestOutageOfAPartitionWithoutReplicas(t *testing.T) {
	testtier.Standard(t)
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 5)
		leader := p.find(node.Stats.IsLeader)
		parts := p.open(leader)
		time.Sleep(2 * time.Second)
		id := slices.IndexFunc(parts, func(part *partition.Partition) bool { return !part.HasReplica() })
		var metadata, signals []func() uint64
		for i, n := range p.nodes {
			if p.open(i)[id].HasReplica() {
				p.net.Isolate(host(i))
			} else {
				metadata, signals = append(metadata, n.Outage), append(signals, p.open(i)[id].Outage)
			}
		}
		wantNoOutage(t, time.Second, slices.Concat(metadata, signals)...)
		time.Sleep(300 * time.Millisecond) // pings are 250 ms apart
		wantOneOutage(t, time.Second, signals...)
		wantNoOutage(t, 10*time.Millisecond, metadata...)
		if err := p.set(leader, id, "k"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(50 * time.Millisecond)
		wantNoOutage(t, time.Second, signals...)

		// The isolated nodes must be back before the cluster closes. Otherwise, the first departure removes one of
		// them, and the last voter may close before that node has rejoined.
		p.net.Heal()
		time.Sleep(3 * time.Second)
		for i := range p.nodes {
			wantNoOutage(t, 10*time.Millisecond, p.signals(i)...)
		}
	})
}

// Two followers cannot reach each other. The outage of a partition that one of them leads ends when
// it has moved.
func TestOutageOfAPartitionBehindABadLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 3)
		leader := p.find(node.Stats.IsLeader)
		a, b := (leader+1)%3, (leader+2)%3
		signals := slices.Concat(p.signals(a), p.signals(b))
		time.Sleep(2 * time.Second)
		p.net.Cut(host(a), host(b))
		defer p.net.Heal()
		for i, ids := range outages(8*time.Second, signals...) {
			if len(ids) > 3 || ids[len(ids)-1] != 0 {
				t.Errorf("signal %d: outages %v, want at most one, which has ended", i, ids)
			}
		}
	})
}

// Messages from the leader reach a follower, but not the other way around. The heartbeats keep arriving
// until the leader closes the connection as silent, and then the outage starts.
func TestOutageBehindAOneWayLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 3)
		leader := p.find(node.Stats.IsLeader)
		at := (leader + 1) % 3
		p.net.CutOneWay(host(at), host(leader))
		defer p.net.Heal()
		time.Sleep(3500 * time.Millisecond)
		wantOneOutage(t, 10*time.Second, p.nodes[at].Outage)
	})
}
