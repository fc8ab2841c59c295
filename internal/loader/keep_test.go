package loader_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// Rule 8: a value that the cluster does not take stays on its node for less than a minute.

func TestIsolatedNodeKeepsItsValuesForHalfAMinute(t *testing.T) {
	run(t, 3, func(f *fixture) {
		m := f.replicated(1, "m")
		f.cluster.Isolate(f.nodes[1].Name)
		time.Sleep(2 * time.Second)
		atMost(f, "queries for 50 keys in 3 minutes", f.readFor(3*time.Minute, 50, newDatabase(0), m), 300)
	})
}

func TestLifetimeOfALocalValue(t *testing.T) {
	run(t, 3, func(f *fixture) {
		tests := []struct {
			m          intMap
			kept, gone time.Duration // since the start of the load
		}{
			{f.replicated(1, "linearizable", imdgo.Linearizable), 0, 2 * time.Second},
			{f.replicated(1, "ttl", imdgo.TTL(4*time.Second)), 3 * time.Second, 5 * time.Second},
			{f.replicated(1, "bounded", imdgo.MaxStaleness(5*time.Second)), 4 * time.Second, 5 * time.Second},
			{f.replicated(1, "default"), 30 * time.Second, 59 * time.Second},
		}
		f.cluster.Isolate(f.nodes[1].Name)
		time.Sleep(3 * time.Second)
		for i, test := range tests {
			for key := range 10 {
				f.calls.Go(func() {
					start := time.Now()
					db := newDatabase(2 * time.Second)
					f.read(test.m, key, db)
					want := db.commit()
					if test.kept != 0 {
						time.Sleep(time.Until(start.Add(test.kept)))
						f.equal(fmt.Sprint("early value in map ", i), f.read(test.m, key, db), 100)
					}
					time.Sleep(time.Until(start.Add(test.gone)))
					f.equal(fmt.Sprint("late value in map ", i), f.read(test.m, key, db), want)
				})
			}
		}
	})
}

// A reload that confirms an entry takes no memory, so it also works in a full cache.
func TestIsolatedNodeRevalidatesItsEntries(t *testing.T) {
	run(t, 3, func(f *fixture) {
		db := newDatabase(0)
		m := f.replicated(1, "m")
		f.readFor(2*time.Second, 20, db, m) // the hits cache decoded values
		f.cluster.Isolate(f.nodes[1].Name)
		time.Sleep(time.Minute)
		before := f.nodes[1].Cache.Stats().DecodedBytes
		f.equal("queries for 20 keys in 25 s", f.readFor(25*time.Second, 20, db, m), 20)
		f.equal("bytes of local values", f.nodes[1].Cache.Stats().DecodedBytes, before)
	})
}

// twoReleases returns the map of an old release, which has loaded n keys on the leader, and those of a new one.
func (f *fixture) twoReleases(n int, db *database) []intMap {
	old := f.replicated(0, "m", imdgo.SchemaVersion(1))
	f.readFor(time.Second, n, db, old)
	return []intMap{old, f.replicated(1, "m", imdgo.SchemaVersion(2)), f.replicated(2, "m", imdgo.SchemaVersion(2))}
}

func TestNewReleaseLoadsEachKeyOncePerNode(t *testing.T) {
	run(t, 3, func(f *fixture) {
		db := newDatabase(0)
		maps := f.twoReleases(50, db)
		d := testtier.Pick(70*time.Second, 3*time.Minute)
		atMost(f, "queries for 50 keys on 2 nodes", f.readFor(d, 50, db, maps[1:]...), 100)
		f.equal("queries of the old release", f.readFor(time.Second, 50, db, maps[0]), 0)
	})
}

// An invalidation is lost, because its node crashes or is cut off. No value outlives that by more than a minute:
// neither one whose store was pending, nor one that a new release keeps beside an old release's entry.
func TestLostInvalidationEndsLocalValues(t *testing.T) {
	const keys = 20
	faults := map[string]func(*fixture){
		"none":              nil,
		"writer crashes":    func(f *fixture) { f.cluster.Kill(f.nodes[2].Name) },
		"writer is cut off": func(f *fixture) { f.cluster.Isolate(f.nodes[2].Name) },
		"reader is cut off": func(f *fixture) { f.cluster.Isolate(f.nodes[1].Name) },
	}
	for value, open := range map[string]func(*fixture, *database) []intMap{
		"pending": func(f *fixture, db *database) []intMap { return f.warm(db.latency) },
		"release": func(f *fixture, db *database) []intMap {
			maps := f.twoReleases(keys, db)
			f.readFor(90*time.Second, keys, db, maps[1])
			return maps
		},
	} {
		for name, fault := range faults {
			t.Run(value+"/"+name, func(t *testing.T) {
				if value == "release" && name != "writer crashes" {
					testtier.Long(t)
				}
				run(t, 3, func(f *fixture) {
					db := newDatabase(quick)
					maps := open(f, db)
					for key := range keys {
						f.read(maps[1], key, db)
					}
					want := db.commit()
					if fault == nil {
						f.must(maps[2].InvalidateAll(bg))
					} else {
						fault(f)
						committed := time.Now()
						_ = maps[2].InvalidateAll(bg) // it fails after a crash
						f.readFor(55*time.Second, keys, db, maps[1])
						time.Sleep(time.Until(committed.Add(time.Minute)))
					}
					for key := range keys {
						f.equal(fmt.Sprint("key ", key), f.read(maps[1], key, db), want)
					}
				})
			})
		}
	}
}

// Only a leader can free the expired entries, so there is no memory for copies of their values.
func TestFullCacheWithoutALeaderRevalidatesExpiredEntries(t *testing.T) {
	run(t, 2, func(f *fixture) {
		const keys = 100
		m, err := imdgo.OpenMap[int, string](f.nodes[0].Cache, "pages", imdgo.TTL(time.Minute))
		f.must(err)
		page := strings.Repeat("x", 16_000)
		for key := range keys {
			f.must(m.Set(bg, key, page))
		}
		f.cluster.Isolate(f.nodes[1].Name)
		defer f.cluster.Heal()
		for range 2 { // no value outlasts its TTL either
			time.Sleep(time.Minute + 2*time.Second)
			var queries atomic.Int64
			for i := range 3 * keys {
				_, err := m.GetOrLoad(bg, i%keys, func(context.Context, int) (string, error) {
					queries.Add(1)
					return page, nil
				})
				f.must(err)
			}
			f.equal("queries", queries.Load(), keys)
			f.equal("entries that GetMany finds", len(m.GetMany(0, 1, keys-1)), 0)
		}
	}, imdgo.WithMemoryBytes(4<<20))
}

func TestRevalidationOfAnExpiredEntryExtendsNoTTL(t *testing.T) {
	run(t, 2, func(f *fixture) {
		short := f.replicated(0, "short", imdgo.TTL(10*time.Second))
		long := f.replicated(0, "long", imdgo.TTL(time.Minute))
		relaxed := f.replicated(0, "long", imdgo.TTL(time.Minute), imdgo.MaxStaleness(time.Hour))
		f.must(short.Set(bg, 1, 100, imdgo.TTL(time.Second)))
		f.must(long.Set(bg, 1, 100, imdgo.TTL(time.Second)))
		f.cluster.Isolate(f.nodes[1].Name)
		defer f.cluster.Heal()
		time.Sleep(5 * time.Second)

		db := newDatabase(0)
		f.read(short, 1, db)
		f.read(long, 1, db)
		want := db.commit()
		time.Sleep(10 * time.Second)
		f.equal("after a short TTL", f.read(short, 1, db), want)
		time.Sleep(50 * time.Second)
		f.equal("through a handle with a long MaxStaleness", f.read(relaxed, 1, db), want)
	})
}

func TestRevalidatedExpiredEntryIsStillRefreshed(t *testing.T) {
	run(t, 2, func(f *fixture) {
		m, db := f.replicated(0, "m", imdgo.TTL(time.Minute), imdgo.RefreshAfter(5*time.Second)), newDatabase(0)
		f.must(m.Set(bg, 0, 100))
		f.cluster.Isolate(f.nodes[1].Name)
		defer f.cluster.Heal()
		time.Sleep(70 * time.Second)
		f.read(m, 0, db)
		want := db.commit()
		f.readFor(7*time.Second, 1, db, m)
		f.equal("value", f.read(m, 0, db), want)
	})
}
