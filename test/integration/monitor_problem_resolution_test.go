package integration

import (
	"fmt"
	"math"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/monitor"
)

// A problem describes the current state: it lasts as long as its cause, and no longer.

// wantPersistent checks that n reports the named problem throughout the next 10 s.
func wantPersistent(t *testing.T, n *imdgotest.Node, name string) {
	t.Helper()
	wantProblem(t, n, name, "")
	for i := range 20 {
		time.Sleep(500 * time.Millisecond)
		if len(problemsNamed(n.Cache, name)) == 0 {
			t.Fatalf("%s stops reporting %s at check %d", n.Name, name, i)
		}
	}
}

// crashAndRestart kills nodes at the same time, restarts them, and waits until all nodes are ready.
func crashAndRestart(c *imdgotest.Cluster, names ...string) {
	for _, name := range names {
		c.Kill(name)
	}
	for _, name := range names {
		c.Start(name)
	}
	c.WaitReady()
}

func TestHealedClusterDoesNotAdviseRecover(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		nodes   int
		restart []string
	}{
		"one of two":   {2, []string{"n1"}},
		"two of four":  {4, []string{"n1", "n2"}},
		"two of three": {3, []string{"n1", "n2"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, test.nodes)
				time.Sleep(maxStatsAge)
				crashAndRestart(c, test.restart...)
				ok(t, c.Node("n1").Cache.Set("k", 1))
				wantResolved(t, c, maxStatsAge, "cluster_leaderless", "quorum_lost", "no_leader", "split_brain")
			})
		})
	}
}

// The surviving voters drop their state one after the other. None counts another survivor as crashed.
func TestLossCountsTheVotersThatHaveCrashed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 5)
		ok(t, c.Node("n5").Cache.Set("k", 1))
		time.Sleep(maxStatsAge)
		crashAndRestart(c, "n1", "n2", "n3")
		time.Sleep(maxStatsAge)
		losses := problemsNamed(c.Node("n1").Cache, "entries_lost")
		if len(losses) != 2 {
			t.Errorf("got %+v, want one loss for each survivor", losses)
		}
		for _, p := range losses {
			if !strings.Contains(p.Text, "3 of the 5 voters") {
				t.Errorf("want 3 of the 5 voters: %s", p.Text)
			}
		}
	})
}

func TestPastLossIsAWarning(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		ok(t, c.Node("n1").Cache.Set("k", 1))
		settle()
		crashAndRestart(c, "n2", "n3")
		check := func(want ...string) {
			t.Helper()
			time.Sleep(maxStatsAge)
			for _, n := range c.Nodes() {
				got := n.Cache.Cluster().Problems()
				isWarning := func(p monitor.Problem, name string) bool { return p.Name == name && !p.Severe }
				if !slices.EqualFunc(got, want, isWarning) {
					t.Errorf("%s reports %+v, want the warnings %v", n.Name, got, want)
				}
			}
		}
		check("entries_lost")
		c.Restart("n1") // only n1's entries_lost event remains
		c.WaitReady()
		check("entries_lost")
		c.Skew("n3", time.Minute)
		ok(t, c.Node("n1").Cache.Cluster().TransferLeadership(ctx, "n1"))
		check("clock_skew", "entries_lost") // a past loss does not hide a current problem
	})
}

func TestQuorumIsNotLostWhileThereIsALeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		n1 := c.Node("n1")
		c.Isolate("n2")
		c.Isolate("n3")
		wantProblem(t, n1, "quorum_lost", "")
		c.Heal()
		c.Isolate("n3") // n1 now waits for n3 in every poll
		for deadline := time.Now().Add(10 * time.Second); n1.Cache.Stats().Leader == ""; {
			time.Sleep(time.Millisecond)
			if time.Now().After(deadline) {
				t.Fatal("no leader was elected")
			}
		}
		if found := problemsNamed(n1.Cache, "quorum_lost"); len(found) > 0 {
			t.Errorf("n1 has a leader, and reports %+v", found)
		}
	})
}

func TestConflictLastsAsLongAsItsCause(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		problem string
		option  imdgo.Option
	}{
		"other seeds":   {"config_mismatch", imdgo.WithMembers("n1", "n2", "n3", "n4")},
		"other service": {"foreign_cluster", imdgo.WithMembers("n3", "n8", "n9")},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart())
				n1 := c.Start("n1")
				c.Start("n2")
				c.Start("n3", test.option)
				wantPersistent(t, n1, test.problem)
				c.Kill("n3")
				wantResolved(t, c, 8*time.Second, test.problem)
			})
		})
	}
}

func TestConflictingMinimumLastsAsLongAsItsCause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAutoscaled(t)
		a.list(3)
		first := a.Start(pod(1))
		a.Start(pod(2))
		a.Start(pod(3), imdgo.WithMinInstances(5))
		wantPersistent(t, first, "config_mismatch")
		a.Kill(pod(3))
		wantResolved(t, a.Cluster, 8*time.Second, "config_mismatch")
	})
}

func TestSplitBrainResolvesWithSecondCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		n1, n2 := c.Node("n1"), c.Node("n2")
		c.Isolate("n1")
		wantProblem(t, n1, "quorum_lost", "")
		ok(t, n1.Cache.Cluster().Recover(ctx))
		c.Heal()
		wantPersistent(t, n2, "split_brain")
		crashAndRestart(c, "n1")
		wantResolved(t, c, maxStatsAge, "split_brain")
	})
}

// A process outside the seeds holds a node's address while DNS is stale, and then exits.
func TestDuplicateAddressResolvesWhenOtherProcessExits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dns := new(fakeResolver)
		dns.set("a", pod(1))
		c := imdgotest.NewCluster(t, 0, imdgotest.WithCacheOptions(imdgo.WithMembers("a"), imdgo.WithResolver(dns)))
		job, a := c.Start(pod(1)), c.Start(pod(2), imdgo.WithAdvertiseAddr("a"))
		wantPersistent(t, a, "config_mismatch")
		c.Kill(job.Name)
		dns.set("a", pod(2))
		c.WaitReady()
		wantResolved(t, c, maxStatsAge, "config_mismatch")
	})
}

// A dead member is reported as unreachable. Its earlier problems are no longer reported, since they may be
// stale.
func TestDeadMemberHasNoOtherProblems(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir1, dir2 := t.TempDir(), t.TempDir() // first, so that they outlive the cluster
		c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart())
		n1 := c.Start("n1", imdgo.WithDataDir(dir1))
		c.Start("n2", imdgo.WithDataDir(dir2))
		c.Start("n3")
		c.WaitReady()
		ok(t, n1.Cache.Cluster().TransferLeadership(ctx, "n1"))
		c.Skew("n3", time.Minute)
		wantProblem(t, n1, "clock_skew", "")
		wantProblem(t, n1, "data_dir_mismatch", "")
		c.Kill("n3")
		wantProblem(t, n1, "member_unreachable", "")
		wantResolved(t, c, maxStatsAge, "clock_skew", "data_dir_mismatch")
	})
}

// Only the leader measures clock offsets, so clock skew is not reported while there is no leader.
func TestLeadersViewIsNotReportedWithoutALeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		n1 := c.Node("n1")
		ok(t, n1.Cache.Cluster().TransferLeadership(ctx, "n2"))
		c.Skew("n1", time.Minute)
		wantProblem(t, n1, "clock_skew", "")
		c.Kill("n2")
		c.Kill("n3")
		wantProblem(t, n1, "quorum_lost", "")
		c.Skew("n1", 0)
		wantResolved(t, c, maxStatsAge, "clock_skew")
	})
}

func TestWritesAreRejectedUntilMapHasSpace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		n1, n2 := c.Node("n1").Cache, c.Node("n2").Cache
		limits := []imdgo.MapOption{imdgo.NoEviction, imdgo.MaxEntries(32)}
		replicated, spread := open[string, int](t, n1, "r", limits...), openPartitioned[int](t, n1, "p", limits...)
		setReplicated := func(key string) error { return replicated.Set(ctx, key, 1) }
		setPartitioned := func(key string) error { return spread.Set(ctx, key, 1) }
		for _, test := range []struct {
			name   string
			set    func(key string) error
			remedy func() error
		}{
			{"r", setReplicated, func() error { return replicated.Delete(ctx, "0") }},
			{"r", setReplicated, func() error { open[string, int](t, n2, "r", imdgo.MaxEntries(40)); return nil }},
			{"r", setReplicated, func() error { return n2.Cluster().Drop(ctx, "r") }},
			{"p", setPartitioned, func() error { return spread.Clear(ctx) }},
			{"p", setPartitioned, func() error {
				openPartitioned[int](t, n2, "p", imdgo.LRU)
				time.Sleep(time.Second) // the partitions may get the option only at the next reconciliation
				return nil
			}},
			{"r", setReplicated, func() error { time.Sleep(time.Minute); return nil }}, // no more writes
		} {
			var err error
			for i := 0; err == nil; i++ {
				err = test.set(fmt.Sprint(i))
			}
			wantErr(t, err, imdgo.ErrFull)
			ok(t, test.set("0")) // replacing an entry needs no space, and resolves nothing
			time.Sleep(maxStatsAge)
			for _, n := range c.Nodes() {
				found := problemsNamed(n.Cache, "writes_rejected")
				if len(found) != 1 || !found[0].Severe || !strings.Contains(found[0].Text, `"`+test.name+`"`) {
					t.Fatalf("%s reports %+v, want one severe problem of the map %s", n.Name, found, test.name)
				}
			}
			ok(t, test.remedy())
			wantResolved(t, c, maxStatsAge, "writes_rejected")
		}
	})
}

func TestPartitionIsNotFullAfterClear(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 1)
		n1 := c.Node("n1")
		m, err := imdgo.OpenPartitionedMap[oneTenant, int](n1.Cache, "tenant", imdgo.MaxEntries(320))
		ok(t, err)
		for i := range oneTenant(100) {
			ok(t, m.Set(ctx, i, 1))
		}
		wantProblem(t, n1, "partition_full", "")
		ok(t, m.Set(ctx, 100, 1)) // no report falls between this eviction and Clear
		ok(t, m.Clear(ctx))
		ok(t, m.Set(ctx, 0, 1))
		wantResolved(t, c, maxStatsAge, "partition_full")
	})
}

// A program may configure the garbage collector after New.
func TestBudgetProblemFollowsTheGarbageCollector(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "off") // the tests may run in a container
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(math.MaxInt64))
	percent := debug.SetGCPercent(-1)
	defer debug.SetGCPercent(percent)
	c, err := imdgo.New()
	ok(t, err)
	before := problemsNamed(c, "memory_budget_unsafe")
	debug.SetGCPercent(100)
	after := problemsNamed(c, "memory_budget_unsafe")
	ok(t, c.Close())
	if len(before) != 1 || len(after) != 0 {
		t.Errorf("got %+v with GOGC=off and %+v afterwards, want one problem and none", before, after)
	}
}
