package integration

import (
	"context"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

// A dead node's partitions move to new leaders, so its last report must no longer count.
func TestMapStatsIgnoreDeadNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		catalog := openPartitioned[string](t, c.Node("n1").Cache, "catalog")
		for i := range 300 {
			ok(t, catalog.Set(ctx, fmt.Sprint(i), "x"))
		}
		time.Sleep(maxStatsAge)
		c.Kill(c.Leader().Name)
		time.Sleep(10 * time.Second) // the dead node is still a member
		for _, n := range c.Nodes() {
			if m := mapInfoOn(t, n, "catalog"); m.Entries != 300 {
				t.Errorf("%s: %d entries", n.Name, m.Entries)
			}
		}
	})
}

// A node's statistics report fits only a few hundred maps. All nodes must choose the same maps, or
// the cluster-wide totals would be incomplete.
func TestStatsSurviveThousandsOfMaps(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		ok(t, openPartitioned[string](t, c.Node("n1").Cache, "a").Set(ctx, "k", "x"))
		for i := range 2500 {
			ok(t, open[string, string](t, c.Node("n2").Cache, fmt.Sprint("map-", i)).Set(ctx, "k", "x"))
		}
		time.Sleep(maxStatsAge)
		for _, n := range c.Nodes() {
			if m := mapInfoOn(t, n, "a"); m.Entries != 1 {
				t.Errorf("%s: %d entries", n.Name, m.Entries)
			}
			for _, m := range n.Cache.Cluster().Members() {
				if m.UsedBytes == 0 {
					t.Errorf("%s has no statistics for %s", n.Name, m.NodeID)
				}
			}
		}
	})
}

// The first partitioned map briefly has no replicas, which must not page an operator.
func TestFirstPartitionedMapRaisesNoSevereProblem(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		time.Sleep(maxStatsAge)
		ok(t, openPartitioned[string](t, c.Node("n1").Cache, "catalog").Set(ctx, "k", "x"))
		for range 50 {
			for _, n := range c.Nodes() {
				for _, p := range n.Cache.Cluster().Problems() {
					if p.Severe {
						t.Fatalf("%s reports %+v", n.Name, p)
					}
				}
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
}

// Partitioned maps have taken their share of the smallest budget. The cluster then removes an unreachable
// node, and the same process rejoins.
func TestNodeWithSmallestBudgetRejoins(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(1<<20),
			imdgo.WithDeadMemberTimeout(5*time.Second)))
		ok(t, openPartitioned[string](t, c.Node("n1").Cache, "catalog").Set(ctx, "k", "x"))
		time.Sleep(maxStatsAge)
		late := c.Followers()[0]
		c.Isolate(late.Name)
		time.Sleep(10 * time.Second)
		c.Heal()
		ready, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		ok(t, late.Cache.WaitReady(ready))
	})
}

// A monitoring system interprets a decreasing counter as a restart and shows a spike.
func TestCountersAreMonotonic(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		cache, last := c.Node("n1").Cache, map[string]float64{}
		after := func(what string, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(what, err)
			}
			c.WaitReady()
			time.Sleep(5 * time.Second)
			for _, m := range cache.Cluster().Metrics() {
				for _, s := range m.Samples {
					values := []float64{s.Value}
					for _, b := range s.Buckets {
						values = append(values, float64(b.Count))
					}
					for i, v := range values {
						key := fmt.Sprint(m.Name, s.Labels, i)
						if m.Type != monitor.Gauge && v < last[key] {
							t.Errorf("after %s, %s decreased from %v to %v", what, key, last[key], v)
						}
						last[key] = v
					}
				}
			}
		}
		var empty *imdgo.Map[int, int]
		for _, name := range []string{"a", "b"} {
			empty, _ = imdgo.OpenMap[int, int](cache, name)
			_, _ = empty.GetOrLoad(t.Context(), 1, func(context.Context, int) (int, error) { return 0, io.EOF })
		}
		m, err := imdgo.OpenPartitionedMap[int, int](cache, "m", imdgo.TTL(time.Second))
		for i := 0; i < 100 && err == nil; i++ {
			err = m.Set(t.Context(), i, i)
		}
		after("entries have expired", err)
		if last["imdgo_expiry_lag_seconds[] 0"] == 0 {
			t.Error("no expiry was measured")
		}
		after("the first write to a map", empty.Set(t.Context(), 1, 1))
		c.Start("n4")
		c.Start("n5")
		after("partitions have moved", nil)
		after("a map was dropped", cache.Cluster().Drop(t.Context(), "m"))
	})
}

// Prometheus rejects a whole scrape if a label is not UTF-8, or if a series appears twice.
func TestLabelsOfMapsWithInvalidNames(t *testing.T) {
	t.Parallel()
	c := newSingleNode(t)
	for _, name := range []string{"caf\xe9", "caf\xe8", "caf\uFFFD", "café"} {
		ok(t, open[string, string](t, c, name).Set(ctx, "k", "x"))
	}
	values := make(map[string]float64)
	for _, m := range c.Cluster().Metrics() {
		for _, s := range m.Samples {
			series := fmt.Sprint(m.Name, s.Labels)
			if _, isSeen := values[series]; isSeen || !utf8.ValidString(series) {
				t.Errorf("the series %q appears twice, or is not UTF-8", series)
			}
			values[series] = s.Value
		}
	}
	if got := values["imdgo_map_entries[{map caf\uFFFD}]"]; got != 3 {
		t.Errorf("the maps that share a label have %v entries, want 3", got)
	}
}
