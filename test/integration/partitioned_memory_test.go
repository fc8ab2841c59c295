package integration

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// partitionList matches the partition IDs in the text of a problem.
var partitionList = regexp.MustCompile(`partitions? \d`)

// wantPartitionProblem waits until the nodes have exchanged statistics, and checks that all of them report
// the named problem, or that none does if want is false.
func wantPartitionProblem(t *testing.T, c *imdgotest.Cluster, name string, want bool) {
	t.Helper()
	time.Sleep(3 * time.Second)
	for _, n := range c.Nodes() {
		if all := fmt.Sprint(n.Cache.Cluster().Problems()); strings.Contains(all, name) != want {
			t.Fatalf("%s reports %s; want %s: %v", n.Name, all, name, want)
		} else if want && !partitionList.MatchString(all) {
			t.Fatalf("got %s, want a problem that names the partitions", all)
		}
	}
}

func TestAddingANodeEvictsNothing(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 5, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(8<<20), imdgo.WithZone("a")))
		m := openPartitioned[[]byte](t, c.Node("n1").Cache, "m")
		for i := range 3000 {
			ok(t, m.Set(ctx, fmt.Sprint(i), make([]byte, 4000)))
		}
		wantPartitionProblem(t, c, "partition_", false)
		before, err := m.Len(ctx)
		if err != nil || before > 2500 {
			t.Fatalf("%d entries, so the nodes are not full: %v", before, err)
		}
		for i := range 4 {
			c.Start(fmt.Sprint("b", i), imdgo.WithZone("b"))
			c.WaitReady()
			wantPartitionProblem(t, c, "partition_zone_dependent", i < 3) // zone b needs four nodes
			wantLen(t, m, before)
		}
		c.Start("small", imdgo.WithZone("c"), imdgo.WithMemoryBytes(2<<20))
		c.WaitReady()
		time.Sleep(3 * time.Second)
		wantLen(t, m, before)
		checkBudgets(t, c)
	})
}

// NoEviction entries completely fill four nodes. Two nodes can hold only one replica of each partition.
func TestScaleInWithNoEviction(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, steps := range map[string][][]string{"one by one": {{"n4"}, {"n3"}}, "together": {{"n3", "n4"}}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 4, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(8<<20)))
				locks, stored := openPartitioned[[]byte](t, c.Node("n1").Cache, "locks", imdgo.NoEviction), 0
				for i := range 1200 {
					if err := locks.Set(ctx, fmt.Sprint(i), make([]byte, 4000)); err != nil {
						wantErr(t, err, imdgo.ErrFull)
					} else {
						stored++
					}
				}
				for _, nodes := range steps {
					var stopping sync.WaitGroup
					for _, n := range nodes {
						stopping.Go(func() { c.Stop(n) })
					}
					stopping.Wait()
					c.WaitReady()
					wantLen(t, locks, stored)
					checkBudgets(t, c)
					wantPartitionProblem(t, c, "partition_out_of_memory", true)
				}
				for _, m := range c.Node("n1").Cache.Cluster().Members() {
					if !strings.Contains(m.StopBlocker, "NoEviction") {
						t.Errorf("%s: StopBlocker = %q, want it to mention NoEviction", m.Address, m.StopBlocker)
					}
				}
				for _, n := range []string{"n3", "n4", "n5"} {
					c.Start(n)
				}
				c.WaitReady()
				wantPartitionProblem(t, c, "partition_", false)
				wantLen(t, locks, stored)
			})
		})
	}
}

// oneTenant is a key type whose keys all belong to one tenant, and so to one partition.
type oneTenant int

func (oneTenant) PartitionKey() string { return "tenant" }

// One partition holds all entries. Without borrowing memory, a node gets 1.75 MiB for its four replicas, so
// that partition would hold only about 100 values.
func TestLargeTenantUsesFreeMemory(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, policy := range []imdgo.MapOption{imdgo.LRU, imdgo.NoEviction} {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 4, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(8<<20)))
			m, err := imdgo.OpenPartitionedMap[oneTenant, []byte](c.Node("n1").Cache, "tenant", policy)
			ok(t, err)
			for i := range oneTenant(300) {
				ok(t, m.Set(ctx, i, make([]byte, 4000)))
			}
			wantPartitionProblem(t, c, "partition_full", false)
			for _, n := range []string{"n2", "n3", "n4"} { // the large partition must move as a whole
				c.Kill(n)
				c.Start(n)
				c.WaitReady()
			}
			wantLen(t, m, 300)
			for i := range oneTenant(1000) {
				if err := m.Set(ctx, i, make([]byte, 4000)); err != nil {
					wantErr(t, err, imdgo.ErrFull)
				}
				checkBudgets(t, c)
			}
			wantPartitionProblem(t, c, "partition_full", true)
			if policy == imdgo.NoEviction {
				ok(t, m.Clear(ctx))
				wantPartitionProblem(t, c, "partition_full", false)
			}
			others := openPartitioned[[]byte](t, c.Node("n1").Cache, "others", imdgo.NoEviction)
			for i := range 400 { // the other partitions reclaim their memory
				ok(t, others.Set(ctx, fmt.Sprint(i), make([]byte, 4000)))
				checkBudgets(t, c)
			}
		})
	}
}

// After a recovery, the new leader divides the memory among the partitions before any replica has reported
// the size of the tenant's partition.
func TestLargeTenantSurvivesRecover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(8<<20)))
		tenant := func(n *imdgotest.Node) *imdgo.PartitionedMap[oneTenant, []byte] {
			m, err := imdgo.OpenPartitionedMap[oneTenant, []byte](n.Cache, "tenant")
			ok(t, err)
			return m
		}
		for i := range oneTenant(250) {
			ok(t, tenant(c.Node("n1")).Set(ctx, i, make([]byte, 4000)))
		}
		time.Sleep(3 * time.Second)
		nodes := c.Nodes()
		slices.SortFunc(nodes, func(a, b *imdgotest.Node) int { return entriesOn(c, b.Name) - entriesOn(c, a.Name) })
		c.Isolate(nodes[0].Name)
		c.Isolate(nodes[1].Name)
		c.Kill(nodes[1].Name)
		c.Kill(nodes[2].Name)
		c.Heal()
		time.Sleep(5 * time.Second)
		ok(t, nodes[0].Cache.Cluster().Recover(ctx))
		time.Sleep(3 * time.Second)
		wantLen(t, tenant(nodes[0]), 250)
	})
}

// Each of two nodes is full of NoEviction entries that have no other replica, so neither can take over the
// other's partitions.
func TestCloseReportsLostPartitions(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 2,
			imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(8<<20), imdgo.WithReplicationFactor(1)))
		locks := openPartitioned[[]byte](t, c.Node("n1").Cache, "locks", imdgo.NoEviction)
		for i := range 200 {
			if err := locks.Set(ctx, fmt.Sprint(i), make([]byte, 20_000)); err != nil {
				wantErr(t, err, imdgo.ErrFull)
			}
		}
		err := c.Node("n2").Cache.Close()
		wantErr(t, err, context.DeadlineExceeded)
		if !strings.Contains(err.Error(), "last replicas") {
			t.Errorf("the error does not name the loss: %v", err)
		}
		c.Stop("n2")
	})
}
