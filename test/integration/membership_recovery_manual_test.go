package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

// killAllBut kills all nodes except n followers and waits until those have noticed.
func killAllBut(c *imdgotest.Cluster, n int) (dead []string) {
	for _, node := range append(c.Followers()[n:], c.Leader()) {
		dead = append(dead, node.Name)
	}
	for _, name := range dead {
		c.Kill(name)
	}
	time.Sleep(5 * time.Second)
	return dead
}

func TestRecoverKeepsLocalData(t *testing.T) {
	t.Parallel()
	forEachStorage(t, func(t *testing.T, opts ...imdgotest.Option) {
		c := imdgotest.NewCluster(t, 3, opts...)
		left := countdown(c, time.Hour)
		ok(t, c.Leader().Cache.Set("k", "v", imdgo.TTL(time.Hour)))
		settle()
		dead := killAllBut(c, 1)
		alive := c.Nodes()[0]
		ok(t, alive.Cache.Cluster().Recover(ctx))
		wantGet(t, "k", "v", alive)
		ok(t, alive.Cache.Set("k2", "written after it"))
		if s := alive.Cache.Stats(); s.Role != monitor.RoleLeader || !s.QuorumLost.IsZero() {
			t.Errorf("after Recover: %+v", s)
		}
		for _, name := range dead { // they return one after the other
			c.Start(name)
			c.WaitReady()
		}
		wantGet(t, "k", "v", c.Nodes()...)
		wantGet(t, "k2", "written after it", c.Nodes()...)
		wantTTL(t, "k", left(), c.Nodes()...)
		if got := countVoters(c.Leader()); got != 3 {
			t.Errorf("%d voters, want 3", got)
		}
	})
}

// The node keeps the partitions that it replicates. The others restart empty.
func TestRecoverKeepsPartitions(t *testing.T) {
	testtier.Long(t)
	forEachStorage(t, func(t *testing.T, opts ...imdgotest.Option) {
		c := imdgotest.NewCluster(t, 3, opts...)
		many := make(map[string]int)
		for i := range 200 {
			many[fmt.Sprint(i)] = i
		}
		ok(t, openPartitioned[int](t, c.Nodes()[0].Cache, "m").SetMany(ctx, many, imdgo.TTL(time.Hour)))
		c.WaitReady()
		time.Sleep(3 * time.Second) // until every node's view is current
		alive, kept, lost := c.Followers()[0], 0, 0
		for _, p := range alive.Cache.Cluster().Partitions() {
			if slices.Contains(p.Replicas, alive.Cache.Stats().NodeID) {
				kept += p.Entries
			} else {
				lost += p.Entries
			}
		}
		if kept == 0 || kept+lost != 200 {
			t.Fatalf("%d entries in the node's partitions, %d in the others", kept, lost)
		}
		dead := killAllBut(c, 1)
		ok(t, alive.Cache.Cluster().Recover(ctx))
		check := func() {
			t.Helper()
			found := 0
			for i := range 200 {
				switch n, err := openPartitioned[int](t, alive.Cache, "m").Get(ctx, fmt.Sprint(i)); {
				case err == nil && n == i:
					found++
				case !errors.Is(err, imdgo.ErrNotFound):
					t.Fatalf("Get(%d) = %d, %v", i, n, err)
				}
			}
			if found != kept {
				t.Errorf("found %d entries, want %d", found, kept)
			}
		}
		check()
		for _, name := range dead {
			c.Start(name)
		}
		c.WaitReady()
		check()
		ok(t, openPartitioned[int](t, c.Nodes()[1].Cache, "m").SetMany(ctx, many))
	})
}

// A process is killed right after Recover. The next process on its data directory keeps the same
// partitions.
func TestProcessDiesRightAfterRecover(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(dir))
		many := make(map[string]int)
		for i := range 200 {
			many[fmt.Sprint(i)] = i
		}
		ok(t, openPartitioned[int](t, c.Nodes()[0].Cache, "m").SetMany(ctx, many))
		c.WaitReady()
		time.Sleep(3 * time.Second) // until every node's view is current
		alive, kept := c.Followers()[0], 0
		for _, p := range alive.Cache.Cluster().Partitions() {
			if slices.Contains(p.Replicas, nodeID(alive)) {
				kept += p.Entries
			}
		}
		killAllBut(c, 1)
		ok(t, alive.Cache.Cluster().Recover(ctx))
		for range 2 {
			c.Kill(alive.Name)
			ok(t, c.Start(alive.Name).Cache.WaitReady(ctx))
			if n, err := openPartitioned[int](t, c.Node(alive.Name).Cache, "m").Len(ctx); n != kept || err != nil {
				t.Fatalf("Len = %d, %v, want %d", n, err, kept)
			}
		}
	})
}

// Two of three nodes restart without their data, so the cluster restarts empty. The third node, which had
// seen a long log, can read and write in the new cluster.
func TestPartitionsRestartForSurvivingNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		alive := c.Followers()[0]
		m := openPartitioned[int](t, alive.Cache, "m")
		for i := range 300 {
			ok(t, m.Set(ctx, fmt.Sprint(i), i))
		}
		for _, name := range killAllBut(c, 1) {
			c.Start(name)
		}
		c.WaitReady()
		for i := range 50 {
			if _, err := m.Get(ctx, fmt.Sprint(i)); !errors.Is(err, imdgo.ErrNotFound) {
				t.Fatalf("Get(%d) = %v, want ErrNotFound", i, err)
			}
			ok(t, m.Set(ctx, fmt.Sprint(i), i))
		}
	})
}

// Two of three nodes are declared dead and return together. They are a majority of the old cluster, but
// must not revive it.
func TestDeadMajorityJoinsRecoveredCluster(t *testing.T) {
	testtier.Long(t)
	forEachStorage(t, func(t *testing.T, opts ...imdgotest.Option) {
		c := imdgotest.NewCluster(t, 3, opts...)
		ok(t, c.Leader().Cache.Set("k", "old"))
		settle()
		dead := killAllBut(c, 1)
		alive := c.Nodes()[0]
		ok(t, alive.Cache.Cluster().Recover(ctx))
		ok(t, alive.Cache.Set("k", "new"))
		for _, name := range dead {
			c.Start(name)
		}
		c.WaitReady()
		wantGet(t, "k", "new", c.Nodes()...)
	})
}

func TestRecoverIncludesOtherSurvivors(t *testing.T) {
	testtier.Long(t)
	forEachStorage(t, func(t *testing.T, opts ...imdgotest.Option) {
		c := imdgotest.NewCluster(t, 5, opts...)
		ok(t, c.Leader().Cache.Set("k", "v"))
		settle()
		killAllBut(c, 2)
		ok(t, c.Nodes()[0].Cache.Cluster().Recover(ctx))
		c.WaitReady()
		ok(t, c.Nodes()[1].Cache.Set("k2", "v2"))
		wantGet(t, "k", "v", c.Nodes()...)
	})
}

func TestRecoverIsRejected(t *testing.T) {
	t.Parallel()
	t.Run("if a majority responds", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 3)
			for _, n := range c.Nodes() {
				wantErr(t, n.Cache.Cluster().Recover(ctx), imdgo.ErrRejected)
			}
			ok(t, c.Leader().Cache.Set("k", "v"))
		})
	})
	t.Run("if another node has newer data", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 5)
			behind, newer := c.Followers()[0], c.Followers()[1]
			c.Isolate(behind.Name)
			ok(t, c.Leader().Cache.Set("k", "v"))
			settle()
			for _, n := range c.Nodes() {
				if n != behind && n != newer {
					c.Kill(n.Name)
				}
			}
			c.Heal()
			time.Sleep(5 * time.Second)
			err := behind.Cache.Cluster().Recover(ctx)
			wantErr(t, err, imdgo.ErrRejected)
			if !strings.Contains(err.Error(), newer.Name+":") {
				t.Errorf("the error does not name %s: %v", newer.Name, err)
			}
			ok(t, newer.Cache.Cluster().Recover(ctx))
			c.WaitReady()
			wantGet(t, "k", "v", behind, newer)
		})
	})
}

// All nodes stop, and only one comes back.
func TestRecoverAfterRestartFromDataDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(dir))
		ok(t, c.Leader().Cache.Set("k", "v"))
		settle()
		names := []string{c.Leader().Name, c.Followers()[0].Name, c.Followers()[1].Name}
		for _, name := range names {
			c.Kill(name)
		}
		alone := c.Start(names[0])
		time.Sleep(5 * time.Second)
		ok(t, alone.Cache.Cluster().Recover(ctx))
		wantGet(t, "k", "v", alone)
		alone = c.Restart(names[0]) // the new cluster is on disk, too
		ok(t, alone.Cache.WaitReady(ctx))
		wantGet(t, "k", "v", alone)
		c.Start(names[1])
		c.Start(names[2])
		c.WaitReady()
		wantGet(t, "k", "v", c.Nodes()...)
	})
}

// The nodes that are declared dead are only partitioned away, and continue as a majority. When the two
// clusters meet, they do not merge.
func TestSplitBrainAfterRecoverDoesNotMerge(t *testing.T) {
	testtier.Long(t)
	forEachStorage(t, func(t *testing.T, opts ...imdgotest.Option) {
		log := new(lockedBuffer)
		c := imdgotest.NewCluster(t, 5,
			append(opts,
				imdgotest.WithCacheOptions(imdgo.WithLogger(slog.New(slog.NewTextHandler(log,
					&slog.HandlerOptions{Level: slog.LevelError})))))...)
		leader, f := c.Leader(), c.Followers() // Recover needs the newest log, which the leader has
		minority, majority := []string{leader.Name, f[0].Name}, []string{f[1].Name, f[2].Name, f[3].Name}
		c.Partition(minority, majority)
		time.Sleep(10 * time.Second)
		ok(t, leader.Cache.Cluster().Recover(ctx))
		ok(t, leader.Cache.Set("k", "few"))
		ok(t, f[1].Cache.Set("k", "many"))
		ok(t, f[0].Cache.WaitReady(ctx))
		if n := log.count("belongs to another cluster"); n > 0 {
			t.Errorf("%d errors before the clusters meet", n)
		}
		c.Heal()
		time.Sleep(time.Minute)
		wantGet(t, "k", "few", leader, f[0])
		wantGet(t, "k", "many", f[1], f[2], f[3])
		if n := log.count("belongs to another cluster"); n < 2 || n > 12 { // on each side of up to six pairs
			t.Errorf("%d errors about another cluster:\n%s", n, log)
		}
		for _, name := range minority { // as the error advises
			c.Leave(name)
			c.Start(name)
		}
		c.WaitReady()
		wantGet(t, "k", "many", c.Nodes()...)
	})
}

// pauseInRecovery makes a node pause between the two incarnations of a recovery, so that its logger receives the
// event cluster_recovered at that point. It finds that point by the name of a function, and fails the test if it has
// not: the failpoint there needs a build tag.
func pauseInRecovery(t *testing.T, c *imdgotest.Cluster, node string) imdgo.Option {
	clock := &recoveryClock{Clock: c.Clock().Node(node)}
	t.Cleanup(func() {
		if !clock.hasPaused.Load() {
			t.Errorf("%s has not read its clock in recoverCluster", node)
		}
	})
	return imdgo.WithClock(clock)
}

type recoveryClock struct {
	imdgo.Clock
	hasPaused atomic.Bool
}

func (c *recoveryClock) Now() time.Time {
	pc, _, _, _ := runtime.Caller(1)
	if strings.HasSuffix(runtime.FuncForPC(pc).Name(), ".recoverCluster") {
		c.hasPaused.Store(true)
		time.Sleep(time.Microsecond)
	}
	return c.Clock.Now()
}

// writerFunc adapts a function to [io.Writer].
type writerFunc func([]byte)

func (f writerFunc) Write(p []byte) (int, error) { f(p); return len(p), nil }

// Half of the voters give up on the others. The node that recovers is isolated at that moment, so the consent of its
// peer expires, and the old cluster continues.
func TestSplitBrainAfterAutomaticRecoveryMerges(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachStorage(t, func(t *testing.T, opts ...imdgotest.Option) {
		c := imdgotest.NewCluster(t, 0, append(opts,
			imdgotest.WithCacheOptions(imdgo.WithMembers("n1"), imdgo.WithDeadMemberTimeout(deadMemberTimeout)))...)
		var trigger atomic.Value // the event upon which n1 is isolated
		trigger.Store("event=cluster_recovered")
		isolated := make(chan struct{}, 1)
		awaitIsolation := func() {
			t.Helper()
			select {
			case <-isolated:
				time.Sleep(15 * time.Second)
				ok(t, c.Node("n1").Cache.Set("k", "alone"))
			case <-time.After(2 * time.Minute):
				t.Fatalf("n1 has not logged %s", trigger.Load())
			}
		}
		log := writerFunc(func(line []byte) {
			if event := trigger.Load().(string); event != "" && bytes.Contains(line, []byte(event)) {
				trigger.Store("")
				c.Heal()
				c.Isolate("n1")
				isolated <- struct{}{}
			}
		})
		c.Start("n1", pauseInRecovery(t, c, "n1"), imdgo.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
		for _, name := range []string{"n2", "n3", "n4"} {
			c.WaitReady()
			c.Start(name)
		}
		c.WaitReady()
		c.Isolate("n2")
		ok(t, c.Node("n1").Cache.Set("k", "v")) // with the newer log, n1 is the one to recover
		c.Isolate("n1")
		time.Sleep(10 * time.Second) // until its last attempt to send that write to n2 has timed out
		c.Heal()
		c.Partition([]string{"n1", "n2"}, []string{"n3", "n4"})
		awaitIsolation()

		// n1 is isolated again as it starts to merge, and bootstraps. It must not still claim to have replaced the old
		// cluster, or the two would never merge.
		ok(t, c.Node("n3").Cache.Set("k", "old"))
		trigger.Store("event=rejoin_started")
		c.Heal()
		awaitIsolation()
		c.Heal()
		time.Sleep(time.Minute)
		wantOneCluster(t, c)
		wantGet(t, "k", "old", c.Nodes()...)
	})
}

// With two voters, a write needs both. If one of them loses its data, the other still holds all
// acknowledged writes.
func TestLastOfTwoVotersKeepsData(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, prepare := range map[string]func(*imdgotest.Cluster) (alive, restarted string){
		"two nodes": func(c *imdgotest.Cluster) (alive, restarted string) {
			return c.Followers()[0].Name, c.Leader().Name
		},
		"the third node was removed": func(c *imdgotest.Cluster) (alive, restarted string) {
			c.Start("n3")
			c.WaitReady()
			c.Kill("n3")
			time.Sleep(deadMemberTimeout + 5*time.Second)
			return c.Leader().Name, c.Followers()[0].Name
		},
		"the third node was removed and is unreachable": func(c *imdgotest.Cluster) (alive, restarted string) {
			c.Start("n3")
			c.WaitReady()
			c.Isolate("n3")
			time.Sleep(deadMemberTimeout + 5*time.Second)
			leader := c.Leader().Name
			return leader, map[string]string{"n1": "n2", "n2": "n1"}[leader]
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 2)
				alive, restarted := prepare(c)
				ok(t, c.Node(restarted).Cache.Set("k", "v"))
				ready := func(name string) {
					imdgotest.Eventually(t, time.Minute, func() error { return c.Node(name).Cache.WaitReady(ctx) })
				}
				c.Restart(restarted)
				ready(restarted)
				wantGet(t, "k", "v", c.Node(alive), c.Node(restarted))
				c.Restart(alive)
				ready(alive)
				wantGet(t, "k", "v", c.Node(alive), c.Node(restarted))
			})
		})
	}
}

// Two of four voters lose their data. Between them, the other two hold all acknowledged writes, and one of
// them holds the newest.
func TestTwoOfFourVotersKeepData(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 4)
		behind := c.Followers()[0]
		c.Isolate(behind.Name)
		ok(t, c.Leader().Cache.Set("k", "v"))
		lost := []string{c.Leader().Name, c.Followers()[1].Name}
		c.Kill(lost[0])
		c.Kill(lost[1])
		c.Heal()
		c.Start(lost[0])
		c.Start(lost[1])
		c.WaitReady()
		wantGet(t, "k", "v", c.Nodes()...)
	})
}

// A writer holds a version that only the lost nodes had stored. No write after the recovery may reuse that
// version.
func TestVersionsAfterRecoverAreNew(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		survivor := c.Followers()[0]
		ok(t, c.Leader().Cache.Set("k", "old"))
		settle()
		c.Isolate(survivor.Name)
		lost, _, err := mapOn[any](t, c, c.Leader().Name, "").SetIfAbsent(ctx, "lost", 1)
		ok(t, err)
		for _, n := range c.Nodes() {
			if n != survivor {
				c.Kill(n.Name)
			}
		}
		time.Sleep(5 * time.Second)
		ok(t, survivor.Cache.Cluster().Recover(ctx))
		now, _, err := mapOn[any](t, c, survivor.Name, "").SetIfAbsent(ctx, "new", 2)
		ok(t, err)
		if now <= lost {
			t.Errorf("a write after the recovery has version %d, and a lost one had %d", now, lost)
		}
		c.Heal()
	})
}

// clusterWithRemovedVoter returns a three-node cluster after this scenario: n3 is isolated; n2 and n1
// restart in turn, remove n3, and store a new value under k; then n2 crashes.
func clusterWithRemovedVoter(t *testing.T) *imdgotest.Cluster {
	t.Helper()
	c := imdgotest.NewCluster(t, 3)
	ok(t, c.Leader().Cache.Set("k", "old"))
	settle()
	c.Isolate("n3")
	time.Sleep(5 * time.Second)
	for _, name := range []string{"n2", "n1"} {
		c.Stop(name)
		ok(t, c.Start(name).Cache.WaitReady(ctx))
		settle()
	}
	ok(t, c.Node("n1").Cache.Set("k", "v"))
	c.Kill("n2")
	return c
}

// n1 holds all acknowledged writes. n3 still considers itself a voter and does not know n1's new
// incarnation.
func TestRemovedVoterDoesNotRecoverWithStaleEntries(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	t.Run("if only it reaches the restarted node", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := clusterWithRemovedVoter(t)
			c.Heal()
			c.Cut("n1", "n2")
			c.Start("n2")
			time.Sleep(10 * time.Second)
			c.Heal()
			time.Sleep(healTime)
			wantOneWritableCluster(t, c)
			wantGet(t, "k", "v", c.Nodes()...)
		})
	})
	t.Run("if it is needed for the recovery quorum", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := clusterWithRemovedVoter(t)
			c.Heal()
			time.Sleep(healTime)
			wantOneWritableCluster(t, c)
			wantGet(t, "k", "v", c.Nodes()...)
		})
	})
	t.Run("if a user calls Recover", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := clusterWithRemovedVoter(t)
			time.Sleep(5 * time.Second)
			c.Heal()
			time.Sleep(5 * time.Second)
			err := c.Node("n3").Cache.Cluster().Recover(ctx)
			wantErr(t, err, imdgo.ErrRejected)
			if !strings.Contains(err.Error(), "more recent log") {
				t.Errorf("error does not name the node to recover on: %v", err)
			}
			ok(t, c.Node("n1").Cache.Cluster().Recover(ctx))
			c.WaitReady()
			wantGet(t, "k", "v", c.Nodes()...)
		})
	})
}

// A voter misses a write and the departure of a second voter. Then the leader crashes. Only a job, a
// non-voter outside the seeds, holds the write and knows that just two voters are left.
func TestJobRecoversIfNoVoterHasLatestConfiguration(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		leader, behind, leaving := c.Leader(), c.Followers()[0], c.Followers()[1]
		ok(t, c.Start("job").Cache.WaitReady(ctx))
		ok(t, leader.Cache.Set("k", "old"))
		settle()
		c.Isolate(behind.Name)
		ok(t, leader.Cache.Set("k", "v"))
		c.Stop(leaving.Name)
		c.Kill(leader.Name)
		c.Heal()
		c.Start(leader.Name)
		time.Sleep(healTime)
		wantOneWritableCluster(t, c)
		wantGet(t, "k", "v", c.Nodes()...)
	})
}

// Only a member whose removal is uncommitted may hold the newest log, and is worth a wait of 30 s.
func TestDepartedMemberDoesNotDelayRecovery(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 2)
		ok(t, c.Start("x").Cache.WaitReady(ctx))
		ok(t, c.Leader().Cache.Set("k", "v"))
		c.Stop("x")
		c.Isolate("x")
		settle()
		c.Kill("n1")
		c.Start("n1")
		time.Sleep(10 * time.Second)
		wantOneWritableCluster(t, c)
		wantGet(t, "k", "v", c.Nodes()...)
	})
}

// A voter receives its own removal, which is not committed, and restarts. Once the leader has lost its disk, that voter
// holds the only copy of a write, and the third one is unreachable for longer than a node waits to join.
func TestInterruptedLeaveKeepsLog(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(dir))
		leader, behind, leaving := c.Leader(), c.Followers()[0], c.Followers()[1]
		settle()
		c.Isolate(behind.Name)
		ok(t, leader.Cache.Set("k", "v"))
		leaveCtx, cancel := context.WithCancel(ctx)
		left := make(chan error)
		go func() { left <- leaving.Cache.Leave(leaveCtx) }()
		time.Sleep(100 * time.Millisecond) // the removal is appended, and the leader has not stepped down yet
		c.Kill(leader.Name)
		cancel()
		if err := <-left; err == nil {
			t.Fatal("Leave succeeded without a quorum")
		}
		c.Kill(leaving.Name)
		ok(t, os.RemoveAll(filepath.Join(dir, leader.Name)))
		c.Start(leader.Name)
		c.Start(leaving.Name)
		time.Sleep(15 * time.Second)
		c.Heal()
		time.Sleep(healTime)
		wantOneWritableCluster(t, c)
		wantGet(t, "k", "v", c.Nodes()...)
	})
}
