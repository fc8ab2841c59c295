package scenarios

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// setNumbers stores the numbers below n under their names.
func setNumbers(t *testing.T, m *imdgo.Partitioned[string, int], n int) {
	t.Helper()
	values := make(map[string]int)
	for i := range n {
		values[fmt.Sprint(i)] = i
	}
	ok(t, m.SetMany(ctx, values))
}

func wantLen[K imdgo.Key, V any](t *testing.T, m *imdgo.Partitioned[K, V], want int) {
	t.Helper()
	if n, err := m.Len(ctx); n != want || err != nil {
		t.Fatalf("%d entries, want %d: %v", n, want, err)
	}
}

// Three of five voters crash, and begin another cluster with 16 partitions. The six other nodes had
// 32. Their maps go on, and no waiting write ends up in the partition that had its key before.
func TestSurvivorsJoinAClusterWithOtherPartitions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		for i := range 6 {
			c.Start(fmt.Sprint("m", i))
		}
		c.WaitReady()
		survivor := c.Node("m5").Cache
		old := partitioned[int](t, survivor, "carts")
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
		fresh := partitioned[int](t, c.Node("n1").Cache, "carts")
		eventually(t, "the next cluster takes writes", func() bool { return fresh.Set(ctx, "0", 0) == nil })
		patient, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		var calls sync.WaitGroup
		for i := range 20 {
			calls.Go(func() { _ = old.Set(patient, fmt.Sprint(i), -1) })
			calls.Go(func() { _, _ = old.Read(patient, fmt.Sprint(i), imdgo.Linearizable) })
		}
		time.Sleep(time.Second)
		c.Heal()
		calls.Wait()
		ok(t, patient.Err())
		c.WaitReady()
		time.Sleep(3 * time.Second)
		if now := len(survivor.Cluster().Partitions()); before != 32 || now != 16 {
			t.Fatalf("%d partitions, and %d before", now, before)
		}
		setNumbers(t, old, 100)
		setNumbers(t, fresh, 100)
		wantLen(t, old, 100)
		for _, n := range c.Nodes() {
			if got, err := partitioned[int](t, n.Cache, "carts").GetMany(ctx, "7", "70"); len(got) != 2 {
				t.Errorf("%s reads %v: %v", n.Name, got, err)
			}
		}
	})
}
