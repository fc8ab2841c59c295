package integration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// loadingMap is what a storm needs of both kinds of maps.
type loadingMap interface {
	GetOrLoad(context.Context, int64, func(context.Context, int64) (string, error),
		...imdgo.WriteOption) (string, error)
	GetOrLoadMany(context.Context, []int64, func(context.Context, []int64) (map[int64]string, error),
		...imdgo.WriteOption) (map[int64]string, error)
	GetEntry(context.Context, int64, ...imdgo.ReadOption) (imdgo.Entry[string], error)
	Set(context.Context, int64, string, ...imdgo.WriteOption) error
	Delete(context.Context, ...int64) error
}

// A storm is a stream of loads on a fleet.
type storm struct {
	pods, egress    int
	rtt             time.Duration
	perSecond, size int
	keysPerCall     int   // if not 0, the storm calls GetOrLoadMany
	refreshedKeys   int64 // if not 0, it reads only this many keys, which are always due for a refresh
	partitioned     bool
	only            func(*fleet) *instance // the pod that loads; nil for all
	slowIngress     int                    // the bytes per second that one follower receives
}

// setUp starts the fleet, and returns the map on each pod.
func (s storm) setUp(t *testing.T) (*fleet, map[*instance]loadingMap) {
	f := newFleet(t, s.pods, podBudget)
	opts := []imdgo.MapOption{imdgo.TTL(time.Hour)}
	if s.refreshedKeys != 0 {
		opts = append(opts, imdgo.RefreshAfter(500*time.Millisecond))
	}
	maps := make(map[*instance]loadingMap)
	for _, p := range f.instances {
		if s.partitioned {
			m, err := imdgo.OpenPartitionedMap[int64, string](p.Cache, "storm", opts...)
			ok(t, err)
			maps[p] = m
		} else {
			maps[p] = open[int64, string](t, p.Cache, "storm", opts...)
		}
		ok(t, maps[p].Set(ctx, 0, ""))
	}
	for key := int64(-20); key < s.refreshedKeys; key++ {
		ok(t, maps[f.instances[0]].Set(ctx, key, "old"))
	}
	f.setLinks(s.rtt, s.egress)
	for _, p := range f.instances {
		f.Net().LimitBandwidth(p.Name, s.egress, s.egress)
	}
	f.Net().LimitBandwidth(f.follower().Name, s.egress, cmp.Or(s.slowIngress, s.egress))
	return f, maps
}

func (s storm) start(f *fleet, maps map[*instance]loadingMap) (stop func() *latencies) {
	pods := f.instances
	if s.only != nil {
		pods = []*instance{s.only(f)}
	}
	value := strings.Repeat("x", s.size)
	return callAtRate(s.perSecond, func() error {
		m := maps[pods[rand.N(len(pods))]]
		if s.keysPerCall == 0 {
			key := f.lastKey.Add(1)
			if s.refreshedKeys != 0 {
				key %= s.refreshedKeys
			}
			_, err := m.GetOrLoad(ctx, key, func(context.Context, int64) (string, error) { return value, nil })
			return err
		}
		rows := f.batch(s.keysPerCall, s.size)
		var keys []int64
		for key := range rows {
			keys = append(keys, key)
		}
		_, err := m.GetOrLoadMany(ctx, keys, func(context.Context, []int64) (map[int64]string, error) {
			return rows, nil
		})
		return err
	})
}

// unstored returns how many loaded values the fleet has skipped, and how many it failed to store otherwise.
func (f *fleet) unstored() (skipped, failed uint64) {
	for _, n := range f.Nodes() {
		stats := n.Cache.Stats()
		skipped += stats.SkippedStores
		failed += stats.LoadStoreErrors - stats.SkippedStores
	}
	return skipped, failed
}

// Each storm loads values at least twice as fast as they can be replicated.
func TestMissStormDoesNotDelayInvalidations(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const fast, slow = gigabit / 10, gigabit / 50
	for name, s := range map[string]storm{
		"3 pods":        {pods: 3, egress: slow, perSecond: 280, size: 10_000},
		"10 pods":       {pods: 10, egress: fast, perSecond: 280, size: 10_000},
		"30 pods":       {pods: 30, egress: fast, perSecond: 300, size: 10_000},
		"on the leader": {pods: 5, egress: slow, perSecond: 280, size: 10_000, only: (*fleet).leader},
		"on a follower": {pods: 3, egress: slow, perSecond: 600, size: 10_000, only: (*fleet).follower},
		"small values":  {pods: 5, egress: slow / 2, perSecond: 1500, size: 400},
		"large values":  {pods: 10, egress: fast, perSecond: 6, size: 1_000_000},
		"batches":       {pods: 10, egress: fast, perSecond: 1, size: 10_000, keysPerCall: 500},
		"flood":         {pods: 10, egress: 2 * slow, perSecond: 20, size: 10_000, keysPerCall: 50},
		"refreshes":     {pods: 5, egress: slow, perSecond: 280, size: 10_000, refreshedKeys: 500},
		"partitioned":   {pods: 5, egress: slow, perSecond: 500, size: 20_000, partitioned: true},
		"distant":       {pods: 10, egress: fast, perSecond: 280, size: 10_000, rtt: 80 * time.Millisecond},
		"slow follower": {pods: 3, egress: gigabit, perSecond: 500, size: 10_000, slowIngress: 1_000_000},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "3 pods" && name != "slow follower" {
				testtier.Long(t)
			}
			s.rtt = max(s.rtt, time.Millisecond)
			synctest.Test(t, s.checkInvalidations)
		})
	}
}

func (s storm) checkInvalidations(t *testing.T) {
	f, maps := s.setUp(t)
	stop := s.start(f, maps)
	var lastKey atomic.Int64
	stopDeletes := callAtRate(3, func() error {
		key := lastKey.Add(-1)
		if err := maps[f.instances[int(-key)%s.pods]].Delete(ctx, key); err != nil {
			return err
		}
		awaitRemoval(maps, key)
		return nil
	})
	time.Sleep(6 * time.Second)
	deletes := stopDeletes()
	atMost(t, "failed loads", stop().failed, 0)
	atMost(t, "failed deletes", deletes.failed, 0)
	atMost(t, "time until no pod has a deleted key", deletes.percentile(100), time.Second)
	time.Sleep(6 * time.Second)
	skipped, failed := f.unstored()
	t.Logf("deletes: %v; %d of %d stores skipped", deletes, skipped, f.lastKey.Load())
	if skipped == 0 || failed > 0 {
		t.Errorf("%d stores were skipped and %d failed, want some and none", skipped, failed)
	}
}

// awaitRemoval waits until none of the maps has the key, for at most about a minute.
func awaitRemoval(maps map[*instance]loadingMap, key int64) {
	var wg sync.WaitGroup
	for _, m := range maps {
		wg.Go(func() {
			for range 6000 {
				if _, err := m.GetEntry(ctx, key); errors.Is(err, imdgo.ErrNotFound) {
					return
				}
				time.Sleep(10 * time.Millisecond)
			}
		})
	}
	wg.Wait()
}

func TestIdleLinkSkipsNoStore(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, s := range map[string]storm{
		"all pods":     {perSecond: 100, size: 10_000},
		"one follower": {perSecond: 80, size: 10_000, only: (*fleet).follower},
		"small values": {perSecond: 1000, size: 100, only: (*fleet).follower},
		"100 kB":       {perSecond: 8, size: 100_000},
		"large values": {perSecond: 1, size: 400_000},
		"batches":      {perSecond: 1, size: 10_000, keysPerCall: 100},
		"partitioned":  {perSecond: 100, size: 10_000, partitioned: true},
		// Over a distance, these are more than one batch per round trip.
		"burst":     {perSecond: 200, size: 10_000},
		"ten pods":  {perSecond: 280, size: 10_000, pods: 10},
		"big batch": {perSecond: 1, size: 10_000, keysPerCall: 150, only: (*fleet).follower},
	} {
		for _, rtt := range []time.Duration{time.Millisecond, 80 * time.Millisecond, 240 * time.Millisecond} {
			t.Run(fmt.Sprint(name, "/", rtt), func(t *testing.T) {
				if name != "all pods" {
					testtier.Long(t)
				}
				s.pods = max(s.pods, 3)
				s.egress = gigabit
				s.rtt = rtt
				synctest.Test(t, s.checkAllStored)
			})
		}
	}
}

func (s storm) checkAllStored(t *testing.T) {
	f, maps := s.setUp(t)
	leader := f.leader()
	stopWrites := callAtRate(20, func() error { return leader.m.Set(ctx, 0, "") })
	stop := s.start(f, maps)
	time.Sleep(5 * time.Second)
	stop()
	time.Sleep(20 * time.Second) // longer than a store may wait
	stopWrites()
	f.setLinks(0, 0)
	skipped, failed := f.unstored()
	atMost(t, "values that were not stored", skipped+failed, 0)
	for key := range f.lastKey.Load() {
		_, err := maps[leader].GetEntry(ctx, key+1)
		ok(t, err)
	}
}

// The values exceed the memory for stores that outlast their callers, but one call holds them all anyway.
func TestIdleLinkStoresAllOfHugeLoad(t *testing.T) {
	testtier.Long(t)
	synctest.Test(t, func(t *testing.T) {
		s := storm{pods: 3, egress: gigabit, rtt: time.Millisecond, perSecond: 1, size: 10_000, keysPerCall: 6000,
			only: (*fleet).follower}
		f, maps := s.setUp(t)
		stop := s.start(f, maps)
		time.Sleep(time.Millisecond)
		stop()
		time.Sleep(5 * time.Second)
		skipped, failed := f.unstored()
		atMost(t, "values that were not stored", skipped+failed, 0)
	})
}

// With a skewed distribution, pods also wait for the leases of values that are then skipped.
func TestColdStartStoresPopularKeys(t *testing.T) {
	testtier.Long(t)
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 10, podBudget)
		f.setLinks(time.Millisecond, gigabit/10)
		value := strings.Repeat("x", 10_000)
		var mu sync.Mutex
		zipf := rand.NewZipf(rand.New(rand.NewPCG(1, 2)), 1.01, 5, 10_000)
		keys := make(map[int64]bool)
		var queries atomic.Int64
		stop := callAtRate(800, func() error {
			mu.Lock()
			key := int64(zipf.Uint64())
			keys[key] = true
			mu.Unlock()
			_, err := f.instances[rand.N(10)].m.GetOrLoad(ctx, key, func(context.Context, int64) (string, error) {
				queries.Add(1)
				time.Sleep(5 * time.Millisecond)
				return value, nil
			})
			return err
		})
		time.Sleep(10 * time.Second)
		calls := stop()
		atMost(t, "failed calls", calls.failed, 0)
		atMost(t, "slowest call", calls.percentile(100), 500*time.Millisecond)
		// If all stores wait in one queue, and none is skipped, it is 1.53.
		atMost(t, "queries per key", float64(queries.Load())/float64(len(keys)), 1.5)
	})
}

func TestUnresponsiveFollowerDoesNotStopStores(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := storm{pods: 3, egress: gigabit, rtt: time.Millisecond, perSecond: 100, size: 10_000, only: (*fleet).leader}
		f, maps := s.setUp(t)
		f.Isolate(f.follower().Name)
		stop := s.start(f, maps)
		time.Sleep(6 * time.Second)
		atMost(t, "p75 of misses", stop().percentile(75), 10*time.Millisecond)
		skipped, failed := f.unstored()
		atMost(t, "values that were not stored", skipped+failed, 0)
	})
}

// Explicit writes at four times the capacity of the link build a queue of 15 s, unless the leader drops those
// whose callers have given up.
func TestLeaderDropsOverdueWrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, podBudget)
		leader := f.leader()
		ok(t, leader.m.Set(ctx, -1, "old"))
		f.setLinks(time.Millisecond, 2_000_000)
		stop := callAtRate(40, func() error {
			ctx, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			defer cancel()
			return leader.m.SetMany(ctx, f.batch(1, 100_000))
		})
		time.Sleep(5 * time.Second)
		stop()
		start := time.Now()
		ok(t, leader.m.Delete(ctx, -1))
		atMost(t, "time to delete", time.Since(start), time.Second)
	})
}

// A Delete overtakes the waiting stores, which must not bring the keys back. Nor may the removal of a row that a
// refresh no longer finds be skipped.
func TestRemovalsWinDuringMissStorm(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := storm{pods: 3, egress: gigabit / 50, rtt: time.Millisecond, perSecond: 1, size: 10_000, keysPerCall: 100,
			only: (*fleet).follower}
		f, maps := s.setUp(t)
		p := f.follower()
		refreshed := open[int64, string](t, p.Cache, "refreshed", imdgo.TTL(time.Hour), imdgo.RefreshAfter(time.Second))
		ok(t, refreshed.Set(ctx, 0, "old"))
		time.Sleep(2 * time.Second)
		stop := s.start(f, maps)
		time.Sleep(150 * time.Millisecond)
		_, err := refreshed.GetOrLoad(ctx, 0, func(context.Context, int64) (string, error) {
			return "", imdgo.ErrNotFound
		})
		ok(t, err)
		var keys []int64
		for key := range f.lastKey.Load() {
			keys = append(keys, key+1)
		}
		ok(t, maps[f.leader()].Delete(ctx, keys...))
		stop()
		time.Sleep(10 * time.Second)
		for _, key := range keys {
			_, err := maps[p].GetEntry(ctx, key)
			wantErr(t, err, imdgo.ErrNotFound)
		}
		atMost(t, "entries without a row", refreshed.Len(), 0)
		if p.Cache.Stats().DiscardedLoads == 0 {
			t.Error("the Delete overtook no store")
		}
	})
}

func TestCloseDuringMissStorm(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := storm{pods: 3, egress: gigabit / 50, rtt: time.Millisecond, perSecond: 5, size: 10_000, keysPerCall: 200,
			only: (*fleet).follower}
		f, maps := s.setUp(t)
		name := f.follower().Name
		stop := s.start(f, maps)
		time.Sleep(time.Second)
		stop()
		start := time.Now()
		f.Stop(name)
		atMost(t, "time to close", time.Since(start), time.Second)
	})
}
