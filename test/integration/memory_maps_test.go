package integration

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/footprint"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

func tenantMapName(i int) string { return fmt.Sprint("tenant/", i) }

func openTenantMap(c *imdgo.Cache, i int) error {
	_, err := imdgo.OpenMap[string, int](c, tenantMapName(i))
	return err
}

// openTenantMaps opens the maps of the first n tenants.
func openTenantMaps(t *testing.T, c *imdgo.Cache, n int) (maps []*imdgo.Map[string, int]) {
	t.Helper()
	for i := range n {
		maps = append(maps, open[string, int](t, c, tenantMapName(i)))
	}
	return maps
}

func TestOnlyAMapThatIsKnownToBeNewIsRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(16<<20)))
		leader, follower := c.Leader(), c.Followers()[0]
		openTenantMaps(t, follower.Cache, 1000)
		err := openTenantMap(follower.Cache, 1000)
		wantErr(t, err, imdgo.ErrFull)
		wantErrText(t, err, "one map with the tenant in the key")
		_, err = imdgo.OpenPartitionedMap[string, int](follower.Cache, tenantMapName(1000))
		wantErr(t, err, imdgo.ErrFull)
		ok(t, openTenantMap(follower.Cache, 0))

		ok(t, follower.Cache.Cluster().Drop(ctx, tenantMapName(0)))
		ok(t, openTenantMap(follower.Cache, 1000))
		wantErr(t, openTenantMap(follower.Cache, 1001), imdgo.ErrFull)

		c.Delay(leader.Name, follower.Name, 50*time.Millisecond)
		ok(t, open[string, int](t, leader.Cache, tenantMapName(1001)).Set(ctx, "k", 1))
		ok(t, openTenantMap(follower.Cache, 1001)) // the write has not arrived yet

		c.Isolate(follower.Name)
		defer c.Heal()
		ok(t, openTenantMap(follower.Cache, 1002))
		time.Sleep(5 * time.Second)
		wantFasterThan(t, time.Millisecond, func() { ok(t, openTenantMap(follower.Cache, 1003)) })
	})
}

func TestMapsBeyondTheBudgetAreRefused(t *testing.T) {
	testtier.Long(t)
	skipUnderRace(t)
	const budget = 64 << 20
	c := newSingleNode(t, imdgo.WithMemoryBytes(budget))
	before := footprint.Heap()
	n := 0
	for ; n < 4000 && openTenantMap(c, n) == nil; n++ {
		ok(t, open[string, int](t, c, tenantMapName(n)).Set(ctx, "k", n))
	}
	wantErr(t, openTenantMap(c, n), imdgo.ErrFull)
	used := footprint.Heap() - before
	t.Logf("%d maps take %d bytes each", n, used/int64(n))
	if used < budget*3/4 || used > budget*5/4 {
		t.Errorf("%d maps take %d MiB, want about the budget of %d", n, used>>20, budget>>20)
	}
}

func TestStoredMapsOpenAfterARestartWithASmallerBudget(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const stored = 3000
		c := durableCluster(t, t.TempDir(), imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(128<<20)))
		var writes sync.WaitGroup
		for i, m := range openTenantMaps(t, c.Leader().Cache, stored) {
			writes.Go(func() { wantErr(t, m.Set(ctx, "k", i), nil) })
		}
		writes.Wait()
		for _, n := range c.Nodes() {
			c.Stop(n.Name)
		}
		small := imdgo.WithMemoryBytes(16 << 20)
		early := c.Start("n1", small).Cache
		openTenantMaps(t, early, stored) // it has no cluster yet
		late := c.Start("n2", small).Cache
		c.Start("n3", small)
		c.WaitReady()
		open[string, int](t, late, "new in this release")
		for _, cache := range []*imdgo.Cache{early, late} {
			for i, m := range openTenantMaps(t, cache, stored) {
				wantResults(t, result(m.Get("k")), result(i, true))
			}
			wantErr(t, openTenantMap(cache, stored), imdgo.ErrFull)
		}
	})
}

// hasReadsMetric reports whether c exports the reads of the named map.
func hasReadsMetric(c *imdgo.Cache, name string) bool {
	return slices.ContainsFunc(c.Cluster().Metrics(), func(m monitor.Metric) bool {
		return strings.HasSuffix(m.Name, "reads_total") && strings.Contains(fmt.Sprint(m.Samples), name)
	})
}

func TestCountersGoWithADroppedMapAndItsHandles(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSingleNode(t)
		useAndDrop := func(name string) *imdgo.Map[string, int] {
			m := open[string, int](t, c, name)
			wantLoad[int](t, m, "k", loadValue(1), 1)
			wantLoad[int](t, m, "k", loadValue(2), 1)
			ok(t, c.Cluster().Drop(ctx, name))
			return m
		}
		kept := useAndDrop("kept")
		useAndDrop("forgotten")
		eventually(t, "the counters are freed", func() bool {
			time.Sleep(time.Second)
			runtime.GC()
			return !hasReadsMetric(c, "forgotten")
		})
		wantLoad[int](t, kept, "k", loadValue(3), 3)
		stats := c.Stats()
		wantResults(t, result(stats.Hits, stats.Misses), "2 3", result(hasReadsMetric(c, "kept")), "true")
	})
}

func TestDroppedMapsNeitherCountNorStayInMemory(t *testing.T) {
	testtier.Long(t)
	skipUnderRace(t)
	const jobs = 3000
	c := newSingleNode(t, imdgo.WithMemoryBytes(16<<20))
	before := footprint.Heap()
	for i := range jobs {
		ok(t, open[string, int](t, c, tenantMapName(i)).Set(ctx, "k", i))
		ok(t, c.Cluster().Drop(ctx, tenantMapName(i)))
	}
	c.Cluster().Metrics() // visits all maps, as the sampler would within a second
	perMap := (footprint.Heap() - before) / jobs
	t.Logf("a dropped map leaves %d bytes", perMap)
	atMost(t, "bytes per dropped map", perMap, 3<<10)
}
