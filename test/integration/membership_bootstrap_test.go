package integration

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

func TestClusterBootstrapsOnceMajorityHasStarted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 5, imdgotest.WithManualStart())
		first := c.Start("n4")
		time.Sleep(3 * time.Second)
		c.Start("n2")
		time.Sleep(7 * time.Second)
		if role := first.Cache.Stats().Role; role != monitor.RoleJoining {
			t.Errorf("with two of five nodes n4 is %v, want %v", role, monitor.RoleJoining)
		}
		c.Start("n5")
		c.WaitReady()
		ok(t, c.Node("n5").Cache.Set("k", "three of five"))
		for _, name := range []string{"n1", "n3"} {
			time.Sleep(2 * time.Second)
			c.Start(name)
		}
		c.WaitReady()
		wantGet(t, "k", "three of five", c.Nodes()...)
		ok(t, c.Node("n3").Cache.Set("k", "all five"))
		ok(t, c.Converged(ctx))
		wantGet(t, "k", "all five", c.Nodes()...)
	})
}

func TestPartitionedMinorityDoesNotBootstrap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 5, imdgotest.WithManualStart())
		c.Partition([]string{"n1", "n2"}, []string{"n3", "n4", "n5"})
		for _, name := range []string{"n1", "n2", "n3", "n4", "n5"} {
			c.Start(name)
		}
		ok(t, c.Leader().Cache.Set("k", "of the majority"))
		wantErr(t, c.Node("n1").Cache.Set("never", "v"), imdgo.ErrNoLeader)
		for _, name := range []string{"n1", "n2"} {
			if role := c.Node(name).Cache.Stats().Role; role != monitor.RoleJoining {
				t.Errorf("%s is %v, want %v", name, role, monitor.RoleJoining)
			}
		}
		c.Heal()
		c.WaitReady()
		wantGet(t, "k", "of the majority", c.Nodes()...)
		wantGet(t, "never", nil, c.Nodes()...)
	})
}

// n1 is isolated at some point while it bootstraps a cluster with four other nodes. They have promised n1
// not to bootstrap another cluster. They cannot know whether n1 has succeeded, and if it has, its cluster
// may need n5's vote. n2, n3 and n4 must therefore wait for n5: only all four together may abandon n1.
//
// Responses to n1 are delayed, so that each step of its bootstrap takes a while. Successive runs isolate n1
// at successive steps, and the test repeats them until it has seen a run in which the others had to wait.
func TestClusterBootstrapsWithoutUnreachableBootstrapper(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const delay = 100 * time.Millisecond
	const maxRuns = 500 // about one run in 20 isolates n1 at the right moment
	waited, isolateAt, complete := 0, delay, false
	for runs := 0; (waited == 0 || !complete) && runs < maxRuns; runs++ {
		bootstrapped := false
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 5, imdgotest.WithManualStart())
			c.Partition([]string{"n1", "n2"}, []string{"n1", "n3"}, []string{"n1", "n4"}, []string{"n1", "n5"})
			others := []string{"n2", "n3", "n4", "n5"}
			for _, name := range others {
				c.Net().DelayOneWay(name, "n1", delay)
				c.Start(name)
			}
			var log lockedBuffer
			c.Start("n1", imdgo.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
			time.Sleep(isolateAt)
			bootstrapped = log.count("event=cluster_bootstrapped") > 0
			if !bootstrapped {
				c.Partition([]string{"n1"}, []string{"n5"})
				if waitReady(c, 20*time.Second, "n2", "n3", "n4") != nil {
					waited++
				}
				c.Partition([]string{"n1"})
				ok(t, waitReady(c, 20*time.Second, others...))
			}
			c.Heal()
			c.WaitReady()
		})
		isolateAt += delay / 2
		if bootstrapped {
			isolateAt, complete = delay, true
		}
	}
	if waited == 0 {
		t.Error("n2, n3 and n4 never waited for n5")
	}
}

// Nodes bootstrap over slow links. At a random time, one of them is killed and restarted. Often the others
// have promised to bootstrap with it and do not know whether it succeeded. The test covers two rules: a
// response that was sent before a new promise must not cancel that promise, and a node must not wait for a
// cluster that needs the votes of nodes that lost their state.
//
// The random seeds below are ones with which the nodes never became ready if either rule was missing.
func TestClusterBootstrapsWhileNodeRestarts(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for size, seeds := range map[int][]uint64{
		3: {393, 501, 514, 617, 950, 1091, 1210, 1632, 2482},
		5: {491, 749, 1417, 1455, 1943},
	} {
		for _, seed := range seeds {
			t.Run(fmt.Sprint("nodes=", size, ",seed=", *firstSeed+seed), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					bootstrapWithRestart(t, size, rand.New(rand.NewPCG(*firstSeed+seed, 0)))
				})
			})
		}
	}
}

func bootstrapWithRestart(t *testing.T, size int, random *rand.Rand) {
	c := imdgotest.NewCluster(t, size, imdgotest.WithManualStart())
	name := func(i int) string { return fmt.Sprint("n", i%size+1) }
	for i := range size {
		for j := range i {
			if random.IntN(2) == 0 {
				c.Delay(name(i), name(j), time.Duration(random.IntN(80))*time.Millisecond)
			}
		}
	}
	for i := range size {
		c.Start(name(i))
	}
	sleepRandom(random, 900*time.Millisecond)
	victim := 0 // the first seed node coordinates the bootstrap
	if random.IntN(3) == 0 {
		victim = random.IntN(size)
	}
	if random.IntN(2) == 0 {
		c.Cut(name(victim), name(victim+1))
		sleepRandom(random, 100*time.Millisecond)
	}
	c.Kill(name(victim))
	sleepRandom(random, 100*time.Millisecond)
	c.Heal()
	c.Start(name(victim))
	short, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	for _, n := range c.Nodes() {
		if err := n.Cache.WaitReady(short); err != nil {
			t.Fatalf("after restarting %s, %s did not become ready: %v", name(victim), n.Name, err)
		}
	}
}

// The nodes start at random times while links fail and heal.
func TestExactlyOneClusterBootstraps(t *testing.T) {
	t.Parallel()
	for _, size := range []int{3, 5} {
		t.Run(fmt.Sprint("nodes=", size), func(t *testing.T) {
			forEachSeed(t, 30, func(t *testing.T, random *rand.Rand) { bootstrapWithFaults(t, size, random) })
		})
	}
}

func bootstrapWithFaults(t *testing.T, size int, random *rand.Rand) {
	var log lockedBuffer
	c := imdgotest.NewCluster(t, size, imdgotest.WithManualStart(),
		imdgotest.WithCacheOptions(imdgo.WithLogger(slog.New(slog.NewTextHandler(&log, nil)))))
	for _, i := range random.Perm(size) {
		name := fmt.Sprint("n", i+1)
		for range random.IntN(size) {
			if other := fmt.Sprint("n", 1+random.IntN(size)); random.IntN(2) == 0 {
				c.Cut(name, other)
			} else {
				c.CutOneWay(name, other)
			}
		}
		c.Start(name)
		sleepRandom(random, 3*time.Second)
		if random.IntN(3) == 0 {
			c.Heal()
		}
	}
	sleepRandom(random, 10*time.Second)
	c.Heal()
	c.WaitReady()
	leader := c.Leader().Cache.Stats().NodeID
	if err := c.Node("n1").Cache.Set("a", "b"); err != nil {
		t.Error(err)
	}
	if err := c.Converged(t.Context()); err != nil {
		t.Error(err)
	}
	for _, n := range c.Nodes() {
		if s := n.Cache.Stats(); s.Leader != leader {
			t.Errorf("%s follows %q, want %q", n.Name, s.Leader, leader)
		}
		if v, _ := n.Cache.Get("a"); v != "b" {
			t.Errorf("%s is missing the entry written on n1", n.Name)
		}
	}
	if n := log.count("event=cluster_bootstrapped"); n != 1 {
		t.Errorf("%d clusters were bootstrapped, want 1:\n%s", n, &log)
	}
}
