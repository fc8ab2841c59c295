package integration

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	releases "github.com/inelpandzic/imdgo/internal/kv/release"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// pricedKeys are enough keys that some are due in the last second of a minute.
var pricedKeys = manyKeys("", 200)

// A build is what an instance of a [deployedService] runs. Its query returns its number.
type build struct {
	number int
	opts   []imdgo.MapOption
}

// A deployedService is a cluster whose instances each run some build.
type deployedService struct {
	*imdgotest.Cluster
	t       *testing.T
	log     lockedBuffer
	builds  map[string]build
	prices  map[string]*imdgo.Map[string, int]
	queries atomic.Int64
}

// newDeployedService starts n instances, and caches all prices.
func newDeployedService(t *testing.T, n int, b build, opts ...imdgotest.Option) *deployedService {
	s := &deployedService{t: t, builds: map[string]build{}, prices: map[string]*imdgo.Map[string, int]{}}
	s.Cluster = imdgotest.NewCluster(t, n, append(opts, imdgotest.WithManualStart())...)
	s.start(b, threeNodes[:n]...)
	s.wantPrices("n1", b.number, len(pricedKeys))
	time.Sleep(time.Minute) // younger entries are never reloaded
	return s
}

// start starts instances, and lets them run for two seconds. All share the test's executable, so their builds differ in
// the default TTL, which is part of a release too.
func (s *deployedService) start(b build, names ...string) {
	s.t.Helper()
	for _, name := range names {
		n := s.Start(name, imdgo.WithDefaultTTL(24*time.Hour+time.Duration(b.number)*time.Second),
			imdgo.WithLogger(slog.New(slog.NewTextHandler(&s.log, nil))))
		s.builds[name] = b
		s.prices[name] = open[string, int](s.t, n.Cache, "prices", b.opts...)
	}
	ok(s.t, waitReady(s.Cluster, time.Minute, names...))
	time.Sleep(2 * time.Second)
}

// deploy replaces instances one at a time, and returns when the last one stopped.
func (s *deployedService) deploy(b build, names ...string) (stopped time.Time) {
	s.t.Helper()
	for _, name := range names {
		s.Stop(name)
		stopped = time.Now()
		s.start(b, name)
	}
	return stopped
}

func (s *deployedService) queryOn(name string) func(context.Context, string) (int, error) {
	price := s.builds[name].number
	return func(context.Context, string) (int, error) {
		s.queries.Add(1)
		return price, nil
	}
}

// wantPrices reads all prices on an instance, and checks them and the number of queries.
func (s *deployedService) wantPrices(name string, price, queries int) {
	s.t.Helper()
	s.queries.Store(0)
	wrong := 0
	for _, key := range pricedKeys {
		got, err := s.prices[name].GetOrLoad(ctx, key, s.queryOn(name))
		ok(s.t, err)
		if got != price {
			wrong++
		}
	}
	if n := int(s.queries.Load()); wrong > 0 || n != queries {
		s.t.Errorf("%s: %d prices are not %d, after %d queries; want none, after %d", name, wrong, price, n, queries)
	}
	awaitStores()
}

// wantReloadsWithinMinute checks that each price is reloaded once, by a minute after the given time.
func (s *deployedService) wantReloadsWithinMinute(from time.Time, price int) {
	s.t.Helper()
	time.Sleep(time.Until(from.Add(time.Minute)))
	s.wantPrices("n1", price, len(pricedKeys))
	time.Sleep(time.Minute)
	for _, n := range s.Nodes() {
		s.wantPrices(n.Name, price, 0)
	}
}

// wantNoReloads checks that nothing so far causes a query.
func (s *deployedService) wantNoReloads(price int) {
	s.t.Helper()
	time.Sleep(time.Minute + 2*time.Second)
	s.wantPrices("n1", price, 0)
}

func TestDeployReplacesLoadedValues(t *testing.T) {
	t.Parallel()
	forEachStorage(t, func(t *testing.T, opts ...imdgotest.Option) {
		if len(opts) > 0 {
			testtier.Long(t) // every check-in is synced to disk
		}
		s := newDeployedService(t, 3, build{number: 1}, opts...)
		s.deploy(build{number: 2}, "n2", "n3")
		s.wantNoReloads(1)
		stopped := s.deploy(build{number: 2}, "n1")
		s.wantPrices("n1", 1, 0) // the reloads are spread out, and nothing is flushed
		s.wantReloadsWithinMinute(stopped, 2)

		if n := s.log.count("event=release_ended"); n != 3 {
			t.Errorf("release_ended was logged %d times, want once per instance", n)
		}
		if s.log.count("invalidation_gap") > 0 {
			t.Error("the end of the release was logged as a fault")
		}
		for _, n := range s.Nodes() {
			if problems := n.Cache.Cluster().Problems(); len(problems) > 0 {
				t.Errorf("%s has the problems %v", n.Name, problems)
			}
			if entries := n.Cache.Stats().Entries; entries != len(pricedKeys) {
				t.Errorf("%s counts %d entries, want only the %d prices", n.Name, entries, len(pricedKeys))
			}
			for _, m := range n.Cache.Cluster().Metrics() {
				if m.Name == "imdgo_invalidation_gaps_total" && m.Samples[0].Value > 0 {
					t.Errorf("%s counts the gap for the alerts", n.Name)
				}
			}
		}
	})
}

func TestRollbackReplacesValuesOfCanary(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newDeployedService(t, 3, build{number: 1})
		s.deploy(build{number: 2}, "n3")
		ok(t, s.prices["n3"].InvalidateAll(ctx))
		s.wantPrices("n3", 2, len(pricedKeys))
		time.Sleep(time.Minute)
		ok(t, s.Leader().Cache.Cluster().TransferLeadership(ctx, nodeID(s.Node("n3")))) // its successor must notice
		s.wantReloadsWithinMinute(s.deploy(build{number: 1}, "n3"), 1)
	})
}

// The new release never runs beside the old one, and the downtime counts towards the minute.
func TestDeployThatRestartsAllInstancesFromDisk(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprint(size, " instances"), func(t *testing.T) {
			if size > 1 {
				testtier.Long(t)
			}
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				s := newDeployedService(t, size, build{number: 1}, imdgotest.WithDataDirs(dir))
				for _, n := range s.Nodes() {
					s.Stop(n.Name)
				}
				stopped := time.Now()
				time.Sleep(30 * time.Second)
				s.start(build{number: 2}, threeNodes[:size]...)
				s.wantReloadsWithinMinute(stopped, 2)
			})
		})
	}
}

func TestRestartAndScalingOfOneReleaseCostNoQuery(t *testing.T) {
	t.Parallel()
	forEachStorage(t, func(t *testing.T, opts ...imdgotest.Option) {
		if len(opts) > 0 {
			testtier.Long(t) // every check-in is synced to disk
		}
		b := build{1, []imdgo.MapOption{imdgo.TTL(time.Hour)}}
		s := newDeployedService(t, 3, b, opts...)
		s.deploy(b, threeNodes...)
		s.start(b, "n4")
		s.Leave("n4")
		s.start(build{number: 1}, "command") // it opens the map without options, in order to invalidate it
		s.Leave("command")
		s.wantNoReloads(1)
	})
}

// One version of a service is built for two architectures, which are two releases that keep running.
func TestTwoArchitecturesCauseReloadsOnlyAtDeploys(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		amd64, arm64 := build{number: 1}, build{number: 101}
		s := newDeployedService(t, 3, amd64)
		s.start(arm64, "arm1", "arm2")
		s.deploy(amd64, threeNodes...)
		s.deploy(arm64, "arm1", "arm2")
		s.wantNoReloads(1)
		s.deploy(build{number: 2}, threeNodes...)
		stopped := s.deploy(build{number: 102}, "arm1", "arm2")
		s.wantReloadsWithinMinute(stopped, 2)
	})
}

// startProgram starts an instance of another main package. No other test may run in parallel.
func (s *deployedService) startProgram(program string, b build, name string) {
	s.t.Helper()
	defer func(own string) { releases.Program = own }(releases.Program)
	releases.Program = program
	s.start(b, name)
}

func TestOtherProgramsCostNoQueryUntilTheyAreDeployed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDeployedService(t, 3, build{number: 1})
		s.startProgram("shop/cmd/worker", build{number: 7}, "worker")
		for range 2 {
			s.startProgram("shop/cmd/cron", build{number: 8}, "cron")
			s.Leave("cron")
		}
		s.Stop("worker")
		s.startProgram("shop/cmd/worker", build{number: 7}, "worker")
		s.wantNoReloads(1)

		s.Stop("worker")
		s.startProgram("shop/cmd/worker", build{number: 9}, "worker")
		s.wantReloadsWithinMinute(time.Now(), 1)
	})
}

func TestReleaseVariableMakesARelease(t *testing.T) {
	testtier.Long(t)
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s := newDeployedService(t, 1, build{number: 1}, imdgotest.WithDataDirs(dir))
		s.deploy(build{number: 1}, "n1")
		s.wantNoReloads(1)
		t.Setenv("IMDGO_RELEASE", "new feature flags")
		s.wantReloadsWithinMinute(s.deploy(build{number: 1}, "n1"), 1)
	})
}

// The release stays the same, and only its configuration changes.
func TestChangedTTLReplacesLoadedValues(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newDeployedService(t, 3, build{number: 1})
		for _, ttl := range []time.Duration{2 * time.Hour, time.Hour} { // its first TTL, and a lower one
			s.deploy(build{1, []imdgo.MapOption{imdgo.TTL(ttl)}}, threeNodes...)
			s.wantReloadsWithinMinute(time.Now(), 1)
			if left, _ := s.prices["n2"].TTL(pricedKeys[0]); left > ttl {
				t.Errorf("an entry expires in %v, want at most %v", left, ttl)
			}
		}
		if s.log.count("event=ttl_changed") == 0 || s.log.count("event=release_ended") > 0 {
			t.Errorf("want only ttl_changed in the log:\n%s", &s.log)
		}
	})
}

func TestNewMapWithTTLCostsNoQuery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newDeployedService(t, 3, build{number: 1})
		cache := s.Node("n2").Cache
		for name, m := range map[string]mapOf[int]{
			"replicated":  open[string, int](t, cache, "replicated", imdgo.TTL(time.Hour)),
			"partitioned": openPartitioned[int](t, cache, "partitioned", imdgo.TTL(time.Hour)),
		} {
			ok(t, m.Set(ctx, "k", 1))
			ok(t, cache.Cluster().Drop(ctx, name))
			ok(t, m.Set(ctx, "k", 2))
		}
		ok(t, openPartitioned[int](t, cache, "used at once", imdgo.TTL(time.Hour)).Set(ctx, "k", 1))
		s.wantNoReloads(1)
	})
}

// Two handlers open one map at each request, with different TTLs. Each gap would discard the loads of all maps.
func TestAlternatingTTLsCauseOneGap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newDeployedService(t, 3, build{number: 1})
		for i := range 20 {
			ttl := imdgo.TTL(time.Duration(1+i%2) * time.Hour)
			ok(t, open[string, int](t, s.Node("n1").Cache, "banners", ttl).Set(ctx, "sale", i))
			time.Sleep(1500 * time.Millisecond)
		}
		if n := s.log.count("event=ttl_changed"); n != 3 {
			t.Errorf("ttl_changed was logged %d times, want once per instance", n)
		}
	})
}

// Sessions have taken all the memory that they may have. The record of releases must not exceed the budget.
func TestNewReleasesJoinCacheFullOfSessions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newDeployedService(t, 3, build{number: 1}, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(2<<20)))
		sessions := open[string, string](t, s.Node("n1").Cache, "sessions", imdgo.Authoritative())
		n := 0
		for size := 16 << 10; size > 0; size /= 4 {
			for sessions.Set(ctx, key(n), strings.Repeat("x", size)) == nil {
				n++
			}
		}
		last := "x"
		for sessions.Set(ctx, key(n-1), last) == nil {
			last += "x"
		}
		for i := range 4 {
			s.start(build{number: 2 + i}, fmt.Sprint("canary", i))
		}
	})
}

// A page that was built on an old price would look newer than the gap, so only calls that are not nested keep hitting.
func TestLongMaxStalenessOutlastsDeployExceptInNestedCalls(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		opts := []imdgo.MapOption{imdgo.MaxStaleness(5 * time.Minute)}
		s := newDeployedService(t, 3, build{1, opts})
		stopped := s.deploy(build{2, opts}, threeNodes...)
		s.wantNoReloads(1)

		pages := open[string, int](t, s.Node("n1").Cache, "pages")
		wantLoad(t, pages, "page", func(loadCtx context.Context, _ string) (int, error) {
			wantLoad(t, s.prices["n1"], pricedKeys[0], s.queryOn("n1"), 1)
			return s.prices["n1"].GetOrLoad(loadCtx, pricedKeys[0], s.queryOn("n1"))
		}, 2)

		time.Sleep(time.Until(stopped.Add(5 * time.Minute)))
		s.wantPrices("n1", 2, len(pricedKeys)-1)
	})
}

// BenchmarkHitAfterGap measures GetOrLoad in a map with a long MaxStaleness, for entries from before a gap and after
// it. A load of another key may be running, so that a hit must find out whether it is nested.
func BenchmarkHitAfterGap(b *testing.B) {
	cache := tcpNodes(b, 1, imdgo.WithDataDir(b.TempDir()))[0]
	m := open[string, int](b, cache, "m", imdgo.MaxStaleness(24*time.Hour))
	keys := map[string][]string{"before": manyKeys("before ", 1024), "after": manyKeys("after  ", 1024)}
	ok(b, m.SetMany(ctx, valuesFor(keys["before"], 1)))
	open[string, int](b, cache, "m", imdgo.TTL(48*time.Hour))
	eventually(b, "a gap ends", func() bool { return strings.Contains(fmt.Sprint(eventsOf(cache, 0)), "ttl_changed") })
	ok(b, m.SetMany(ctx, valuesFor(keys["after"], 1)))
	measure := func(name string) {
		for _, stored := range []string{"after", "before"} {
			b.Run(name+"/stored="+stored, func(b *testing.B) {
				keys := keys[stored]
				load := loadValue(2)
				for i := 0; b.Loop(); i++ {
					if v, _ := m.GetOrLoad(b.Context(), keys[i%1024], load); v != 1 {
						b.Fatal("the entry was reloaded")
					}
				}
			})
		}
	}
	measure("idle")
	started, done := make(chan struct{}), make(chan struct{})
	defer close(done)
	go m.GetOrLoad(ctxWithin(time.Hour), "slow", func(context.Context, string) (int, error) {
		close(started)
		<-done
		return 0, nil
	})
	<-started
	measure("loading")
}
