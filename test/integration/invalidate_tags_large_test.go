package integration

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// These tests use the entries of a large tag after its invalidation, but before they are freed.

// tenantTag gives all entries the tag "tenant".
var tenantTag = imdgo.TagsFunc(func(string, int) []string { return []string{"tenant"} })

// startWithLargeTag starts a cluster in which freeing the tag "tenant" takes many round trips. Maps are freed in the
// order of their names, so the entries of the map under test go last.
func (s *fixture) startWithLargeTag(t *testing.T) {
	s.start(t, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(64<<20), imdgo.WithPartitionCount(8)))
	ballast := *s
	ballast.name = "ballast"
	entries := 8000
	if s.partitioned {
		entries = 8 * 4500
	}
	for keys := range slices.Chunk(manyKeys("", entries), 5000) {
		ok(t, openOn[int](t, &ballast, "n1", tenantTag).SetMany(ctx, valuesFor(keys, 1)))
	}
	s.Delay("n1", "n2", 5*time.Millisecond)
	s.Delay("n1", "n3", 5*time.Millisecond)
	s.Delay("n2", "n3", 5*time.Millisecond)
}

// isLargeTagFreed reports whether all nodes have freed most entries of the large tag.
func (s *fixture) isLargeTagFreed() bool {
	return !slices.ContainsFunc(s.Nodes(), func(n *imdgotest.Node) bool { return n.Cache.Stats().Entries > 1000 })
}

// wantLargeTagFreedLater checks that the test has preceded the sweep, and that an idle cluster completes it.
func (s *fixture) wantLargeTagFreedLater(t *testing.T) {
	t.Helper()
	if s.isLargeTagFreed() {
		t.Error("the calls returned only after the entries had been freed")
	}
	eventually(t, "the entries are freed", s.isLargeTagFreed)
}

func loadTwo(context.Context, string) (int, error) { return 2, nil }

func TestEntriesOfALargeTagAreAbsentWhileTheyAreFreed(t *testing.T) {
	t.Parallel()
	// Each call reports whether it has found the entry, whose value is 1.
	calls := map[string]func(m mapOf[int], key string, old imdgo.Version) (bool, error){
		"GetEntry": func(m mapOf[int], key string, _ imdgo.Version) (bool, error) {
			_, err := m.GetEntry(ctx, key)
			return !errors.Is(err, imdgo.ErrNotFound), nil
		},
		"Linearizable": func(m mapOf[int], key string, _ imdgo.Version) (bool, error) {
			return readLatest(m, key) != "nothing", nil
		},
		"GetOrLoad": func(m mapOf[int], key string, _ imdgo.Version) (bool, error) {
			v, err := m.GetOrLoad(ctx, key, loadTwo)
			return v != 2, err
		},
		"GetOrLoadMany": func(m mapOf[int], key string, _ imdgo.Version) (bool, error) {
			loadNothing := func(context.Context, []string) (map[string]int, error) { return nil, nil }
			values, err := m.GetOrLoadMany(ctx, []string{key}, loadNothing)
			return len(values) > 0, err
		},
		"GetAndDelete": func(m mapOf[int], key string, _ imdgo.Version) (bool, error) {
			_, found, err := m.GetAndDelete(ctx, key)
			return found, err
		},
		"SetIfAbsent": func(m mapOf[int], key string, _ imdgo.Version) (bool, error) {
			_, stored, err := m.SetIfAbsent(ctx, key, 2)
			return !stored, err
		},
		"SetIfVersion": func(m mapOf[int], key string, old imdgo.Version) (bool, error) {
			_, stored, err := m.SetIfVersion(ctx, key, old, 2)
			return stored, err
		},
		"DeleteIfVersion": func(m mapOf[int], key string, old imdgo.Version) (bool, error) {
			return m.DeleteIfVersion(ctx, key, old)
		},
		"Update": func(m mapOf[int], key string, _ imdgo.Version) (bool, error) {
			v, err := m.Update(ctx, key, func(v int, _ bool) (int, error) { return v + 2, nil })
			return v != 2, err
		},
		"Increment": func(m mapOf[int], key string, _ imdgo.Version) (bool, error) {
			v, err := m.Increment(ctx, key, 2)
			return v != 2, err
		},
		"Expire": func(m mapOf[int], key string, _ imdgo.Version) (bool, error) {
			return m.Expire(ctx, key, time.Hour)
		},
		"Persist": func(m mapOf[int], key string, _ imdgo.Version) (bool, error) { return m.Persist(ctx, key) },
	}
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.startWithLargeTag(t)
		values := make(map[string]int)
		for _, node := range threeNodes { // each lacks some partitions
			for name := range calls {
				values[node+name] = 1
			}
			ok(t, openOn[int](t, s, node, tenantTag).SetMany(ctx, values))
		}
		m := openOn[int](t, s, "n1", tenantTag)
		versions := make(map[string]imdgo.Version)
		for key := range values {
			e, err := m.GetEntry(ctx, key, imdgo.Linearizable)
			ok(t, err)
			versions[key] = e.Version
		}
		invalidateTags(t, s.Node("n1"), "tenant")
		if s.partitioned {
			time.Sleep(50 * time.Millisecond) // the call does not await the other replicas of a partition
		}

		raw := rawMap(t, s.Node("n1").Cache, s.name)
		_, err := raw.Read(ctx, "n1Update", false)
		wantErr(t, err, imdgo.ErrNotFound)
		listed, _, err := raw.Scan(ctx, "", "", 100)
		wantResults(t, result(len(listed), err), "0 <nil>")
		if p, isPartitioned := m.(*imdgo.PartitionedMap[string, int]); isPartitioned {
			for item, err := range p.All(ctx) {
				t.Errorf("All yields %v, %v", item, err)
			}
		}
		var running sync.WaitGroup
		for _, node := range threeNodes {
			m := openOn[int](t, s, node, tenantTag)
			for name, call := range calls {
				running.Go(func() {
					found, err := call(m, node+name, versions[node+name])
					if found || err != nil {
						t.Errorf("%s on %s: found the entry = %t, %v", name, node, found, err)
					}
				})
			}
		}
		running.Wait()
		s.wantLargeTagFreedLater(t)
		for _, name := range []string{"GetOrLoad", "SetIfAbsent", "Update", "Increment"} {
			wantResults(t, name+" "+readLatest(m, "n2"+name), name+" 2")
		}
	})
}

func TestLocalReadsMissALargeTagWhileItIsFreed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &fixture{log: new(lockedBuffer)}
		s.startWithLargeTag(t)
		cache := s.Followers()[0].Cache
		m := open[string, record](t, cache, "m", imdgo.TagsFunc(func(string, record) []string {
			return []string{"tenant"}
		}))
		ok(t, m.Set(ctx, "k", record{Owner: "Ada"}))
		before := cache.Stats().DecodedBytes
		eventually(t, "the value is kept decoded", func() bool {
			m.Get("k")
			return cache.Stats().DecodedBytes > before
		})
		tracked, err := imdgo.OpenInvalidationMap[string, int](cache, "tracked", tenantTag)
		ok(t, err)
		_, err = tracked.GetOrLoad(ctx, "k", func(context.Context, string) (int, error) { return 1, nil })
		ok(t, err)
		ok(t, s.Converged(ctxWithin(time.Minute)))
		wantResults(t, result(tracked.GetOrLoad(ctx, "k", loadTwo)), "1 <nil>")

		invalidateTags(t, s.Followers()[1], "tenant")
		_, found := m.Get("k")
		wantResults(t, result(found), "false", result(m.TTL("k")), "0s false", result(m.GetMany("k")), "map[]",
			result(maps.Collect(m.All())), "map[]", result(tracked.GetOrLoad(ctx, "k", loadTwo)), "2 <nil>")
		for item, err := range m.Snapshot(ctx) {
			t.Errorf("Snapshot yields %v, %v", item, err)
		}
		wantResults(t, result(m.Len()), "1")
		s.wantLargeTagFreedLater(t)
	})
}

// A node that is cut off keeps the entries in memory. It must neither fall back on one, nor revalidate it.
func TestEntryOfALargeTagIsNotRevivedInAnOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &fixture{log: new(lockedBuffer)}
		s.startWithLargeTag(t)
		node := s.Followers()[0]
		m := open[string, int](t, node.Cache, "m", append(slices.Clone(hourlyRefresh), tenantTag)...)
		ok(t, m.Set(ctx, "k", 2))
		invalidateTags(t, s.Leader(), "tenant")
		s.Isolate(node.Name)
		time.Sleep(stalenessBound)

		_, err := m.GetOrLoad(ctx, "k", func(context.Context, string) (int, error) { return 0, errDatabaseDown })
		wantErr(t, err, errDatabaseDown)
		wantResults(t, result(m.GetOrLoad(ctx, "k", loadTwo)), "2 <nil>",
			result(maps.Collect(m.All())), "map[]", result(m.Len()), "1")
		s.Heal()
		s.wantLargeTagFreedLater(t)
	})
}
