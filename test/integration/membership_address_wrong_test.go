package integration

import (
	"fmt"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// In this file, all names are right, and a node would do harm by changing its own.

// The records of b and c are swapped while c is isolated. If c took the name of b, b would leave as a duplicate, and
// two of three voters would be lost.
func TestWrongRecordsKeepNameOfIsolatedNode(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, isolation := range []time.Duration{17 * time.Second, 22 * time.Second} {
		t.Run(isolation.String(), func(t *testing.T) {
			forEachSetup(t, "memory", func(t *testing.T, c *namedCluster) {
				c.startAll(1, 2, 3)
				a := c.Node(pod(1)).Cache
				ok(t, a.Cluster().TransferLeadership(ctx, a.Stats().NodeID))
				c.point(1, 3, 2)
				c.Isolate(pod(3))
				time.Sleep(isolation)
				c.Heal()
				time.Sleep(20 * time.Second)
				c.point(1, 2, 3)
				time.Sleep(time.Minute)
				c.wantHealed()
			})
		})
	}
}

// The same, but c has just restarted, so it has no log.
func TestWrongRecordsKeepNameOfRestartedNode(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "memory", func(t *testing.T, c *namedCluster) {
		c.startAll(1, 2, 3)
		c.Kill(pod(3))
		c.Isolate(pod(3))
		c.start("c", 3)
		time.Sleep(time.Second)
		c.point(1, 3, 2)
		time.Sleep(7 * time.Second)
		c.Heal()
		time.Sleep(20 * time.Second)
		c.point(1, 2, 3)
		time.Sleep(time.Minute)
		c.wantHealed()
	})
}

// Five records are rotated, and a node restarts under the name of another. That one must not displace a third.
func TestWrongRecordsStartNoChainOfDuplicates(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &namedCluster{t: t}
		names := []string{"a", "b", "c", "d", "e"}
		rotate := func(by int) {
			for i, name := range names {
				c.dns.set(name, pod(1+(i+by)%len(names)))
			}
		}
		rotate(0)
		c.Cluster = imdgotest.NewCluster(t, 0,
			imdgotest.WithCacheOptions(imdgo.WithMembers(names...), imdgo.WithResolver(&c.dns)))
		for _, name := range pods(1, 5) {
			c.Start(name)
		}
		c.store()
		rotate(1)
		time.Sleep(6 * time.Second)
		c.Kill(pod(3))
		c.Start(pod(3))
		time.Sleep(40 * time.Second)
		rotate(0)
		time.Sleep(time.Minute)
		wantGet(t, "k", "v", c.Node(pod(1)))
		c.wantHealed()
	})
}

// a has the last copy of a write. For 30 s, its name leads to its namesake in staging, and that of b leads to a.
func TestWrongRecordsKeepLastDataDirectory(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "memory", func(t *testing.T, c *namedCluster) {
		dir := t.TempDir()
		staging := new(fakeResolver)
		start := func(i int) { c.Start(pod(i), imdgo.WithDataDir(filepath.Join(dir, pod(i)))) }
		for i, name := range []string{"a", "b", "c"} {
			start(1 + i)
			staging.set(name, pod(4+i))
		}
		for _, name := range pods(4, 6) {
			c.Start(name, imdgo.WithResolver(staging))
		}
		time.Sleep(10 * time.Second)
		c.Kill(pod(3))
		time.Sleep(5 * time.Second)
		ok(t, c.Node(pod(1)).Cache.Set("k", "v"))
		c.Kill(pod(2))
		c.point(4, 1, 3)
		time.Sleep(30 * time.Second)
		c.point(1, 2, 3)
		for _, name := range pods(4, 6) {
			c.Kill(name)
		}
		start(3)
		time.Sleep(2 * time.Minute)
		c.wantHealed()
	})
}

// switchNames starts one node for each name, moves the names to new nodes, and returns both sides a minute later.
func switchNames(t *testing.T, names ...string) (c *imdgotest.Cluster, blue, green []*imdgotest.Node) {
	dns := new(fakeResolver)
	c = imdgotest.NewCluster(t, 0, imdgotest.WithCacheOptions(imdgo.WithMembers(names...), imdgo.WithResolver(dns)))
	start := func(first int) (side []*imdgotest.Node) {
		for i, name := range names {
			dns.set(name, pod(first+i))
		}
		for i := range names {
			side = append(side, c.Start(pod(first+i)))
		}
		return side
	}
	blue = start(1)
	c.WaitReady()
	for _, n := range blue {
		ok(t, manage.Of(n.Cache).Probes.CheckReady(ctx))
	}
	green = start(4)
	time.Sleep(time.Minute)
	return c, blue, green
}

// The old side of a switch must hold neither votes nor replicas of the new one, because it is about to be turned off.
func TestOldSideOfSwitchIsNotNeeded(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, names := range [][]string{{"a"}, {"a", "b", "c"}} {
		t.Run(fmt.Sprint(len(names)), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, blue, green := switchNames(t, names...)
				const keys = 200
				m := openPartitioned[int](t, green[0].Cache, "sessions")
				for i := range keys {
					ok(t, m.Set(ctx, fmt.Sprint(i), i))
				}
				for _, n := range blue {
					c.Kill(n.Name)
					c.Isolate(n.Name)
				}
				start := time.Now()
				for green[0].Cache.Set("k", "v") != nil && time.Since(start) < 3*time.Minute {
					time.Sleep(time.Second)
				}
				pause := time.Since(start)
				time.Sleep(30 * time.Second)
				lost := 0
				for i := range keys {
					if _, err := m.Get(within(t, time.Second), fmt.Sprint(i)); err != nil {
						lost++
					}
				}
				if lost > 0 || pause > 5*time.Second {
					t.Errorf("lost %d of %d entries, and writes failed for %v", lost, keys, pause)
				}
			})
		})
	}
}

// Each old node knows that a working cluster has another process under its name. But the load balancer may not have
// followed DNS, so failing their probes could take the whole service out.
func TestOldSideOfSwitchStaysReady(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, blue, _ := switchNames(t, "a", "b", "c")
		wantWriters(t, c, pods(4, 6)...)
		for _, n := range blue {
			wantNotReady(t, n, "resolves to another process")
			ok(t, manage.Of(n.Cache).Probes.CheckReady(ctx))
			c.Kill(n.Name)
		}
	})
}
