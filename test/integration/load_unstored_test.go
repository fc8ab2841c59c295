package integration

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

var everyNodeHoldsEveryPartition = imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(3))

// startFull starts a cluster whose budget is filled with entries that cannot be evicted.
func startFull(t *testing.T, s *fixture, opts ...imdgotest.Option) {
	s.start(t, append(opts, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(8<<20)))...)
	fillBudget(t, s, 30_000, pageSize/2)
}

// fillBudget stores entries that cannot be evicted, of each size in turn, until no more fit.
func fillBudget(t *testing.T, s *fixture, sizes ...int) {
	name := s.name
	s.name = "pinned"
	pinned := openOn[string](t, s, "n1", imdgo.NoEviction)
	s.name = name
	keys := manyKeys("", 10_000)
	for _, size := range sizes {
		for rejected := 0; rejected < 60; keys = keys[1:] { // enough to reach every partition
			err := pinned.Set(ctx, keys[0], strings.Repeat("x", size))
			if errors.Is(err, imdgo.ErrFull) {
				rejected++
			} else {
				ok(t, err)
				rejected = 0
			}
		}
	}
}

const pageSize = 4000

// pageSource counts the queries for pages of pageSize bytes.
type pageSource struct {
	queries atomic.Int64
	during  func() // if not nil, the next query calls it
}

func (p *pageSource) load(context.Context, string) (string, error) {
	p.queries.Add(1)
	if during := p.during; during != nil {
		p.during = nil
		during()
	}
	return strings.Repeat("p", pageSize), nil
}

// read reads each key from m, and returns the number of queries.
func (p *pageSource) read(t *testing.T, m mapOf[string], keys ...string) int {
	t.Helper()
	before := p.queries.Load()
	for _, key := range keys {
		_, err := m.GetOrLoad(ctx, key, p.load)
		ok(t, err)
	}
	return int(p.queries.Load() - before)
}

var taggedByKey = imdgo.TagsFunc(func(key, _ string) []string { return []string{"tag of " + key} })

func TestFullBudgetKeepsLoadedValuesLocal(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		startFull(t, s, everyNodeHoldsEveryPartition)
		m, db := openOn[string](t, s, "n2", imdgo.NoEviction, taggedByKey), new(pageSource)
		cache := s.Node("n2").Cache
		other, otherCache := openOn[string](t, s, "n3", imdgo.NoEviction, taggedByKey), s.Node("n3").Cache

		wantResults(t, result(db.read(t, m, "k", "k", "k")), "1", readStored(other, "k"), "nothing")
		ok(t, other.Delete(ctx, "unrelated"))
		ok(t, otherCache.InvalidateTags(ctx, "unrelated"))
		time.Sleep(minLocalLife - time.Second)
		wantResults(t, result(db.read(t, m, "k")), "0")
		time.Sleep(maxLocalLife - minLocalLife + time.Second)
		wantResults(t, result(db.read(t, m, "k", "k")), "1")

		for name, change := range map[string]func(key string) error{
			"Delete":             func(key string) error { return other.Delete(ctx, key) },
			"Invalidate":         func(key string) error { return other.Invalidate(ctx, key) },
			"InvalidateTags":     func(key string) error { return otherCache.InvalidateTags(ctx, "tag of "+key) },
			"Clear":              func(string) error { return other.Clear(ctx) },
			"own Invalidate":     func(key string) error { return m.Invalidate(ctx, key) },
			"own InvalidateTags": func(key string) error { return cache.InvalidateTags(ctx, "tag of "+key) },
		} {
			apply := func() {
				ok(t, change(name))
				time.Sleep(queryTime) // until the change has reached the reader
			}
			db.during = apply
			if n := db.read(t, m, name, name, name); n != 2 {
				t.Errorf("%s during the load: %d queries, want 2", name, n)
			}
			apply()
			if n := db.read(t, m, name, name); n != 1 {
				t.Errorf("%s after the load: %d queries, want 1", name, n)
			}
		}
	})
}

// The node holds only some of the partitions, and asks the others whether its local values are still valid.
func TestLocalValueIsInvalidatedWithoutAReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &fixture{partitioned: true, name: "m", log: new(lockedBuffer)}
		startFull(t, s)
		m, db, keys := openOn[string](t, s, "n2", imdgo.NoEviction), new(pageSource), manyKeys("", 20)
		wantResults(t, result(db.read(t, m, keys...)), result(len(keys)), result(db.read(t, m, keys...)), "0")
		ok(t, openOn[string](t, s, "n3", imdgo.NoEviction).Invalidate(ctx, keys...))
		time.Sleep(queryTime)
		wantResults(t, result(db.read(t, m, keys...)), result(len(keys)))
	})
}

func TestSkippedValuesStayLocal(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t, everyNodeHoldsEveryPartition)
		node := s.Followers()[0]
		m, db, keys := openOn[string](t, s, node.Name), new(pageSource), manyKeys("", 2000)
		ok(t, m.Delete(ctx, keys[:100]...))
		s.Net().LimitBandwidth(node.Name, 400<<10, gigabit)
		loadAll := func() {
			_, err := m.GetOrLoadMany(ctx, keys, func(ctx context.Context, keys []string) (map[string]string, error) {
				pages := make(map[string]string)
				for _, key := range keys {
					pages[key], _ = db.load(ctx, key)
				}
				return pages, nil
			})
			ok(t, err)
		}
		for range 8 {
			loadAll()
			time.Sleep(time.Second)
		}
		wantResults(t, result(db.queries.Load()), result(len(keys)))
		time.Sleep(10 * time.Second)
		if node.Cache.Stats().SkippedStores == 0 {
			t.Error("no store was skipped")
		}
	})
}

func TestNodeThatReceivesSnapshotIsLocalCache(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.Cluster = filledCluster(t)
		onLeader := openOn[int](t, s, s.Leader().Name)
		ok(t, onLeader.Set(ctx, "stored", 100))
		s.Net().LimitBandwidth("n4", gigabit, 1<<20)
		joiner := s.Start("n4")
		m, db := openOn[int](t, s, "n4"), new(countingSource)
		time.Sleep(1500 * time.Millisecond)
		wantFasterThan(t, 0, func() {
			for range 3 {
				wantLoad(t, m, "stored", db.load, 1)
				wantLoad(t, m, "invalidated", db.load, 2)
				wantLoad(t, m, "unchanged", db.load, 3)
			}
		})
		if joiner.Cache.Readable() == nil {
			t.Fatal("the snapshot has arrived too early")
		}
		ok(t, onLeader.Invalidate(ctx, "invalidated"))
		eventually(t, "the snapshot is installed", func() bool { return joiner.Cache.Readable() == nil })
		wantLoad(t, m, "stored", db.load, 100)
		wantLoad(t, m, "invalidated", db.load, 4)
		wantLoad(t, m, "unchanged", db.load, 5)
	})
}

func TestRefreshesContinueDuringOutage(t *testing.T) {
	longUnlessRace(t)
	t.Parallel()
	for _, after := range []time.Duration{2 * time.Second, 12 * time.Second} {
		forEachKind(t, after.String(), func(t *testing.T, s *fixture) {
			s.start(t, everyNodeHoldsEveryPartition)
			all := openOnAll(t, s, imdgo.TTL(time.Hour), imdgo.RefreshAfter(after))
			node := s.Followers()[0]
			m, db := handleOn(all, node), countingSource{latency: queryTime}
			latest := 0
			read := func() {
				v, err := m.GetOrLoad(ctx, "k", db.load)
				if err != nil || v < latest {
					t.Fatalf("GetOrLoad = %d, %v after it had returned %d", v, err, latest)
				}
				latest = v
			}
			read()
			time.Sleep(queryTime) // until the node has applied the store
			s.Isolate(node.Name)
			for range 50 {
				time.Sleep(500 * time.Millisecond)
				wantFasterThan(t, 0, read)
			}
			if latest < 3 {
				t.Errorf("the value was refreshed %d times, want at least 2", latest-1)
			}
			time.Sleep(maxLocalLife) // the local value expires
			read()
			s.Heal()
			s.WaitReady()
			read()
			wantResults(t, readStored(m, "k"), result(latest))
		})
	}
}

func TestHangingRefreshesDoNotStopThoseOfAnotherMap(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.Cluster = imdgotest.NewCluster(t, 1)
		opts := []imdgo.MapOption{imdgo.TTL(time.Hour), imdgo.RefreshAfter(time.Second)}
		hanging, keys := openOn[int](t, s, "n1", opts...), manyKeys("", 300)
		s.name = "healthy"
		healthy := openOn[int](t, s, "n1", opts...)
		ok(t, hanging.SetMany(ctx, valuesFor(keys, 0)))
		ok(t, healthy.Set(ctx, "k", 0))
		time.Sleep(2 * time.Second)
		for _, key := range keys {
			wantLoad(t, hanging, key, (&countingSource{latency: time.Hour}).load, 0)
		}
		wantLoad(t, healthy, "k", loadsValue(1, nil), 0)
		time.Sleep(queryTime)
		wantLoad(t, healthy, "k", loadsValue(2, nil), 1)
	})
}
