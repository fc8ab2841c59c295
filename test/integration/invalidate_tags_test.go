package integration

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

var (
	// tagsFromKey tags an entry with the part of its key before the slash.
	tagsFromKey = imdgo.TagsFunc(func(key string, _ int) []string {
		if tag, _, ok := strings.Cut(key, "/"); ok {
			return []string{tag}
		}
		return nil
	})
	// tagsFromValue tags an entry with its value.
	tagsFromValue = imdgo.TagsFunc(func(_ string, v int) []string { return []string{fmt.Sprint(v)} })
)

func invalidateTags(t *testing.T, n *imdgotest.Node, tags ...string) {
	t.Helper()
	ok(t, n.Cache.InvalidateTags(ctx, tags...))
}

func TestInvalidateTagsRemovesFromAllMaps(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		cache, tea := c.Node("n1").Cache, manyKeys("tea/", 40)
		a, b := open[string, int](t, cache, "a", tagsFromKey), open[string, int](t, cache, "b", tagsFromKey)
		p := openPartitioned[int](t, cache, "p", tagsFromKey)
		for _, m := range []mapOf[int]{a, b, p} {
			ok(t, m.SetMany(ctx, valuesFor(append(tea, "rice/1", "tea"), 1)))
		}
		deleted := 0
		var watcher sync.WaitGroup
		watcher.Go(func() {
			for changes, err := range a.Watch(ctxWithin(time.Second)) {
				if err != nil {
					wantErr(t, err, context.DeadlineExceeded)
				}
				for _, change := range changes {
					if change.Kind == imdgo.EntryDeleted {
						deleted++
					}
				}
			}
		})
		synctest.Wait()
		invalidateTags(t, c.Node("n2"), "tea", "unused", "tea") // n2 has opened none of the maps
		invalidateTags(t, c.Node("n2"))
		watcher.Wait()
		wantResults(t, result(a.Len(), b.Len(), deleted), "2 2 40", result(p.Len(ctx)), "2 <nil>",
			result(maps.Collect(a.All())), "map[rice/1:1 tea:1]", result(pendingCount(c.Node("n2"))), "0")
	})
}

func TestWritesReplaceOrKeepTags(t *testing.T) {
	t.Parallel()
	runOnAllNodes(t, "", func(t *testing.T, s *fixture, all [3]mapOf[int]) {
		m, untagged := all[0], openOn[int](t, s, "n2")
		for name, c := range map[string]struct {
			write func(key string) error
			tag   string // the entry's tag after the write; before it, the tag is "1"
		}{
			"Set":     {func(k string) error { return m.Set(ctx, k, 2) }, "2"},
			"SetMany": {func(k string) error { return m.SetMany(ctx, map[string]int{k: 2}) }, "2"},
			"SetIfVersion": {func(k string) error {
				e, err := m.GetEntry(ctx, k)
				_, _, setErr := m.SetIfVersion(ctx, k, e.Version, 2)
				return errors.Join(err, setErr)
			}, "2"},
			"Update": {func(k string) error {
				_, err := m.Update(ctx, k, func(v int, _ bool) (int, error) { return v + 1, nil })
				return err
			}, "2"},
			"Increment":        {func(k string) error { _, err := m.Increment(ctx, k, 2); return err }, "1"},
			"Expire":           {func(k string) error { _, err := m.Expire(ctx, k, time.Hour); return err }, "1"},
			"Persist":          {func(k string) error { _, err := m.Persist(ctx, k); return err }, "1"},
			"without TagsFunc": {func(k string) error { return untagged.Set(ctx, k, 2) }, ""},
		} {
			_, err := m.Increment(ctx, name, 1)
			ok(t, errors.Join(err, c.write(name)))
			for _, tag := range []string{"1", "2", "3"} {
				if tag != c.tag {
					invalidateTags(t, s.Node("n3"), tag)
				}
			}
			if readLatest(untagged, name) == "nothing" {
				t.Errorf("%s: the entry has a tag other than %q", name, c.tag)
			}
			if c.tag != "" {
				invalidateTags(t, s.Node("n3"), c.tag)
				wantResults(t, name+" "+readLatest(untagged, name), name+" nothing")
			}
		}
	}, tagsFromValue)
	runOnAllNodes(t, "renewal", func(t *testing.T, s *fixture, m [3]mapOf[int]) {
		ok(t, m[0].Set(ctx, "ada/phone", 1))
		for range 3 {
			time.Sleep(2 * time.Second)
			wantResults(t, readLatest(m[1], "ada/phone"), "1")
		}
		invalidateTags(t, s.Node("n3"), "ada")
		wantResults(t, readLatest(m[1], "ada/phone"), "nothing")
	}, tagsFromKey, imdgo.MaxIdle(3*time.Second))
}

// In a partitioned map, n4 reads some of the entries from other nodes.
func TestEntriesWith1024Tags(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t)
		s.Start("n4")
		s.WaitReady()
		pages := manyKeys("page", 40)
		tags := imdgo.TagsFunc(func(key string, _ int) []string { return manyKeys(key+"/", 1024) })
		m, other := openOn[int](t, s, "n1", tags), openOn[int](t, s, "n4", tags)
		loads := 0
		load := func(_ context.Context, keys []string) (map[string]int, error) {
			loads += len(keys)
			return valuesFor(keys, 1), nil
		}
		for _, m := range []mapOf[int]{m, other, m} {
			values, err := m.GetOrLoadMany(ctx, pages, load)
			wantResults(t, result(len(values), err, loads), "40 <nil> 40")
			time.Sleep(time.Second)
		}
		for i, page := range pages {
			_, err := openOn[int](t, s, "n4").Update(ctx, page, addOne)
			wantResults(t, result(err), "<nil>", readLatest(other, page), "2")
			invalidateTags(t, s.Node("n2"), fmt.Sprint(page, "/", i*1023/39))
			wantResults(t, readLatest(other, page), "nothing")
		}
	})
}

// The first load creates the partitions, whose leaders grant its leases before they have committed a version.
func TestFirstLoadOfNewPartitionsIsCheckedByTag(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ invalidated, loads string }{{"", "40"}, {"ada", "80"}} {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 5)
			slowLinks(c, 5*time.Millisecond)
			m, loads := openPartitioned[int](t, c.Followers()[0].Cache, "m", tagsFromKey), 0
			load := func(_ context.Context, keys []string) (map[string]int, error) {
				if tt.invalidated != "" && loads == 0 {
					invalidateTags(t, c.Leader(), tt.invalidated)
				}
				loads += len(keys)
				return valuesFor(keys, 1), nil
			}
			for range 2 {
				_, err := m.GetOrLoadMany(ctx, manyKeys("ada/", 40), load)
				ok(t, err)
				time.Sleep(time.Second)
			}
			wantResults(t, result(loads), tt.loads)
		})
	}
}

// Invalidating the tags of the first would remove nothing.
func TestSecondTagsFuncIsRejected(t *testing.T) {
	t.Parallel()
	tagged := imdgo.TagsFunc(func(key string, _ int) []string { return []string{key} })
	_, err := imdgo.OpenMap[string, int](newSingleNode(t), "m", tagged, tagged)
	wantErr(t, err, imdgo.ErrInvalid)
}

func TestInvalidTagsAreRejected(t *testing.T) {
	t.Parallel()
	tags := [][]string{{"a", ""}, {strings.Repeat("t", 64<<10+1)}, manyKeys("", 1025),
		append(manyKeys("", 1023), strings.Repeat("t", 64<<10))}
	runOnAllNodes(t, "", func(t *testing.T, s *fixture, all [3]mapOf[int]) {
		m, cache := all[0], s.Node("n1").Cache
		for v, want := range []error{imdgo.ErrInvalid, imdgo.ErrTooLarge, imdgo.ErrTooLarge} {
			_, incrementErr := m.Increment(ctx, "k", v)
			_, updateErr := m.Update(ctx, "k", func(int, bool) (int, error) { return v, nil })
			for _, err := range []error{m.Set(ctx, "k", v), m.SetMany(ctx, map[string]int{"k": v}), incrementErr,
				updateErr} {
				wantErr(t, err, want)
			}
			wantResults(t, result(m.GetOrLoad(ctx, "k", loadValue(v))), result(v, nil), readLatest(m, "k"), "nothing")
		}
		ok(t, m.Set(ctx, "k", 3))
		wantErr(t, cache.InvalidateTags(ctx, append(tags[3], "")...), imdgo.ErrInvalid)
		wantErr(t, cache.InvalidateTags(ctx, tags[1]...), imdgo.ErrTooLarge)
		wantResults(t, readLatest(m, "k"), "3", result(s.log.count("load_store_failed")), "1")
		ok(t, cache.InvalidateTags(ctx, manyKeys("", 1024)...))
		wantResults(t, readLatest(m, "k"), "nothing")

		for _, o := range []imdgo.MapOption{tagsFromKey, imdgo.TagsFunc[string, string](nil)} {
			_, err := imdgo.OpenMap[string, string](cache, "other", o)
			wantErr(t, err, imdgo.ErrInvalid)
		}
		s.Stop("n1")
		wantErr(t, cache.InvalidateTags(ctx, "a"), imdgo.ErrClosed)
	}, imdgo.TagsFunc(func(_ string, v int) []string { return tags[v] }))
}

// With 5 ms per message, a load that takes 40 ms is stored after 80 ms. Each round invalidates the tag a
// millisecond later than the previous one, to cover every step in between.
func TestTagInvalidatedAtEachStepOfALoad(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, opts := range map[string][]imdgo.MapOption{
		"load":    {tagsFromKey},
		"refresh": {tagsFromKey, imdgo.TTL(time.Hour), imdgo.RefreshAfter(time.Second)},
	} {
		runOnAllNodes(t, name, func(t *testing.T, s *fixture, m [3]mapOf[int]) {
			ok(t, m[0].Set(ctx, "opens the partitions", 0))
			slowLinks(s.Cluster, 5*time.Millisecond)
			for i := range 90 {
				row, key, loader := new(versionedRow), fmt.Sprint(i, "/page"), m[i%3]
				if name == "refresh" {
					ok(t, loader.Set(ctx, key, 0))
					time.Sleep(time.Second + queryTime)
				}
				var first sync.WaitGroup
				first.Go(func() { _, _ = loader.GetOrLoad(ctx, key, row.loader(40*time.Millisecond)) })
				time.Sleep(time.Duration(i) * time.Millisecond)
				row.change()
				invalidateTags(t, s.Node(threeNodes[i/3%3]), fmt.Sprint(i))
				time.Sleep(10 * time.Millisecond) // for followers to learn of the commit
				wantResults(t, result(loader.GetOrLoad(ctx, key, row.loader(0))), "1 <nil>")
				first.Wait()
				time.Sleep(2 * queryTime)
				if got := readLatest(m[0], key); got == "0" {
					t.Errorf("after an invalidation at %d ms, the stale value is stored", i)
				}
			}
		}, opts...)
	}
}

// versionedRow is a database row whose value counts its changes.
type versionedRow struct {
	mu               sync.Mutex
	version, queries int
}

func (r *versionedRow) change() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.version++
}

func (r *versionedRow) read() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.queries++
	return r.version
}

// loader returns a load function that reads the row, and returns after d.
func (r *versionedRow) loader(d time.Duration) func(context.Context, string) (int, error) {
	return func(context.Context, string) (int, error) {
		defer time.Sleep(d)
		return r.read(), nil
	}
}

func TestTagInvalidatedAcrossALeaderChange(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, when := range []string{"before", "during", "after"} {
		runOnAllNodes(t, when, func(t *testing.T, s *fixture, m [3]mapOf[int]) {
			ok(t, m[0].Set(ctx, "opens the partitions", 0))
			s.WaitReady()
			row, followers, tea := new(versionedRow), s.Followers(), manyKeys("tea/", 16)
			var callers sync.WaitGroup
			for _, key := range append(tea, "rice/1") {
				callers.Go(func() {
					_, _ = handleOn(m, followers[0]).GetOrLoad(ctxWithin(time.Minute), key,
						row.loader(9*time.Second))
				})
			}
			invalidateIf := func(now string) {
				if now == when {
					row.change()
					invalidateTags(t, followers[1], "tea")
				}
			}
			time.Sleep(queryTime)
			invalidateIf("before")
			s.Kill(s.Leader().Name)
			invalidateIf("during")
			time.Sleep(6 * time.Second)
			invalidateIf("after")
			callers.Wait()
			time.Sleep(time.Second)
			for _, key := range tea {
				wantResults(t, readLatest(handleOn(m, followers[1]), key), "nothing")
			}
			wantResults(t, readLatest(handleOn(m, followers[1]), "rice/1"), "0")
		}, tagsFromKey)
	}
}

// Only the caller that has started a load gets its value if a tag is invalidated meanwhile.
func TestCallersShareOneLoadAfterAnInvalidation(t *testing.T) {
	t.Parallel()
	uncached := imdgo.TTLFunc(func(string, int) time.Duration { return 0 })
	tooMany := imdgo.TagsFunc(func(_ string, v int) []string { return append(manyKeys("", min(v, 1)*1024), "tea") })
	for name, c := range map[string]struct {
		invalidator string
		opts        []imdgo.MapOption
	}{
		"on the same node":    {"n1", []imdgo.MapOption{tagsFromKey}},
		"on another node":     {"n2", []imdgo.MapOption{tagsFromKey}},
		"of an uncached load": {"n2", []imdgo.MapOption{tagsFromKey, uncached}},
		"with too many tags":  {"n2", []imdgo.MapOption{tooMany}},
	} {
		runOnAllNodes(t, name, func(t *testing.T, s *fixture, m [3]mapOf[int]) {
			db := countingSource{latency: time.Second}
			after := func(d time.Duration) func() string {
				return func() string { time.Sleep(d); return result(m[0].GetOrLoad(ctx, "tea/1", db.load)) }
			}
			ok(t, m[0].Set(ctx, "opens the partitions", 0))
			wantResults(t, staggered(after(0), after(queryTime), func() string {
				time.Sleep(2 * queryTime)
				return result(s.Node(c.invalidator).Cache.InvalidateTags(ctx, "tea"))
			}, after(5*queryTime), after(6*queryTime)), "1 <nil>; 2 <nil>; <nil>; 2 <nil>; 2 <nil>")
			db.wantQueries(t, 2)
		}, c.opts...)
	}
}

// slowlyDecoded takes a second to decode.
type slowlyDecoded byte

func (v slowlyDecoded) MarshalBinary() ([]byte, error) { return []byte{byte(v)}, nil }

func (v *slowlyDecoded) UnmarshalBinary(b []byte) error {
	time.Sleep(time.Second)
	*v = slowlyDecoded(b[0])
	return nil
}

// n2 finds the value that n1 has loaded and decoded after 1.1 s. While n2 decodes it, n3 invalidates it, and another
// caller arrives.
func TestCallerAfterTheInvalidationDoesNotShareAnEarlierLookup(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t)
		tags := imdgo.TagsFunc(func(string, slowlyDecoded) []string { return []string{"tea"} })
		get := func(node string, after time.Duration, n slowlyDecoded) func() string {
			m := openOn[slowlyDecoded](t, s, node, tags)
			ok(t, m.Delete(ctx, "other"))
			return func() string {
				time.Sleep(after)
				return result(m.GetOrLoad(ctx, "k", func(context.Context, string) (slowlyDecoded, error) {
					time.Sleep(100 * time.Millisecond)
					return n, nil
				}))
			}
		}
		wantResults(t, staggered(get("n1", 0, 1), get("n2", time.Millisecond, 1), func() string {
			time.Sleep(1300 * time.Millisecond)
			return result(s.Node("n3").Cache.InvalidateTags(ctx, "tea"))
		}, get("n2", 1600*time.Millisecond, 2)), "1 <nil>; 1 <nil>; <nil>; 2 <nil>")
	})
}

func TestOtherTagsDiscardNoLoad(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	runOnAllNodes(t, "", func(t *testing.T, s *fixture, m [3]mapOf[int]) {
		ok(t, m[0].Set(ctx, "opens the partitions", 0))
		db, keys := countingSource{latency: 4 * time.Second}, manyKeys("tea/", 20)
		var callers sync.WaitGroup
		for i := range 2 * len(keys) {
			callers.Go(func() {
				time.Sleep(time.Duration(i) * 10 * time.Millisecond)
				_, err := m[0].GetOrLoad(ctx, keys[i%len(keys)], db.load)
				wantApplied(t, "GetOrLoad", true, err, true)
			})
		}
		for i := range 500 { // 1,000 tags a second
			invalidateTags(t, s.Node(threeNodes[i%3]), manyKeys(fmt.Sprint(i, "-"), 10)...)
			time.Sleep(10 * time.Millisecond)
		}
		callers.Wait()
		db.wantQueries(t, len(keys))
		wantResults(t, result(discardedLoads(s)), "0")
	}, tagsFromKey)
}

// The leader has applied the invalidation when it grants the lease, but the loading node has not: it is
// distant, and still receiving earlier writes.
func TestLoadThatReadsALaggingReplicaIsDiscarded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		n, leader := c.Followers()[0], c.Leader()
		rows := open[string, int](t, n.Cache, "rows", tagsFromKey)
		pages := open[string, int](t, n.Cache, "pages", tagsFromKey)
		ok(t, rows.Set(ctx, "tea/row", 1))
		c.Delay(n.Name, leader.Name, 30*time.Millisecond)
		backlog := open[string, []byte](t, leader.Cache, "backlog")
		for range 300 {
			ok(t, backlog.Set(ctx, "k", nil))
		}
		ok(t, leader.Cache.InvalidateTags(ctxWithin(0), "tea")) // without waiting for n
		synctest.Wait()
		wantResults(t, result(pages.GetOrLoad(ctx, "tea/page", func(context.Context, string) (int, error) {
			row, _ := rows.Get("tea/row")
			time.Sleep(2 * time.Second) // until the replica has caught up
			return row, nil
		})), "1 <nil>")
		time.Sleep(queryTime)
		wantResults(t, readLatest(pages, "tea/page"), "nothing")
	})
}

func TestEveryReadMissesAPendingTag(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		n := c.Followers()[0]
		m, other := open[string, int](t, n.Cache, "m", tagsFromKey), open[string, any](t, n.Cache, "m")
		ok(t, m.SetMany(ctx, map[string]int{"a/k": 1, "b/k": 2}))
		c.Isolate(n.Name)
		invalidateTags(t, n, "a")
		var snapshot []string
		for item, err := range m.Snapshot(ctx) {
			snapshot = append(snapshot, result(item, err))
		}
		wantResults(t, result(m.Get("a/k")), "0 false", result(other.Get("a/k")), "<nil> false",
			result(m.TTL("a/k")), "0s false", result(m.GetMany("a/k", "b/k")), "map[b/k:2]",
			result(maps.Collect(m.All())), "map[b/k:2]", result(snapshot), "[{b/k 2} <nil>]",
			readEventual(m, "a/k"), "nothing", result(m.Len()), "2", result(pendingCount(n)), "1")
		c.Heal()
		c.Stop(n.Name) // flushes the invalidation
		wantResults(t, readLatest(mapOn[int](t, c, c.Leader().Name, "m"), "a/k"), "nothing")
	})
}

func TestEveryReadOfAPartitionMissesAPendingTag(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		n, keys := c.Node("n1"), manyKeys("a/", 16)
		m := openPartitioned[int](t, n.Cache, "m", tagsFromKey)
		slowLinks(c, 20*time.Millisecond)
		for _, key := range keys { // some are local, and some remote
			ok(t, m.SetMany(ctx, valuesFor(keys, 1)))
			ok(t, n.Cache.InvalidateTags(ctxWithin(0), "a"))
			wantResults(t, result(pendingCount(n)), "1", staggered(
				func() string { _, err := m.Get(ctx, key); return result(errors.Is(err, imdgo.ErrNotFound)) },
				func() string { return result(m.GetMany(ctx, keys...)) },
				func() string { return result(m.GetOrLoad(ctx, key, loadValue(2))) },
				func() string {
					for item, err := range m.All(ctx) {
						if err != nil || item.Value == 1 {
							return result(item, err)
						}
					}
					return "none"
				}), "true; map[] <nil>; 2 <nil>; none")
			time.Sleep(time.Second)
			wantResults(t, readLatest(m, key), "2") // the load has waited for the removal
		}
	})
}

func TestTagsInvalidateLocallyCachedValues(t *testing.T) {
	t.Parallel()
	runOnAllNodes(t, "during an outage", func(t *testing.T, s *fixture, all [3]mapOf[int]) {
		ok(t, all[0].Set(ctx, "tea/1", 0))
		n := isolateFollower(s)
		m, db := handleOn(all, n), countingSource{latency: queryTime}
		get := func() string { return result(m.GetOrLoad(ctx, "tea/1", db.load)) }
		wantFasterThan(t, 0, func() { invalidateTags(t, n, "tea") })
		wantResults(t, get(), "1 <nil>", get(), "1 <nil>")
		invalidateTags(t, n, "rice")
		wantResults(t, get(), "1 <nil>")
		invalidateTags(t, n, "tea")
		wantResults(t, staggered(get, func() string {
			time.Sleep(queryTime / 2)
			invalidateTags(t, n, "tea")
			return get()
		}), "2 <nil>; 3 <nil>", get(), "3 <nil>")
		s.Heal()
		imdgotest.Eventually(t, 30*time.Second, func() error { return wantNonePending(n) })
		wantResults(t, readLatest(all[0], "tea/1"), "nothing")
	}, tagsFromKey)
	forEachKind(t, "beside another release", func(t *testing.T, s *fixture) {
		s.start(t)
		previous, next := openOn[int](t, s, "n1", imdgo.SchemaVersion(1)),
			openOn[int](t, s, "n2", imdgo.SchemaVersion(2), tagsFromKey)
		ok(t, previous.Set(ctx, "tea/1", 0))
		time.Sleep(time.Second)
		db := new(countingSource)
		get := func() string { return result(next.GetOrLoad(ctx, "tea/1", db.load)) }
		for i, node := range threeNodes {
			wantResults(t, get(), result(i+1, nil))
			invalidateTags(t, s.Node(node), "rice")
			wantResults(t, get(), result(i+1, nil))
			invalidateTags(t, s.Node(node), "tea")
			time.Sleep(queryTime)
		}
		wantResults(t, get(), "4 <nil>", readLatest(previous, "tea/1"), "0")
	})
}

func wantNonePending(n *imdgotest.Node) error {
	if count := pendingCount(n); count > 0 {
		return fmt.Errorf("%d invalidations are pending", count)
	}
	return nil
}

func TestOverflowRemovesAllTaggedEntries(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(4<<20)))
		m := openOnAll(t, s, tagsFromKey)
		ok(t, m[0].SetMany(ctx, map[string]int{"unrelated/k": 1, "untagged": 1}))
		s.WaitReady()
		n := isolateFollower(s)
		for i := range 12 {
			invalidateTags(t, n, manyKeys(fmt.Sprint(i, "-"), 10_000)...)
		}
		wantResults(t, result(pendingCount(n)), "120000",
			result(s.log.count("event=invalidations_overflowed tags=all")), "1")
		if !s.partitioned {
			wantResults(t, readEventual(handleOn(m, n), "unrelated/k"), "nothing",
				readEventual(handleOn(m, n), "untagged"), "1 <nil>")
		}
		s.Heal()
		imdgotest.Eventually(t, 30*time.Second, func() error { return wantNonePending(n) })
		wantResults(t, readLatest(m[0], "unrelated/k"), "nothing", readLatest(m[0], "untagged"), "1")
	})
}

func TestStartingNodeInvalidatesPartitionsThatItDoesNotKnowYet(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		m := openPartitioned[int](t, c.Node("n1").Cache, "m", tagsFromKey)
		ok(t, m.SetMany(ctx, valuesFor(append(manyKeys("tea/", 40), "rice/1"), 1)))
		c.WaitReady()
		c.Stop("n3")
		n := c.Start("n3")
		ok(t, n.Cache.InvalidateTags(ctxWithin(0), "tea"))
		imdgotest.Eventually(t, 30*time.Second, func() error { return wantNonePending(n) })
		wantResults(t, result(m.Len(ctx)), "1 <nil>")
	})
}

func TestDeadPartitionDoesNotRepeatTheInvalidationOfAStartingNode(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 6)
		starting := c.Followers()[0].Name
		c.Stop(starting)
		time.Sleep(30 * time.Second) // until the other five are the voters
		leader := c.Leader().Cache
		ok(t, openPartitioned[int](t, leader, "p").Set(ctx, "opens the partitions", 0))
		time.Sleep(2 * time.Second)
		all := leader.Cluster().Partitions()
		dead := all[slices.IndexFunc(all, func(p monitor.Partition) bool {
			return !slices.Contains(p.Replicas, leader.Stats().NodeID)
		})]
		for _, node := range c.Nodes() {
			if node.Name != starting && slices.Contains(dead.Replicas, node.Cache.Stats().NodeID) {
				c.Isolate(node.Name)
			}
		}
		m := open[string, int](t, leader, "m", tagsFromKey)
		ok(t, m.Set(ctx, "ada/old session", 1))
		n := c.Start(starting)
		ok(t, n.Cache.InvalidateTags(ctxWithin(0), "ada"))
		eventually(t, "the old session is removed", func() bool { return m.Len() == 0 })
		time.Sleep(500 * time.Millisecond) // the node may not have known the partitions at its first attempt
		ok(t, m.Set(ctx, "ada/new session", 2))
		imdgotest.Eventually(t, time.Minute, func() error { return wantNonePending(n) }) // the partition is replaced
		wantResults(t, readLatest(m, "ada/new session"), "2")
	})
}
