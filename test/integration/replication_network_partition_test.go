package integration

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/monitor"
)

func TestIsolatedLeaderStepsDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		old := c.Leader()
		ok(t, old.Cache.Set("k", "first"))
		ok(t, c.Converged(ctx))
		c.Isolate(old.Name)
		wantErr(t, old.Cache.Set("k", "isolated"), imdgo.ErrUnknownOutcome)
		wantErr(t, old.Cache.Set("never", "v"), imdgo.ErrNoLeader)
		eventually(t, "the old leader is a candidate", func() bool {
			return old.Cache.Stats().Role == monitor.RoleCandidate
		})
		leader := c.Leader()
		wantGet(t, "k", "first", leader, old)
		ok(t, leader.Cache.Set("k", "second"))
		wantGet(t, "k", "first", old)
		c.Heal()
		ok(t, c.Converged(ctx))
		wantGet(t, "k", "second", c.Nodes()...)
		wantGet(t, "never", nil, c.Nodes()...)
		ok(t, old.Cache.Set("k", "third"))
		wantGet(t, "k", "third", old)
	})
}

// A process that is short of CPU time answers late. Its leader must last for as long as the followers wait for it.
func TestLeaderOutlastsSlowAnswers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		leader := c.Leader().Cache
		term := leader.Stats().Term
		slowLinks(c, 300*time.Millisecond)
		for i := range 10 {
			ok(t, leader.Set(key(i), "v"))
			time.Sleep(time.Second)
		}
		if got := leader.Stats().Term; got != term {
			t.Errorf("the term has changed from %d to %d", term, got)
		}
	})
}

// An isolated follower serves local reads, and its entries expire. Its write errors tell whether the write
// may have been applied.
func TestIsolatedFollowerServesLocalReads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		ok(t, c.Node("n1").Cache.Set("k", "first"))
		ok(t, c.Node("n1").Cache.Set("short", "v", imdgo.TTL(time.Minute)))
		ok(t, c.Converged(ctx))
		isolated := c.Followers()[0]
		m := mapOn[any](t, c, isolated.Name, "")
		c.Isolate(isolated.Name)
		wantErr(t, m.Set(ctx, "unknown", "v"), imdgo.ErrUnknownOutcome) // sent to the old leader
		time.Sleep(3 * time.Second)                                     // the follower learns that there is no leader
		wantErr(t, m.Set(ctx, "never", "v"), imdgo.ErrNoLeader)
		_, _, err := m.SetIfAbsent(ctx, "never", "v")
		wantErr(t, err, imdgo.ErrNoLeader)
		_, err = m.GetEntry(ctx, "k", imdgo.Linearizable)
		wantErr(t, err, imdgo.ErrNoLeader)
		wantGet(t, "k", "first", isolated)
		advance(c, time.Minute)
		wantGet(t, "short", nil, isolated)
		ok(t, c.Leader().Cache.Set("k", "second"))
		wantGet(t, "k", "first", isolated)
		c.Heal()
		ok(t, c.Converged(ctx))
		wantGet(t, "k", "second", isolated)
		ok(t, isolated.Cache.Set("k", "third"))
		ok(t, c.Converged(ctx))
		wantGet(t, "k", "third", c.Nodes()...)
		wantGet(t, "never", nil, c.Nodes()...)
	})
}

func TestOneBrokenLinkDoesNotStopWrites(t *testing.T) {
	t.Parallel()
	for name, cut := range map[string]func(c *imdgotest.Cluster, leader, follower string){
		"both directions":    (*imdgotest.Cluster).Cut,
		"leader to follower": (*imdgotest.Cluster).CutOneWay,
		"follower to leader": func(c *imdgotest.Cluster, leader, follower string) { c.CutOneWay(follower, leader) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3)
				follower := c.Followers()[0]
				cut(c, c.Leader().Name, follower.Name)
				for _, value := range []string{"during an election", "after it"} {
					ok(t, c.Leader().Cache.Set("k", value))
					time.Sleep(10 * time.Second)
					wantLinearizable(t, "k", value, c.Leader())
				}
				c.Heal()
				ok(t, c.Converged(ctx))
				wantGet(t, "k", "after it", follower)
			})
		})
	}
}

func TestMajorityContinuesWithoutPartitionedLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 5)
		ok(t, c.Node("n1").Cache.Set("k", "first"))
		ok(t, c.Converged(ctx))
		old, follower := c.Leader(), c.Followers()[0]
		c.Partition([]string{old.Name, follower.Name})
		wantErr(t, follower.Cache.Set("k", "of the minority"), imdgo.ErrUnknownOutcome)
		ok(t, c.Leader().Cache.Set("k", "of the majority"))
		wantGet(t, "k", "first", old, follower)
		c.Heal()
		ok(t, c.Converged(ctx))
		wantGet(t, "k", "of the majority", c.Nodes()...)
	})
}

// Two of three nodes lose their state, including their votes. The old cluster can never elect a leader
// again, so the three nodes bootstrap a new, empty cluster.
func TestLastOfThreeNodesServesOnlyLocalReads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		ok(t, c.Node("n1").Cache.Set("k", "old"))
		ok(t, c.Converged(ctx))
		c.Kill("n1")
		c.Kill("n2")
		last := c.Node("n3")
		if err := last.Cache.Set("k", "new"); err == nil {
			t.Error("one of three nodes has accepted a write")
		}
		time.Sleep(3 * time.Second)
		wantErr(t, last.Cache.Set("k", "new"), imdgo.ErrNoLeader)
		_, err := mapOn[any](t, c, "n3", "").GetEntry(ctx, "k", imdgo.Linearizable)
		wantErr(t, err, imdgo.ErrNoLeader)
		wantGet(t, "k", "old", last)
		c.Start("n1")
		c.Start("n2")
		c.WaitReady()
		wantGet(t, "k", nil, last)
		ok(t, last.Cache.Set("k", "new"))
		ok(t, c.Converged(ctx))
		wantGet(t, "k", "new", c.Nodes()...)
	})
}

func TestSlowLinks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const delay = 20 * time.Millisecond
		c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart())
		for _, link := range [][2]string{{"n1", "n2"}, {"n1", "n3"}, {"n2", "n3"}} {
			c.Delay(link[0], link[1], delay)
		}
		for _, name := range threeNodes {
			c.Start(name)
		}
		c.WaitReady()
		for _, n := range c.Nodes() {
			ok(t, n.Cache.Set("k", "by "+n.Name, imdgo.TTL(time.Minute)))
			wantGet(t, "k", "by "+n.Name, n)
		}
		wantLinearizable(t, "k", "by n3", c.Node("n1"))
		ok(t, c.Converged(ctx))
		advance(c, time.Minute)
		time.Sleep(delay) // the latest timestamp is still in flight
		wantGet(t, "k", nil, c.Nodes()...)
		c.Restart(c.Leader().Name)
		c.WaitReady()
		ok(t, c.Node("n1").Cache.Set("k", "after a restart"))
		wantLinearizable(t, "k", "after a restart", c.Node("n2"))
	})
}

// The connections between two nodes are reset during a write, which continues over new connections. Waiting
// for a Raft timer would take at least half a second.
func TestResetConnectionsDoNotDelayWrites(t *testing.T) {
	t.Parallel()
	for name, after := range map[string]time.Duration{"at the start": 0, "request in flight": 100 * time.Microsecond,
		"response in flight": 300 * time.Microsecond} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 2)
				leader, other := c.Leader().Name, c.Followers()[0].Name
				c.Delay(leader, other, 200*time.Microsecond)
				m := mapOn[int](t, c, leader, "m")
				for i := range 20 {
					ok(t, m.Set(ctx, "k", i))
					time.Sleep(time.Second)
					go func() {
						time.Sleep(after)
						c.Reset(leader, other)
					}()
					start := time.Now()
					ok(t, m.Set(ctx, "k", i))
					if d := time.Since(start); d > 50*time.Millisecond {
						t.Errorf("the write took %v, want at most 50ms", d)
					}
				}
			})
		})
	}
}
