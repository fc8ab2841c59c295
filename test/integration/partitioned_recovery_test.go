package integration

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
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

// setNumbers stores the numbers below n, keyed by their decimal form.
func setNumbers(t *testing.T, m *imdgo.PartitionedMap[string, int], n int) {
	t.Helper()
	values := make(map[string]int)
	for i := range n {
		values[fmt.Sprint(i)] = i
	}
	ok(t, m.SetMany(ctx, values))
}

func wantLen[K imdgo.Key, V any](t *testing.T, m *imdgo.PartitionedMap[K, V], want int) {
	t.Helper()
	if n, err := m.Len(ctx); n != want || err != nil {
		t.Fatalf("%d entries, want %d: %v", n, want, err)
	}
}

// Three of five voters crash and bootstrap a new cluster with 8 partitions, while the six other nodes had
// 32. Their map handles keep working, and no pending write lands in its key's previous partition.
func TestSurvivorsJoinClusterWithDifferentPartitionCount(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		for i := range 6 {
			c.Start(fmt.Sprint("m", i))
		}
		c.WaitReady()
		survivor := c.Node("m5").Cache
		old := openPartitioned[int](t, survivor, "carts")
		setNumbers(t, old, 100)
		c.WaitReady()
		time.Sleep(3 * time.Second)
		before := len(survivor.Cluster().Partitions())
		for _, n := range []string{"n1", "n2", "n3"} {
			c.Kill(n)
		}
		c.Isolate("m5")
		for _, n := range []string{"n1", "n2", "n3"} {
			c.Start(n)
		}
		time.Sleep(time.Second)
		fresh := openPartitioned[int](t, c.Node("n1").Cache, "carts")
		eventually(t, "the new cluster accepts writes", func() bool { return fresh.Set(ctx, "0", 0) == nil })
		longCtx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		var calls sync.WaitGroup
		for i := range 20 {
			calls.Go(func() { _ = old.Set(longCtx, fmt.Sprint(i), -1) })
			calls.Go(func() { _, _ = old.GetEntry(longCtx, fmt.Sprint(i), imdgo.Linearizable) })
		}
		time.Sleep(time.Second)
		c.Heal()
		calls.Wait()
		ok(t, longCtx.Err())
		c.WaitReady()
		time.Sleep(3 * time.Second)
		if now := len(survivor.Cluster().Partitions()); before != 32 || now != 8 {
			t.Fatalf("%d partitions, and %d before", now, before)
		}
		setNumbers(t, old, 100)
		setNumbers(t, fresh, 100)
		wantLen(t, old, 100)
		for _, n := range c.Nodes() {
			m := openPartitioned[int](t, n.Cache, "carts")
			imdgotest.Eventually(t, time.Second, func() error { // a replica may lag behind the writer
				if got, err := m.GetMany(ctx, "7", "70"); err != nil || len(got) != 2 {
					return errors.Join(fmt.Errorf("%s reads %v", n.Name, got), err)
				}
				return nil
			})
		}
	})
}

// A majority of voters are lost, and two nodes with replicas of different partitions remain.
func TestRecoverKeepsPartitionsOfAllSurvivors(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, test := range map[string]struct {
		nodes, replicas  int
		durable, restart bool
	}{
		"in memory":       {5, 2, false, false},
		"three replicas":  {5, 3, false, false},
		"on disk":         {5, 2, true, false},
		"after a restart": {5, 2, true, true},
		"automatic":       {4, 2, false, false}, // half of the voters remain
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			opts := []imdgotest.Option{imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(test.replicas))}
			if test.durable {
				opts = append(opts, imdgotest.WithDataDirs(t.TempDir()))
			}
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, test.nodes, opts...)
				carts := func() *imdgo.PartitionedMap[string, int] {
					return openPartitioned[int](t, c.Node("n1").Cache, "m")
				}
				other, dead := "", []string(nil)
				restart := func() {
					c.Kill("n1")
					c.Kill(other)
					c.Start("n1")
					c.Start(other)
				}
				setNumbers(t, carts(), 400)
				time.Sleep(3 * time.Second)
				for _, n := range c.Nodes()[1:] {
					if other == "" && entriesOn(c, "n1", n.Name) > max(entriesOn(c, "n1"), entriesOn(c, n.Name)) {
						other = n.Name
					} else {
						dead = append(dead, n.Name)
					}
				}
				left := entriesOn(c, "n1", other)
				c.Partition([]string{"n1", other}, dead) // otherwise replicas would move between the kills
				for _, n := range dead {
					c.Kill(n)
				}
				c.Heal()
				if test.restart {
					restart()
				}
				time.Sleep(5 * time.Second)
				if test.nodes == 4 {
					c.Start(dead[0])
					c.Start(dead[1])
				} else if c.Node("n1").Cache.Cluster().Recover(ctx) != nil {
					ok(t, c.Node(other).Cache.Cluster().Recover(ctx))
				}
				time.Sleep(5 * time.Second)
				wantLen(t, carts(), left)
				setNumbers(t, carts(), 400)
				c.WaitReady()
				if test.durable {
					restart()
					c.WaitReady()
				}
				wantLen(t, carts(), 400)
			})
		})
	}
}

// entriesOn counts the entries in the partitions with a replica on any of the named nodes.
func entriesOn(c *imdgotest.Cluster, nodes ...string) (entries int) {
	for _, p := range c.Leader().Cache.Cluster().Partitions() {
		if slices.ContainsFunc(p.Replicas, func(id string) bool { return slices.Contains(nodes, id[:2]) }) {
			entries += p.Entries
		}
	}
	return entries
}

// During a recovery, a surviving node has left the old cluster, and crashes before it joins the new one.
func TestSurvivorRestartsDuringRecovery(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 5, imdgotest.WithDataDirs(dir),
			imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(1)))
		setNumbers(t, openPartitioned[int](t, c.Node("n1").Cache, "m"), 400)
		time.Sleep(3 * time.Second)
		left, dead := entriesOn(c, "n1", "n2"), []string{"n3", "n4", "n5"}
		c.Partition([]string{"n1", "n2"}, dead)
		for _, n := range dead {
			c.Kill(n)
		}
		c.Heal()
		time.Sleep(5 * time.Second)
		c.Delay("n1", "n2", 20*time.Millisecond)
		first, other := "n1", "n2"
		if c.Node(first).Cache.Cluster().Recover(ctx) != nil {
			first, other = other, first
			ok(t, c.Node(first).Cache.Cluster().Recover(ctx))
		}
		eventually(t, "the other survivor is between two clusters", func() bool {
			identity, err := os.ReadFile(filepath.Join(dir, other, "identity"))
			return err == nil && !strings.Contains(string(identity), `"cluster"`)
		})
		c.Kill(other)
		c.Start(other)
		time.Sleep(5 * time.Second)
		wantLen(t, openPartitioned[int](t, c.Node(first).Cache, "m"), left)
	})
}
