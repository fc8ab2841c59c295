package integration

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

// closeTogether closes the named nodes concurrently and returns how long that took.
func closeTogether(c *imdgotest.Cluster, names ...string) time.Duration {
	start := time.Now()
	var closing sync.WaitGroup
	for _, name := range names {
		closing.Go(func() { c.Stop(name) })
	}
	closing.Wait()
	return time.Since(start)
}

// All nodes close at the same time. The leader must not transfer leadership to another closing node, which
// would pass it on until Close times out. The transfers can stop early by chance, so the test repeats the
// scenario.
func TestClosingNodesDoNotTransferLeadershipToEachOther(t *testing.T) {
	t.Parallel()
	const limit = 150 * time.Millisecond
	for range 8 {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 3)
			for _, n := range c.Followers() { // so that each has started to close before the leader polls it
				c.Delay(c.Leader().Name, n.Name, time.Millisecond)
			}
			if took := closeTogether(c, "n1", "n2", "n3"); took > limit {
				t.Errorf("closing three nodes took %v, want at most %v", took, limit)
			}
		})
	}
}

func TestClosingLeaderTransfersLeadershipToRemainingNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		closing, remaining := c.Followers()[0], c.Followers()[1]
		if took := closeTogether(c, c.Leader().Name, closing.Name); took > time.Second/2 {
			t.Errorf("closing two nodes took %v, want at most 500ms", took)
		}
		if leader := c.Leader(); leader.Name != remaining.Name {
			t.Errorf("%s leads, want %s", leader.Name, remaining.Name)
		}
		ok(t, remaining.Cache.Set("k", 1))
	})
}

// The leader leaves, and its successor removes it. The only other node is distant, so the successor loses
// leadership before the removal commits, and the old leader gets no response. When it retries, it is no
// longer a member.
func TestLeaveSucceedsIfTheNodeIsAlreadyRemoved(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		leader, distant := c.Leader(), c.Followers()[0]
		for _, n := range c.Nodes() {
			if n != distant {
				c.Delay(n.Name, distant.Name, 100*time.Millisecond)
			}
		}
		start := time.Now()
		c.Leave(leader.Name)
		if took := time.Since(start); took > 15*time.Second {
			t.Errorf("Leave took %v", took)
		}
		c.WaitReady()
	})
}

// Each leader transfers leadership before it stops, so no write waits for an election, which takes more
// than a second.
func TestWritesDoNotWaitAfterTheLeaderLeaves(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		write := func(n *imdgotest.Node, value string) {
			t.Helper()
			start := time.Now()
			ok(t, n.Cache.Set("k", value))
			if took := time.Since(start); took > 100*time.Millisecond {
				t.Errorf("a write took %v", took)
			}
		}
		old := c.Leader().Name
		write(c.Node(old), "first")
		c.Stop(old)
		write(c.Nodes()[0], "second")
		wantGet(t, "k", "second", c.Leader())
		restarted := c.Start(old)
		c.WaitReady()
		wantGet(t, "k", "second", restarted)
		c.Leave(c.Leader().Name)
		write(c.Nodes()[0], "third")
		c.Stop(c.Leader().Name)
		write(c.Nodes()[0], "by the last node")
		wantGet(t, "k", "by the last node", c.Nodes()...)
	})
}

// The leader is isolated with a write pending. The bubble exits only if no goroutine leaks.
func TestCloseStopsAllGoroutinesAndFailsPendingWrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		// An internal batch in flight would keep the write out of the log. Those start on full seconds.
		time.Sleep(1500 * time.Millisecond)
		leader := c.Leader()
		c.Isolate(leader.Name)
		const size = 10_000 // larger than all other log entries together
		before := leader.Cache.Stats().LogBytes
		var waiting sync.WaitGroup
		waiting.Go(func() {
			if err := leader.Cache.Set("a", make([]byte, size)); !errors.Is(err, imdgo.ErrUnknownOutcome) {
				t.Errorf("a pending write after Close: %v", err)
			}
		})
		eventually(t, "the write is in the log", func() bool { return leader.Cache.Stats().LogBytes >= before+size })
		for _, n := range c.Nodes() {
			c.Stop(n.Name)
		}
		waiting.Wait()
	})
}

// The leader is closed with a write pending, this time over TCP, where goroutines block on real
// connections. TestMain checks for leaks. An internal batch may keep the write out of the log, in which
// case the write waits for another leader.
func TestCloseStopsAllGoroutinesOverTCP(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	c := imdgotest.NewCluster(t, 3, imdgotest.WithLoopback())
	leader := c.Leader()
	c.Isolate(leader.Name)
	const size = 10_000
	before := leader.Cache.Stats().LogBytes
	var waiting sync.WaitGroup
	waiting.Go(func() {
		if err := leader.Cache.Set("a", make([]byte, size)); err == nil {
			t.Error("an isolated leader has acknowledged a write")
		}
	})
	eventually(t, "the write is pending", func() bool {
		s := leader.Cache.Stats()
		return s.LogBytes >= before+size || s.Role != monitor.RoleLeader
	})
	for _, n := range c.Nodes() {
		c.Stop(n.Name)
	}
	waiting.Wait()
}

// The other nodes are dead, so the removal cannot commit. The context has no deadline, so WithTimeout
// applies. A concurrent Close cuts the wait short.
func TestLeaveFailsWithoutQuorum(t *testing.T) {
	t.Parallel()
	for name, limit := range map[string]time.Duration{"alone": 12 * time.Second,
		"with Close": 4 * time.Second} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3)
				c.Kill("n2")
				c.Kill("n3")
				hour, cancel := context.WithCancel(ctx)
				defer cancel()
				defer time.AfterFunc(time.Hour, cancel).Stop()
				start := time.Now()
				var closing sync.WaitGroup
				defer closing.Wait()
				closing.Go(func() {
					if name == "alone" {
						time.Sleep(limit)
					}
					time.Sleep(time.Second)
					c.Stop("n1")
				})
				if err := c.Node("n1").Cache.Leave(hour); err == nil {
					t.Error("Leave returned nil")
				}
				if took := time.Since(start); took > limit {
					t.Errorf("Leave returned after %v, want at most %v", took, limit)
				}
			})
		})
	}
}

// A voter crashes, and another departs before the leader has missed the first. If the dead voter remained one of two,
// the last node would have no quorum.
func TestDepartureRightAfterACrashKeepsTheQuorum(t *testing.T) {
	t.Parallel()
	departures := map[string]func(*imdgotest.Cluster, string){
		"Close": (*imdgotest.Cluster).Stop,
		"Leave": (*imdgotest.Cluster).Leave,
	}
	for call, depart := range departures {
		for _, role := range []string{"leader", "follower"} {
			t.Run(call+" on the "+role, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := imdgotest.NewCluster(t, 3)
					crashed, departing, last := c.Followers()[0], c.Followers()[1], c.Leader()
					if role == "leader" {
						departing, last = last, departing
					}
					start := time.Now()
					c.Kill(crashed.Name)
					depart(c, departing.Name)
					ok(t, last.Cache.Set("k", "v"))
					if took := time.Since(start); took > time.Second {
						t.Errorf("the departure and a write took %v, want at most 1s", took)
					}
				})
			})
		}
	}
}

// A voter's machine vanishes, and another voter leaves at once, so its removal cannot commit. The machine returns
// empty, and the former leader recovers. The leaving node must notice that, and must not be listed in the new cluster.
func TestLeaveDuringAutomaticRecovery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		survivor, vanished, leaving := c.Leader(), c.Followers()[0], c.Followers()[1]
		ok(t, survivor.Cache.Set("k", "v"))
		c.Isolate(vanished.Name)
		var left sync.WaitGroup
		defer left.Wait()
		left.Go(func() { c.Leave(leaving.Name) })
		eventually(t, "the leader steps down", func() bool { return survivor.Cache.Stats().Role != monitor.RoleLeader })
		c.Kill(vanished.Name)
		c.Heal()
		c.Start(vanished.Name)
		left.Wait()
		c.WaitReady()
		wantGet(t, "k", "v", c.Nodes()...)
		if m, found := findMember(t, survivor, leaving.Name); found {
			t.Errorf("the recovered cluster lists %s, which has left", m.NodeID)
		}
	})
}

// Three of five voters are dead. An operator recovers on one survivor while the other is trying to leave.
func TestLeaveDuringManualRecovery(t *testing.T) {
	t.Parallel()
	forEachStorage(t, func(t *testing.T, opts ...imdgotest.Option) {
		c := imdgotest.NewCluster(t, 5, opts...)
		settle()
		killAllBut(c, 2)
		survivor, leaving := c.Nodes()[0], c.Nodes()[1]
		var left sync.WaitGroup
		defer left.Wait()
		left.Go(func() { c.Leave(leaving.Name) })
		synctest.Wait()
		ok(t, survivor.Cache.Cluster().Recover(ctx))
	})
}
