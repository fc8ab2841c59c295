package integration

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

func nodeID(n *imdgotest.Node) string { return n.Cache.Stats().NodeID }

func TestAnyNodeTransfersLeadershipToAnyNode(t *testing.T) {
	testtier.Long(t)
	forEachStorage(t, func(t *testing.T, opts ...imdgotest.Option) {
		c := imdgotest.NewCluster(t, 3, opts...)
		c.WaitReady()
		for _, caller := range c.Nodes() {
			for _, next := range c.Nodes() {
				ok(t, caller.Cache.Cluster().TransferLeadership(ctx, next.Name))
				if s := caller.Cache.Stats(); s.Leader != nodeID(next) {
					t.Errorf("%s reports leader %s, want %s", caller.Name, s.Leader, nodeID(next))
				}
				ok(t, next.Cache.Set("k", next.Name))
			}
			before := caller.Cache.Stats().Leader
			ok(t, caller.Cache.Cluster().TransferLeadership(ctx, ""))
			if now := caller.Cache.Stats().Leader; now == before || now == "" {
				t.Errorf("leader was %s and is now %q, want a different one", before, now)
			}
			wantErr(t, caller.Cache.Cluster().TransferLeadership(ctx, "n9"), imdgo.ErrRejected)
		}
	})
}

func TestRemoveRejectsLiveMembers(t *testing.T) {
	t.Parallel()
	forEachStorage(t, func(t *testing.T, opts ...imdgotest.Option) {
		c := imdgotest.NewCluster(t, 3, opts...)
		c.WaitReady()
		dead, alive := c.Followers()[0], c.Followers()[1]
		for _, caller := range c.Nodes() {
			wantErr(t, caller.Cache.Cluster().Remove(ctx, alive.Name), imdgo.ErrRejected)
			wantErr(t, caller.Cache.Cluster().Remove(ctx, nodeID(c.Leader())), imdgo.ErrRejected)
			wantErr(t, caller.Cache.Cluster().Remove(ctx, "n9"), imdgo.ErrRejected)
		}
		gone := nodeID(dead)
		c.Kill(dead.Name)
		ok(t, alive.Cache.Cluster().Remove(ctx, gone))
		eventually(t, "there are two members", func() bool { return len(alive.Cache.Cluster().Members()) == 2 })
		c.Start(dead.Name)
		c.WaitReady()
		if got := countVoters(c.Leader()); got != 3 {
			t.Errorf("after the node has come back, there are %d voters, want 3", got)
		}
	})
}

// The leader is drained while all nodes increment counters in a partitioned map. No call fails, even when
// the node then closes.
func TestDrainedNodeHandsOffEverything(t *testing.T) {
	testtier.Long(t)
	forEachStorage(t, func(t *testing.T, opts ...imdgotest.Option) {
		c := imdgotest.NewCluster(t, 4, opts...)
		stop := startCounters(t, c, 6)
		c.WaitReady()
		drained, caller := c.Leader(), c.Followers()[0]
		ok(t, drained.Cache.Set("k", "v"))
		ok(t, caller.Cache.Cluster().Drain(ctx, drained.Name))
		if drained.Cache.Readable() == nil || drained.Cache.WaitReady(ctx) == nil {
			t.Error("the node is still in service")
		}
		wantGet(t, "k", "v", drained)
		ok(t, drained.Cache.Set("k", "written on the drained node"))
		if s := drained.Cache.Stats(); s.Role == monitor.RoleLeader {
			t.Error("the node still leads")
		}
		time.Sleep(3 * time.Second) // until every node's view is current
		for _, p := range caller.Cache.Cluster().Partitions() {
			if slices.Contains(p.Replicas, nodeID(drained)) || len(p.Replicas) != 2 {
				t.Errorf("partition %d is on %v", p.ID, p.Replicas)
			}
		}
		stop()
		c.Stop(drained.Name)
		c.WaitReady()
	})
}

// The leader dies. If the drained node is elected, it transfers leadership to the remaining voter.
func TestDrainedNodeDoesNotKeepTheLeadership(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		c.WaitReady()
		drained := c.Leader()
		ok(t, drained.Cache.Cluster().Drain(ctx, nodeID(drained)))
		for range 3 {
			dead := c.Leader().Name
			c.Kill(dead)
			eventually(t, "the node in service leads", func() bool { return c.Leader() != drained })
			ok(t, c.Start(dead).Cache.WaitReady(ctx))
		}
	})
}

// The draining node holds the only replicas after the other replica node dies. It keeps accepting writes
// for them and then transfers them.
func TestPartitionsOfDrainedNodeStayAvailable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		m := openPartitioned[int](t, c.Leader().Cache, "m")
		for i := range 60 {
			ok(t, m.Set(ctx, fmt.Sprint(i), i))
		}
		c.WaitReady()
		drained, dead := c.Followers()[0], c.Followers()[1].Name
		var draining sync.WaitGroup
		draining.Go(func() { ok(t, drained.Cache.Cluster().Drain(ctx, nodeID(drained))) })
		time.Sleep(3 * time.Millisecond)
		c.Kill(dead)
		draining.Wait()
		for i := range 60 {
			if n, err := m.Get(ctx, fmt.Sprint(i)); n != i || err != nil {
				t.Errorf("Get(%d) = %d, %v", i, n, err)
			}
			ok(t, m.Set(ctx, fmt.Sprint(i), -i))
		}
	})
}

// tryDrain drains target. It returns an error if the drain must wait for another one.
func tryDrain(caller, target *imdgotest.Node) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	return caller.Cache.Cluster().Drain(ctx, nodeID(target))
}

// wantDrainBlocked checks that no other node can be drained while drained is, and that the error names it.
func wantDrainBlocked(t *testing.T, c *imdgotest.Cluster, drained *imdgotest.Node) {
	t.Helper()
	for _, n := range c.Nodes() {
		if n == drained {
			continue
		}
		err := tryDrain(n, n)
		wantErr(t, err, imdgo.ErrTimeout)
		if !strings.Contains(err.Error(), nodeID(drained)+" has been out of service since") {
			t.Errorf("the error does not name %s: %v", nodeID(drained), err)
		}
		ok(t, n.Cache.Readable())
	}
}

func TestSimultaneousDrainsAreSerialized(t *testing.T) {
	t.Parallel()
	forEachStorage(t, func(t *testing.T, opts ...imdgotest.Option) {
		c := imdgotest.NewCluster(t, 3, opts...)
		c.WaitReady()
		var draining sync.WaitGroup
		var active, peak atomic.Int32
		for _, n := range c.Nodes() {
			draining.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, time.Minute)
				defer cancel()
				ok(t, n.Cache.Cluster().Drain(ctx, nodeID(n)))
				peak.Store(max(peak.Load(), active.Add(1)))
				time.Sleep(time.Second)
				active.Add(-1)
				c.Stop(n.Name)
				c.Start(n.Name)
			})
		}
		draining.Wait()
		if peak.Load() != 1 {
			t.Errorf("%d members were drained at the same time, want 1", peak.Load())
		}
		c.WaitReady()
	})
}

func TestNewLeaderAllowsNoSecondDrain(t *testing.T) {
	testtier.Long(t)
	forEachStorage(t, func(t *testing.T, opts ...imdgotest.Option) {
		c := imdgotest.NewCluster(t, 5, opts...)
		c.WaitReady()
		drained := c.Leader()
		ok(t, tryDrain(drained, drained))
		wantDrainBlocked(t, c, drained)
		c.Kill(c.Leader().Name)
		wantDrainBlocked(t, c, drained)
		c.Isolate(drained.Name) // it may still be drained
		wantDrainBlocked(t, c, drained)
		next := c.Followers()[0]
		if next == drained {
			next = c.Followers()[1]
		}
		ok(t, next.Cache.Cluster().Remove(ctx, nodeID(drained)))
		ok(t, tryDrain(next, next))
		c.Heal()
		eventually(t, "the removed node is in service", func() bool { return drained.Cache.Readable() == nil })
		ok(t, drained.Cache.WaitReady(ctx))
		wantDrainBlocked(t, c, next)
	})
}

// A drained process that does not exit returns to service automatically.
func TestDrainExpires(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		m := openPartitioned[int](t, c.Leader().Cache, "m")
		ok(t, m.Set(ctx, "k", 1))
		c.WaitReady()
		drained, other := c.Leader(), c.Followers()[0]
		ok(t, drained.Cache.Cluster().Drain(ctx, nodeID(drained)))
		c.Advance(15*time.Minute - 10*time.Second)
		wantDrainBlocked(t, c, drained)
		if drained.Cache.Readable() == nil {
			t.Error("the node is in service too early")
		}
		eventually(t, "the node is in service", func() bool { return drained.Cache.Readable() == nil })
		ok(t, drained.Cache.WaitReady(ctx))
		ok(t, other.Cache.Cluster().TransferLeadership(ctx, nodeID(drained)))
		holds := func(p monitor.Partition) bool { return slices.Contains(p.Replicas, nodeID(drained)) }
		eventually(t, "the node holds replicas", func() bool {
			return slices.ContainsFunc(drained.Cache.Cluster().Partitions(), holds)
		})
		ok(t, other.Cache.Cluster().Drain(ctx, nodeID(other)))
		wantDrainBlocked(t, c, other)
	})
}

// A drained member crashes. The next member can be drained immediately, whether or not the process
// restarts.
func TestCrashCancelsDrain(t *testing.T) {
	testtier.Long(t)
	forEachStorage(t, func(t *testing.T, opts ...imdgotest.Option) {
		c := imdgotest.NewCluster(t, 5, opts...)
		c.WaitReady()
		first, second, third := c.Node("n1"), c.Node("n2"), c.Node("n3")
		ok(t, tryDrain(third, first))
		c.Kill("n1")
		first = c.Start("n1")
		ok(t, tryDrain(third, second))
		ok(t, first.Cache.WaitReady(ctx))
		c.Kill("n2")
		ok(t, tryDrain(third, third))
	})
}

func TestLastNodeInServiceCannotBeDrained(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		c.WaitReady()
		last := c.Node("n3")
		for _, name := range []string{"n1", "n2"} {
			ok(t, last.Cache.Cluster().Drain(ctx, nodeID(c.Node(name))))
			c.Stop(name)
		}
		wantErr(t, last.Cache.Cluster().Drain(ctx, nodeID(last)), imdgo.ErrRejected)
		ok(t, last.Cache.Readable())
	})
}

func TestOnlyMemberCannotBeDrained(t *testing.T) {
	t.Parallel()
	c := newSingleNode(t)
	ok(t, c.WaitReady(ctx))
	wantErr(t, c.Cluster().Drain(ctx, c.Stats().NodeID), imdgo.ErrRejected)
	ok(t, c.Readable())
}
