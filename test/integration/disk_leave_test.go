package integration

import (
	"fmt"
	"os"
	"path/filepath"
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
)

// leaveTest is a cluster of three nodes with data directories, and a map whose entries must survive.
type leaveTest struct {
	*imdgotest.Cluster
	t   *testing.T
	dir string
}

// wantLeaveToFail calls Leave on the nodes at the same time.
func (c leaveTest) wantLeaveToFail(nodes ...*imdgotest.Node) {
	var calls sync.WaitGroup
	for _, n := range nodes {
		calls.Go(func() {
			err := n.Cache.Leave(ctx)
			text := fmt.Sprint(err)
			if !strings.Contains(text, "call Leave again") || strings.Contains(text, "configuration change") {
				c.t.Errorf("Leave on %s returned %v, want an error with advice", n.Name, err)
			}
			if _, err := os.Stat(filepath.Join(c.dir, n.Name, "raft.db")); err != nil {
				c.t.Error(err)
			}
		})
	}
	calls.Wait()
}

func (c leaveTest) twoLeaveWhileThirdIsDown() {
	c.Kill(c.Followers()[0].Name)
	c.wantLeaveToFail(c.Nodes()...)
}

func (c leaveTest) leaveWhileOthersClose() {
	leader, followers := c.Leader(), c.Followers()
	var closing sync.WaitGroup
	closing.Go(func() { closeTogether(c.Cluster, leader.Name, followers[1].Name) })
	c.wantLeaveToFail(followers[0])
	closing.Wait()
}

func (c leaveTest) leaveBesideCrashedVoter() {
	followers := c.Followers()
	c.Kill(followers[0].Name)
	c.wantLeaveToFail(followers[1])
}

// The node does not know its partitions yet.
func (c leaveTest) leaveAfterRestart() { c.Leave(c.Restart(c.Followers()[0].Name).Name) }

// n4 is no seed, and so cannot replace the last voter.
func (c leaveTest) lastVoterLeavesClosedMember() {
	c.Start("n4")
	c.WaitReady()
	c.Stop("n4")
	c.Leave("n2")
	c.Leave("n3")
	c.wantLeaveToFail(c.Node("n1"))
}

func TestLeaveLosesNoEntries(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		replicas int // 0 selects a replicated map
		run      func(leaveTest)
	}{
		"two while the third is down":              {0, leaveTest.twoLeaveWhileThirdIsDown},
		"two while the third is down, partitioned": {2, leaveTest.twoLeaveWhileThirdIsDown},
		"while the others close":                   {1, leaveTest.leaveWhileOthersClose},
		"beside a crashed voter":                   {1, leaveTest.leaveBesideCrashedVoter},
		"right after a restart":                    {1, leaveTest.leaveAfterRestart},
		"the last voter, beside a closed member":   {0, leaveTest.lastVoterLeavesClosedMember},
	} {
		t.Run(name, func(t *testing.T) {
			openMap := func(n *imdgotest.Node) mapOf[int] { return open[string, int](t, n.Cache, "m") }
			if test.replicas > 0 {
				testtier.Long(t)
				openMap = func(n *imdgotest.Node) mapOf[int] { return openPartitioned[int](t, n.Cache, "m") }
			}
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				c := durableCluster(t, dir, imdgotest.WithCacheOptions(imdgo.WithTimeout(3*time.Second),
					imdgo.WithReplicationFactor(max(test.replicas, 1))))
				keys := manyKeys("k", 50)
				ok(t, openMap(c.Leader()).SetMany(ctx, valuesFor(keys, 1)))
				c.WaitReady()
				slowLinks(c, time.Millisecond) // so that the calls overlap
				test.run(leaveTest{c, t, dir})

				logs, err := filepath.Glob(filepath.Join(dir, "*", "raft.db"))
				ok(t, err)
				for _, log := range logs { // of the nodes that have not left
					c.Restart(filepath.Base(filepath.Dir(log)))
				}
				c.WaitReady()
				m := openMap(c.Leader())
				lost := slices.DeleteFunc(keys, func(key string) bool { return readLatest(m, key) == "1" })
				if len(lost) > 0 {
					t.Errorf("%d entries are lost", len(lost))
				}
			})
		})
	}
}

// The last member may delete everything, and so may all members together.
func TestAllMembersLeaveConcurrently(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := durableCluster(t, t.TempDir())
		c.Start("n4")
		c.Start("n5")
		c.WaitReady()
		ok(t, openPartitioned[int](t, c.Leader().Cache, "m").Set(ctx, "k", 1))
		slowLinks(c, time.Millisecond)
		wantFasterThan(t, 2*time.Second, func() { leaveTogether(c, "n1", "n2", "n3", "n4", "n5") })
	})
}

// n2 is between two clusters, and the new one needs its partitions.
func TestLeaveDuringRecoveryHandsPartitionsOver(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, delay := range []time.Duration{0, time.Second + 20*time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 4, imdgotest.WithDataDirs(t.TempDir()),
				imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(1)))
			n1 := c.Node("n1").Cache
			m := openPartitioned[int](t, n1, "m")
			ok(t, m.SetMany(ctx, valuesFor(manyKeys("k", 50), 1)))
			slowLinks(c, time.Millisecond)
			time.Sleep(3 * time.Second) // the age of the statistics
			surviving := 0
			for _, p := range n1.Cluster().Partitions() {
				if p.Leader == nodeID(c.Node("n1")) || p.Leader == nodeID(c.Node("n2")) {
					surviving += int(p.Entries)
				}
			}
			c.Kill("n3")
			c.Kill("n4")
			time.Sleep(5 * time.Second)
			var leaving sync.WaitGroup
			leaving.Go(func() {
				time.Sleep(delay)
				c.Leave("n2")
			})
			time.Sleep(time.Second)
			ok(t, n1.Cluster().Recover(ctx))
			leaving.Wait()
			c.WaitReady()
			wantResults(t, result(m.Len(ctx)), result(surviving, nil))
		})
	}
}

func leaveTogether(c *imdgotest.Cluster, names ...string) {
	var calls sync.WaitGroup
	for _, name := range names {
		calls.Go(func() { c.Leave(name) })
	}
	calls.Wait()
}

func TestWritesSucceedDuringRestartsAndScaleIn(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachStorage(t, func(t *testing.T, opts ...imdgotest.Option) {
		c := imdgotest.NewCluster(t, 5, opts...)
		slowLinks(c, time.Millisecond)
		m := openPartitioned[int](t, c.Node("n1").Cache, "m", imdgo.Authoritative())
		ok(t, m.Set(ctx, key(0), 1))
		written := 1
		var done atomic.Bool
		var writer sync.WaitGroup
		writer.Go(func() {
			for ; !done.Load(); written++ {
				if err := m.Set(within(t, time.Second), key(written), 1); err != nil {
					t.Error(err)
				}
				time.Sleep(10 * time.Millisecond)
			}
		})
		for _, name := range []string{"n2", "n3", "n4", "n5"} {
			wantFasterThan(t, 2*time.Second, func() { c.Stop(name) })
			c.Start(name)
			c.WaitReady()
		}
		wantFasterThan(t, 2*time.Second, func() { leaveTogether(c, "n4", "n5") })
		wantFasterThan(t, 2*time.Second, func() { leaveTogether(c, "n2", "n3") })
		done.Store(true)
		writer.Wait()
		wantResults(t, result(m.Len(ctx)), result(written, nil))
	})
}
