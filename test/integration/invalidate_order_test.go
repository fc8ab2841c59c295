package integration

import (
	"context"
	"fmt"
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

// A page is built from a cached price, and another node reads it all the time. If the removal of the page overtook
// that of the price, the page would be rebuilt from the old price. Equal keys are in the same partition.
func TestPendingInvalidationsKeepTheirOrder(t *testing.T) {
	t.Parallel()
	// Each function invalidates a price and its page, without waiting.
	type invalidator func(cache *imdgo.Cache, prices, pages mapOf[int]) []error
	gone := canceledContext()
	for name, invalidate := range map[string]invalidator{
		"keys": func(_ *imdgo.Cache, prices, pages mapOf[int]) []error {
			return []error{prices.Invalidate(gone, "tea"), pages.Invalidate(gone, "tea")}
		},
		"repeats": func(_ *imdgo.Cache, prices, pages mapOf[int]) []error {
			return []error{pages.Invalidate(gone, "tea"), prices.Invalidate(gone, "tea"), pages.Invalidate(gone, "tea"),
				prices.Invalidate(gone, "tea")}
		},
		"a map and a tag": func(cache *imdgo.Cache, prices, _ mapOf[int]) []error {
			return []error{prices.InvalidateAll(gone), cache.InvalidateTags(gone, "page")}
		},
	} {
		forEachKind(t, name, func(t *testing.T, s *fixture) {
			s.start(t)
			prices := openOnAll(t, s)
			s.name = "pages"
			pages := openOnAll(t, s, imdgo.TagsFunc(func(string, int) []string { return []string{"page"} }))
			var row atomic.Int64
			page := func(n *imdgotest.Node) string {
				build := func(ctx context.Context, key string) (int, error) {
					return handleOn(prices, n).GetOrLoad(ctx, key, func(context.Context, string) (int, error) {
						return int(row.Load()), nil
					})
				}
				return result(handleOn(pages, n).GetOrLoad(ctx, "tea", build))
			}
			reader, writer := s.Leader(), s.Followers()[0]
			slowLinks(s.Cluster, 5*time.Millisecond)
			for version := 1; version <= 3; version++ {
				page(reader)
				time.Sleep(queryTime)
				if version == 3 {
					s.Isolate(writer.Name)
					time.Sleep(1200 * time.Millisecond)
				}
				ok(t, handleOn(prices, writer).Invalidate(gone, "tea")) // is in flight during the others
				time.Sleep(time.Millisecond)
				row.Store(int64(version))
				for _, err := range invalidate(writer.Cache, handleOn(prices, writer), handleOn(pages, writer)) {
					ok(t, err)
				}
				s.Heal()
				for start := time.Now(); pendingCount(writer) > 0 && time.Since(start) < time.Minute; {
					page(reader)
					time.Sleep(2 * time.Millisecond)
				}
				time.Sleep(queryTime)
				wantResults(t, page(writer), result(version, nil))
			}
		})
	}
}

func TestAlternatingInvalidationsShareRoundTrips(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t)
		n := s.Followers()[0]
		var all []mapOf[int]
		for i := range 5 {
			s.name = fmt.Sprint("m", i)
			all = append(all, openOn[int](t, s, n.Name))
		}
		ok(t, all[0].Set(ctx, "opens the partitions", 1))
		const delay = 10 * time.Millisecond
		slowLinks(s.Cluster, delay)
		for i, key := range manyKeys("", 500) {
			ok(t, all[i%len(all)].Invalidate(canceledContext(), key))
			ok(t, n.Cache.InvalidateTags(canceledContext(), key))
		}
		time.Sleep(20 * delay)
		wantResults(t, result(pendingCount(n)), "0")
	})
}

func TestInvalidateAllIsNotLost(t *testing.T) {
	t.Parallel()
	runOnAllNodes(t, "with a canceled context", func(t *testing.T, s *fixture, m [3]mapOf[int]) {
		ok(t, m[0].SetMany(ctx, valuesFor(manyKeys("", 40), 1)))
		ok(t, m[1].InvalidateAll(canceledContext()))
		wantResults(t, readEventual(m[1], "7"), "nothing")
		eventually(t, "nothing is pending", func() bool { return pendingCount(s.Node("n2")) == 0 })
		for _, key := range manyKeys("", 40) {
			wantResults(t, readLatest(m[2], key), "nothing")
		}
		s.Stop("n2")
		wantErr(t, m[1].InvalidateAll(ctx), imdgo.ErrClosed)
	})
	runOnAllNodes(t, "during an outage", func(t *testing.T, s *fixture, all [3]mapOf[int]) {
		ok(t, all[0].Set(ctx, "k", 0))
		n := isolateFollower(s)
		m, db := handleOn(all, n), countingSource{latency: queryTime}
		get := func() string { return result(m.GetOrLoad(ctx, "k", db.load)) }
		wantFasterThan(t, 0, func() { ok(t, m.InvalidateAll(ctx)) })
		wantResults(t, get(), "1 <nil>", get(), "1 <nil>", result(pendingCount(n)), "1")
		ok(t, m.InvalidateAll(ctx)) // drops the local value
		wantResults(t, staggered(get, func() string {
			time.Sleep(queryTime / 2)
			ok(t, m.InvalidateAll(ctx)) // detaches the running load
			return get()
		}), "2 <nil>; 3 <nil>", get(), "3 <nil>")
		s.Heal()
		imdgotest.Eventually(t, 30*time.Second, func() error { return wantNonePending(n) })
		wantResults(t, readLatest(all[0], "k"), "nothing")
	})
	runOnAllNodes(t, "on a load of another node", func(t *testing.T, s *fixture, m [3]mapOf[int]) {
		db := countingSource{latency: time.Second}
		wantResults(t, staggered(func() string { return result(m[0].GetOrLoad(ctx, "k", db.load)) }, func() string {
			time.Sleep(queryTime)
			return result(m[1].InvalidateAll(ctx))
		}), "1 <nil>; <nil>", readStored(m[2], "k"), "nothing")
	})
}

func TestUpdateWaitsForAPendingRemoval(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, invalidate := range map[string]func(*imdgo.Cache, mapOf[int]) error{
		"key": func(_ *imdgo.Cache, m mapOf[int]) error { return m.Invalidate(canceledContext(), "ada/token") },
		"map": func(_ *imdgo.Cache, m mapOf[int]) error { return m.InvalidateAll(canceledContext()) },
		"tag": func(c *imdgo.Cache, _ mapOf[int]) error { return c.InvalidateTags(canceledContext(), "ada") },
	} {
		runOnAllNodes(t, name, func(t *testing.T, s *fixture, all [3]mapOf[int]) {
			n := s.Followers()[0]
			m := handleOn(all, n)
			ok(t, m.Set(ctx, "ada/token", 7))
			slowLinks(s.Cluster, 5*time.Millisecond)
			ok(t, invalidate(n.Cache, m))
			increase := func(old int, _ bool) (int, error) { return old + 1, nil }
			wantResults(t, result(m.Update(ctx, "ada/token", increase)), "1 <nil>")
			time.Sleep(queryTime)
			wantResults(t, readLatest(all[0], "ada/token"), "1")

			s.Isolate(n.Name)
			defer s.Heal()
			time.Sleep(2 * time.Second)
			ok(t, invalidate(n.Cache, m))
			_, err := m.Update(ctx, "ada/token", func(int, bool) (int, error) { return 0, imdgo.DeleteEntry })
			wantErr(t, err, imdgo.ErrNoLeader)
		}, tagsFromKey)
	}
}

// The node can reach the leader, so its invalidations must not wait for its own snapshot.
func TestNodeThatReceivesASnapshotSendsItsInvalidations(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(64<<20)))
		onLeader := open[string, int](t, c.Leader().Cache, "m", imdgo.TTL(time.Hour), tagsFromKey)
		ok(t, onLeader.SetMany(ctx, map[string]int{"a": 1, "b/1": 1, "c": 1}))
		bulk := open[int, string](t, c.Leader().Cache, "bulk")
		for i := range 400 {
			ok(t, bulk.Set(ctx, i, strings.Repeat("x", 60<<10)))
		}
		for _, n := range c.Nodes() {
			c.Net().DelayOneWay(n.Name, "n4", 100*time.Millisecond) // limits a connection to 2.5 MiB/s
		}
		joiner := c.Start("n4").Cache
		m := open[string, int](t, joiner, "m", imdgo.TTL(time.Hour), tagsFromKey)
		time.Sleep(3 * time.Second)
		for i, invalidate := range []func() error{
			func() error { return m.Invalidate(ctx, "a") },
			func() error { return joiner.InvalidateTags(ctx, "b") },
			func() error { return m.InvalidateAll(ctx) },
		} {
			ok(t, invalidate())
			wantResults(t, result(onLeader.Len()), result(2-i))
			time.Sleep(200 * time.Millisecond)
		}
		if joiner.Readable() == nil {
			t.Error("the snapshot arrived too early for this test")
		}
	})
}

func TestInvalidateTagsAcceptsAnyNumber(t *testing.T) {
	t.Parallel()
	runOnAllNodes(t, "", func(t *testing.T, s *fixture, m [3]mapOf[int]) {
		ok(t, m[0].SetMany(ctx, map[string]int{"0/first": 1, "29999/last": 1, "30000/kept": 1}))
		invalidateTags(t, s.Node("n2"), manyKeys("", 30_000)...)
		wantResults(t, readLatest(m[2], "0/first"), "nothing", readLatest(m[2], "29999/last"), "nothing",
			readLatest(m[2], "30000/kept"), "1")
	}, tagsFromKey)
}

// The tags exceed the memory for failing groups, and the budget of the partitions' logs.
func TestManyTagsDoNotOverflowInAHealthyCluster(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(8<<20)))
		sessions := openPartitioned[int](t, c.Leader().Cache, "sessions", imdgo.NoEviction, tagsFromKey)
		ok(t, sessions.Set(ctx, "ada/token", 1))
		follower := c.Followers()[0]
		invalidateTags(t, follower, manyKeys("product ", 200_000)...)
		imdgotest.Eventually(t, time.Minute, func() error { return wantNonePending(follower) })
		wantResults(t, result(sessions.Get(ctx, "ada/token")), "1 <nil>")
	})
}

// No session carries one of the tags, so none may be lost to an overflow.
func TestPendingProductTagsRemoveNoSessions(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const budget = 64 << 20
		c := imdgotest.NewCluster(t, 3,
			imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(budget), imdgo.WithPartitionCount(32)))
		leader, follower := c.Leader(), c.Followers()[0]
		sessions := open[string, int](t, leader.Cache, "sessions", imdgo.NoEviction, tagsFromKey)
		ok(t, sessions.SetMany(ctx, valuesFor(manyKeys("ada/", 100), 1)))
		pages := openPartitioned[string](t, leader.Cache, "pages")
		for _, key := range manyKeys("", 1200) { // leaves no free memory to borrow
			ok(t, pages.Set(ctx, key, strings.Repeat("x", 60<<10)))
		}
		time.Sleep(2 * time.Second)

		c.Isolate(follower.Name)
		time.Sleep(1500 * time.Millisecond)
		var callers sync.WaitGroup
		for i := range 300 {
			callers.Go(func() { invalidateTags(t, follower, manyKeys(fmt.Sprint("product ", i, "-"), 100)...) })
			time.Sleep(5 * time.Millisecond)
		}
		callers.Wait()
		wantResults(t, result(pendingCount(follower)), "30000")
		c.Heal()
		imdgotest.Eventually(t, time.Minute, func() error { return wantNonePending(follower) })
		wantResults(t, result(sessions.Len()), "100")
	})
}

// A node that falls behind knows the partitions, so its removals for both kinds of maps overtake its snapshot.
func TestNodeThatCatchesUpSendsItsInvalidations(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(64<<20)))
		all := openOnAll(t, s, imdgo.TTL(time.Hour))
		leader, n := s.Leader(), s.Followers()[0]
		keys := []string{"a", "b", "c"}
		ok(t, handleOn(all, leader).SetMany(ctx, valuesFor(keys, 1)))
		bulk := open[int, string](t, leader.Cache, "bulk")
		s.Isolate(n.Name) // too briefly for its partitions to move
		for i := range 400 {
			ok(t, bulk.Set(ctx, i, strings.Repeat("x", 60<<10)))
		}
		s.Heal()
		s.Net().DelayOneWay(leader.Name, n.Name, 100*time.Millisecond) // limits a connection to 2.5 MiB/s
		time.Sleep(3 * time.Second)
		for _, key := range keys {
			ok(t, handleOn(all, n).Invalidate(ctx, key))
			wantResults(t, readLatest(handleOn(all, leader), key), "nothing")
		}
		if open[int, string](t, n.Cache, "bulk").Len() == bulk.Len() {
			t.Error("the snapshot arrived too early for this test")
		}
	})
}

func TestTagsAreNotPendingForThePartitionsOfALostCluster(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		ok(t, openPartitioned[int](t, c.Node("n1").Cache, "m").Set(ctx, "opens the partitions", 1))
		c.WaitReady()
		c.Kill("n1")
		c.Kill("n2")
		survivor := c.Node("n3")
		invalidateTags(t, survivor, "during the outage")
		c.Start("n1")
		c.Start("n2")
		imdgotest.Eventually(t, 2*time.Minute, func() error { return wantNonePending(survivor) })
		// The new cluster may be creating partitions, and the call does not wait for those without a leader.
		invalidateTags(t, survivor, "afterwards")
		imdgotest.Eventually(t, 5*time.Second, func() error { return wantNonePending(survivor) })
	})
}
