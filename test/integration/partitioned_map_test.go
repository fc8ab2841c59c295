package integration

import (
	"context"
	"errors"
	"fmt"
	"maps"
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

type partitionedMaps []*imdgo.PartitionedMap[string, string]

// openPartitionedOnAll opens a partitioned map on all nodes of a cluster.
func openPartitionedOnAll(t *testing.T, c *imdgotest.Cluster, opts ...imdgo.MapOption) (maps partitionedMaps) {
	t.Helper()
	for _, n := range c.Nodes() {
		m, err := imdgo.OpenPartitionedMap[string, string](n.Cache, "m", opts...)
		if err != nil {
			t.Fatal(err)
		}
		maps = append(maps, m)
	}
	return maps
}

func TestPartitionedMapOnEveryNode(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	for _, nodes := range []int{1, 3, 5} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, c := t.Context(), imdgotest.NewCluster(t, nodes)
				all, want := openPartitionedOnAll(t, c), make(map[string]string)
				for i := range 100 {
					k, v := fmt.Sprint("key", i), fmt.Sprint("value", i)
					want[k] = v
					ok(t, all[i%nodes].Set(ctx, k, v))
					if got, err := all[i%nodes].Get(ctx, k); got != v || err != nil {
						t.Errorf("Get = %q, %v right after writing %q", got, err, v)
					}
				}
				time.Sleep(time.Second) // until all replicas have caught up
				for i, m := range all {
					got, err := m.GetMany(ctx, slices.Collect(maps.Keys(want))...)
					ok(t, err)
					if !maps.Equal(got, want) {
						t.Errorf("node %d: GetMany returned %d entries, want %d", i, len(got), len(want))
					}
					if n, err := m.Len(ctx); n != len(want) || err != nil {
						t.Errorf("node %d counts %d entries, %v", i, n, err)
					}
					found := make(map[string]string)
					for item, err := range m.All(ctx) {
						ok(t, err)
						found[item.Key] = item.Value
					}
					if !maps.Equal(found, want) {
						t.Errorf("node %d finds %d entries, want %d", i, len(found), len(want))
					}
				}
				ok(t, all[0].Clear(ctx))
				if n, err := all[0].Len(ctx); n != 0 || err != nil {
					t.Errorf("after Clear, Len = %d, %v", n, err)
				}
			})
		})
	}
}

func TestPartitionedEntriesExpire(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), imdgotest.NewCluster(t, 3)
		all := openPartitionedOnAll(t, c, imdgo.TTL(time.Minute))
		ok(t, all[0].Set(ctx, "a", "v"))
		ok(t, all[1].Set(ctx, "b", "v", imdgo.TTL(0)))
		time.Sleep(30 * time.Second)
		for i, m := range all {
			if ttl, err := m.TTL(ctx, "a"); ttl < 29*time.Second || ttl > 31*time.Second || err != nil {
				t.Errorf("after 30 s of 60, node %d: TTL = %v, %v", i, ttl, err)
			}
			if ttl, err := m.TTL(ctx, "b"); ttl != 0 || err != nil {
				t.Errorf("node %d: TTL = %v, %v, want 0", i, ttl, err)
			}
		}
		if found, err := all[2].Expire(ctx, "b", time.Second); !found || err != nil {
			t.Errorf("Expire = %v, %v", found, err)
		}
		if found, err := all[2].Persist(ctx, "a"); !found || err != nil {
			t.Errorf("Persist = %v, %v", found, err)
		}
		time.Sleep(2 * time.Minute)
		for i, m := range all {
			if _, err := m.Get(ctx, "b"); !errors.Is(err, imdgo.ErrNotFound) {
				t.Errorf("node %d: Get of an expired entry = %v, want ErrNotFound", i, err)
			}
			if _, err := m.Get(ctx, "a"); err != nil {
				t.Errorf("node %d cannot read an entry without a TTL: %v", i, err)
			}
			if n, err := m.Len(ctx); n != 1 || err != nil {
				t.Errorf("node %d counts %d entries, %v", i, n, err)
			}
		}
	})
}

func TestNameBelongsToOneKindOfMap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), imdgotest.NewCluster(t, 3)
		all := openPartitionedOnAll(t, c)
		ok(t, all[0].Set(ctx, "k", "v"))
		ok(t, c.Nodes()[1].Cache.WaitReady(ctx))
		if _, err := imdgo.OpenMap[string, string](c.Nodes()[1].Cache, "m"); !errors.Is(err, imdgo.ErrMapMismatch) {
			t.Errorf("OpenMap of a partitioned map = %v, want ErrMapMismatch", err)
		}
		if _, err := imdgo.OpenPartitionedMap[int, string](c.Nodes()[0].Cache, "m"); !errors.Is(err,
			imdgo.ErrMapMismatch) || !strings.Contains(err.Error(), "string keys") {
			t.Errorf("OpenPartitionedMap with another key type = %v, want ErrMapMismatch", err)
		}
		if _, err := imdgo.OpenPartitionedMap[string, any](c.Nodes()[0].Cache, ""); !errors.Is(err, imdgo.ErrInvalid) {
			t.Errorf("OpenPartitionedMap without a name = %v, want ErrInvalid", err)
		}

		ok(t, c.Nodes()[0].Cache.Cluster().Drop(ctx, "m"))
		replicated, err := imdgo.OpenMap[string, string](c.Nodes()[0].Cache, "m")
		ok(t, err)
		ok(t, replicated.Set(ctx, "k", "v"))
		if err := all[0].Set(ctx, "k", "v"); !errors.Is(err, imdgo.ErrMapMismatch) {
			t.Errorf("Set after a replicated map took the name = %v, want ErrMapMismatch", err)
		}
		if _, err := imdgo.OpenPartitionedMap[string, string](c.Nodes()[0].Cache, "m"); !errors.Is(err,
			imdgo.ErrMapMismatch) {
			t.Errorf("OpenPartitionedMap of a replicated map = %v, want ErrMapMismatch", err)
		}
		ok(t, c.Nodes()[0].Cache.Cluster().Drop(ctx, "m"))
		ok(t, all[0].Set(ctx, "new", "v"))
		if n, err := all[0].Len(ctx); n != 1 || err != nil {
			t.Errorf("after Drop and a write, the map has %d entries, %v", n, err)
		}
	})
}

type groupedKey string

func (g groupedKey) PartitionKey() string { return string(g[:1]) }

func TestKeysWithOnePartitionKeyAreWrittenTogether(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		m, err := imdgo.OpenPartitionedMap[groupedKey, int](c.Nodes()[0].Cache, "m", imdgo.MaxEntries(32),
			imdgo.NoEviction)
		ok(t, err)
		ok(t, m.Set(t.Context(), "a", 0))
		values := make(map[groupedKey]int)
		for i := range 4 {
			values[groupedKey(fmt.Sprint("a", i))] = i
		}
		if err := m.SetMany(t.Context(), values); !errors.Is(err, imdgo.ErrFull) ||
			errors.As(err, new(*imdgo.PartialError[groupedKey])) {
			t.Errorf("SetMany of five values into a partition that holds four: %v", err)
		}
		if n, err := m.Len(t.Context()); n != 1 || err != nil {
			t.Errorf("%d of them were written, %v", n-1, err)
		}
	})
}

func TestPartialErrorNamesTheKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 1)
		m, err := imdgo.OpenPartitionedMap[string, string](c.Nodes()[0].Cache, "m", imdgo.MaxEntries(8),
			imdgo.NoEviction)
		ok(t, err)
		for i := range 8 { // each partition holds one entry
			if err := m.Set(t.Context(), fmt.Sprint("old", i), "v"); err != nil && !errors.Is(err, imdgo.ErrFull) {
				t.Fatal(err)
			}
		}
		values := make(map[string]string)
		for i := range 16 {
			values[fmt.Sprint("new", i)] = "w"
		}
		err = m.SetMany(t.Context(), values)
		var partial *imdgo.PartialError[string]
		if !errors.As(err, &partial) || !errors.Is(err, imdgo.ErrFull) {
			t.Fatalf("SetMany = %v, want a PartialError with ErrFull", err)
		}
		for key := range values {
			_, err := m.Get(context.Background(), key)
			if _, failed := partial.Failed[key]; failed == (err == nil) {
				t.Errorf("%s: listed as failed = %v, but Get returns %v", key, failed, err)
			}
		}
	})
}

func TestOneNodeLoadsAMissingValue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), imdgotest.NewCluster(t, 3)
		all := openPartitionedOnAll(t, c)
		ok(t, all[0].Set(ctx, "other", "v"))
		var loads atomic.Int32
		var callers sync.WaitGroup
		for i := range 30 {
			callers.Go(func() {
				v, err := all[i%3].GetOrLoad(ctx, "k", func(context.Context, string) (string, error) {
					time.Sleep(2 * time.Second) // longer than a lease lasts without renewal
					return fmt.Sprint("loaded ", loads.Add(1)), nil
				})
				if v != "loaded 1" || err != nil {
					t.Errorf("GetOrLoad = %q, %v", v, err)
				}
			})
		}
		callers.Wait()
		if v, err := all[1].GetEntry(ctx, "k", imdgo.Linearizable); v.Value != "loaded 1" || err != nil {
			t.Errorf("the stored value is %q, %v", v.Value, err)
		}
	})
}

// The first node to use a partitioned map sets the partition count, even if it is not the leader.
func TestFirstUserSetsPartitionCount(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 2)
		c.Start("late", imdgo.WithPartitionCount(12))
		c.WaitReady()
		m, err := imdgo.OpenPartitionedMap[int, int](c.Node("late").Cache, "m")
		ok(t, err)
		for i := range 100 {
			ok(t, m.Set(t.Context(), i, i))
		}
		c.WaitReady()
		if n, err := m.Len(t.Context()); n != 100 || len(c.Leader().Cache.Cluster().Partitions()) != 12 {
			t.Errorf("%d entries in %d partitions: %v", n, len(c.Leader().Cache.Cluster().Partitions()), err)
		}
	})
}
