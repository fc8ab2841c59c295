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

// waitWritable waits until m's node can write key again.
func waitWritable(t *testing.T, m mapOf[int], key string) {
	t.Helper()
	imdgotest.Eventually(t, 30*time.Second, func() error {
		_, err := m.Expire(ctxWithin(queryTime), key, time.Hour)
		return err
	})
}

func TestInvalidateRemovesEverywhere(t *testing.T) {
	t.Parallel()
	runOnAllNodes(t, "", func(t *testing.T, s *fixture, m [3]mapOf[int]) {
		ok(t, m[0].SetMany(ctx, valuesFor([]string{"a", "b", "c"}, 1)))
		wantFasterThan(t, queryTime/10, func() {
			ok(t, errors.Join(m[1].Invalidate(ctx, "a", "b", "a"), m[1].Invalidate(ctx)))
		})
		wantResults(t, result(pendingCount(s.Node("n2"))), "0",
			readLatest(m[2], "a"), "nothing", readLatest(m[2], "b"), "nothing", readLatest(m[2], "c"), "1")
		ok(t, m[1].Set(ctx, "a", 2))
		wantResults(t, readEventual(m[1], "a"), "2 <nil>")
	})
}

func TestInvalidationSurvivesAnOutage(t *testing.T) {
	t.Parallel()
	canceled, cancel := context.WithCancel(ctx)
	cancel()
	for name, c := range map[string]struct {
		fault    func(s *fixture, writer string)
		deadline time.Duration // 0 means that the context is already canceled
		wait     time.Duration
	}{
		"election": {func(s *fixture, _ string) { s.Isolate(s.Leader().Name) }, 250 * time.Millisecond,
			250 * time.Millisecond},
		"isolated writer": {func(s *fixture, writer string) { s.Isolate(writer) }, time.Hour, time.Second},
		"no majority": {func(s *fixture, _ string) {
			s.Partition([]string{"n1"}, []string{"n2"}, []string{"n3"})
			time.Sleep(5 * time.Second)
		}, time.Hour, 0},
		"canceled context": {func(*fixture, string) {}, 0, 0},
	} {
		runOnAllNodes(t, name, func(t *testing.T, s *fixture, m [3]mapOf[int]) {
			node := s.Followers()[0]
			writer, keys := handleOn(m, node), manyKeys("", 40)
			ok(t, writer.SetMany(ctx, valuesFor(keys, 1)))
			c.fault(s, node.Name)
			caller := canceled
			if c.deadline > 0 {
				caller = ctxWithin(c.deadline)
			}
			wantFasterThan(t, c.wait, func() { ok(t, writer.Invalidate(caller, keys...)) })
			for _, key := range keys {
				wantResults(t, readEventual(writer, key), "nothing")
			}
			time.Sleep(2 * time.Second)
			s.Heal()
			for _, key := range keys {
				waitWritable(t, writer, key)
			}
			time.Sleep(time.Second)
			wantResults(t, result(pendingCount(node)), "0")
			s.WaitReady()
			for i, key := range keys {
				wantResults(t, readEventual(m[i%3], key), "nothing")
			}
		}, imdgo.TTL(time.Hour))
	}
}

func TestEveryReadMissesAPendingKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		n := c.Followers()[0]
		m, other := open[string, int](t, n.Cache, "m"), open[string, any](t, n.Cache, "m")
		ok(t, m.SetMany(ctx, map[string]int{"k": 1, "kept": 2}))
		c.Isolate(n.Name)
		defer c.Heal()
		ok(t, m.Invalidate(ctx, "k"))
		var snapshot []string
		for item, err := range m.Snapshot(ctx) {
			snapshot = append(snapshot, result(item, err))
		}
		wantResults(t, result(m.Get("k")), "0 false", result(other.Get("k")), "<nil> false",
			result(m.TTL("k")), "0s false", result(m.GetMany("k", "kept")), "map[kept:2]",
			result(maps.Collect(m.All())), "map[kept:2]", result(snapshot), "[{kept 2} <nil>]",
			readLatest(m, "k"), "nothing", result(m.Len()), "2", result(pendingCount(n)), "1")
	})
}

func TestEveryReadOfAPartitionMissesAPendingKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		m := openPartitioned[int](t, c.Node("n1").Cache, "m")
		ok(t, m.Set(ctx, "k", 1))
		slowLinks(c, 20*time.Millisecond)
		ok(t, m.Invalidate(ctxWithin(0), "k"))
		_, getErr := m.Get(ctx, "k")
		_, ttlErr := m.TTL(ctx, "k")
		wantErr(t, getErr, imdgo.ErrNotFound)
		wantErr(t, ttlErr, imdgo.ErrNotFound)
		wantResults(t, result(m.GetMany(ctx, "k")), "map[] <nil>", result(pendingCount(c.Node("n1"))), "1")
		for item, err := range m.All(ctx) {
			t.Errorf("All yields %v, %v", item, err)
		}
	})
}

func TestGetOrLoadDoesNotJoinLoadFromBeforeInvalidate(t *testing.T) {
	t.Parallel()
	for name, loading := range map[string]int{"on the same node": 0, "on another node": 1} {
		runOnAllNodes(t, name, func(t *testing.T, s *fixture, m [3]mapOf[int]) {
			slowLinks(s.Cluster, 5*time.Millisecond)
			db := countingSource{latency: time.Second}
			wantResults(t, staggered(func() string { return result(m[loading].GetOrLoad(ctx, "k", db.load)) },
				func() string {
					time.Sleep(queryTime)
					return result(m[0].Invalidate(ctxWithin(0), "k"), result(m[0].GetOrLoad(ctx, "k", db.load)))
				}), "1 <nil>; <nil>2 <nil>", readStored(m[2], "k"), "2")
		})
	}
}

// A node invalidates a key. The leader applies the removal, and another node then stores a new value.
// Before the first node learns of either, it invalidates the key again, which must remove the new value
// too.
func TestKeyAddedDuringARemovalIsRemovedAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		far := distantFollower(c) // 50 ms away
		writer, other := mapOn[int](t, c, far.Name, "m"), mapOn[int](t, c, c.Leader().Name, "m")
		ok(t, writer.Invalidate(ctxWithin(0), "k"))
		time.Sleep(60 * time.Millisecond)
		ok(t, other.Set(ctx, "k", 1))
		ok(t, writer.Invalidate(ctxWithin(0), "k"))
		for pendingCount(far) > 0 {
			wantResults(t, result(writer.Get("k")), "0 false")
			time.Sleep(5 * time.Millisecond)
		}
		wantResults(t, readLatest(other, "k"), "nothing")
	})
}

func TestOverflowClearsTheLargestMap(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		const budget = 4 << 20
		s.start(t, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(budget)))
		large := openOnAll(t, s)
		s.name = "small"
		small := openOnAll(t, s)
		node, keys := s.Followers()[0], manyKeys("", budget/4/80)
		for _, m := range []mapOf[int]{large[0], small[0]} {
			ok(t, m.SetMany(ctx, map[string]int{"unrelated": 1, "k": 1}))
		}
		ok(t, handleOn(large, node).Invalidate(ctx, keys...)) // a first attempt cannot overflow
		wantResults(t, readLatest(large[0], "unrelated"), "1", result(s.log.count("invalidations_overflowed")), "0")

		s.Isolate(node.Name)
		time.Sleep(time.Second)
		ok(t, handleOn(small, node).Invalidate(ctx, "k"))
		ok(t, handleOn(large, node).Invalidate(ctx, keys...))
		ok(t, handleOn(large, node).Invalidate(ctx, "k"))
		wantResults(t, readEventual(handleOn(large, node), "unrelated"), "nothing",
			result(pendingCount(node)), result(len(keys)+2),
			result(s.log.count("event=invalidations_overflowed map=m")), "1")
		if used := node.Cache.Stats().DecodedBytes; used > budget/64 {
			t.Errorf("pending invalidations use %d bytes", used)
		}
		s.Heal()
		s.WaitReady()
		time.Sleep(time.Second)
		wantResults(t, readLatest(large[0], "unrelated"), "nothing", readLatest(large[0], "k"), "nothing",
			readLatest(small[0], "unrelated"), "1", readLatest(small[0], "k"), "nothing",
			result(pendingCount(node)), "0")
		ok(t, handleOn(large, node).Set(ctx, "k", 2))
		wantResults(t, readEventual(handleOn(large, node), "k"), "2 <nil>")
	})
}

func TestPendingInvalidationsBorrowFreeMemory(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		const budget = 8 << 20
		s.start(t, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(budget)))
		m := openOnAll(t, s)
		ok(t, m[0].Set(ctx, "unrelated", 1))
		node := isolateFollower(s)
		ok(t, handleOn(m, node).Invalidate(ctx, manyKeys("", budget/16/100)...))
		wantResults(t, result(s.log.count("invalidations_overflowed")), "0")
		if used := node.Cache.Stats().DecodedBytes; used < budget/20 {
			t.Errorf("pending invalidations use %d bytes, want more than the share for node-local data", used)
		}
		if s.partitioned { // the partitions may apply the removals before the entries below arrive
			s.Heal()
			return
		}

		// The node must apply these entries before its own removals.
		leader := s.Leader()
		entries, value := open[int, string](t, leader.Cache, "entries"), strings.Repeat("v", 20_000)
		for key := 0; leader.Cache.Stats().Evictions == 0; key++ {
			ok(t, entries.Set(ctx, key, value))
		}
		s.Heal()
		for start := time.Now(); pendingCount(node) > 0 && time.Since(start) < time.Minute; {
			time.Sleep(100 * time.Millisecond)
		}
		synctest.Wait() // for the warning
		wantResults(t, result(s.log.count("invalidations_overflowed")), "1", readLatest(m[0], "unrelated"), "nothing")
	})
}

func TestCloseFlushesInvalidations(t *testing.T) {
	t.Parallel()
	runOnAllNodes(t, "when a leader returns", func(t *testing.T, s *fixture, m [3]mapOf[int]) {
		node, other := s.Followers()[0], handleOn(m, s.Leader())
		ok(t, other.Set(ctx, "k", 1))
		s.Isolate(node.Name)
		ok(t, handleOn(m, node).Invalidate(ctx, "k"))
		time.AfterFunc(time.Second, s.Heal)
		s.Stop(node.Name)
		wantResults(t, readLatest(other, "k"), "nothing")
		wantErr(t, handleOn(m, node).Invalidate(ctx, "k"), imdgo.ErrClosed)
	})
	runOnAllNodes(t, "or reports how many are lost", func(t *testing.T, s *fixture, m [3]mapOf[int]) {
		node := s.Followers()[0]
		s.Isolate(node.Name)
		defer s.Heal()
		ok(t, handleOn(m, node).Invalidate(ctx, "a", "b", "c"))
		start := time.Now()
		err := node.Cache.Close()
		wantErr(t, err, imdgo.ErrTimeout)
		took := time.Since(start)
		if took < 10*time.Second || !strings.Contains(err.Error(), "3 invalidations are lost") {
			t.Errorf("after %v: %v", took, err)
		}
		s.Kill(node.Name)
	})
}

func TestDeadPartitionDelaysOnlyItsOwnKeys(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 5)
		n, keys := c.Leader(), manyKeys("", 200)
		m := openPartitioned[int](t, n.Cache, "m")
		ok(t, m.SetMany(ctx, valuesFor(keys, 1)))
		c.WaitReady()
		time.Sleep(2 * time.Second)
		all := n.Cache.Cluster().Partitions()
		dead := all[slices.IndexFunc(all, func(p monitor.Partition) bool {
			return !slices.Contains(p.Replicas, n.Cache.Stats().NodeID)
		})]
		for _, node := range c.Nodes() {
			if slices.Contains(dead.Replicas, node.Cache.Stats().NodeID) {
				c.Isolate(node.Name)
			}
		}
		ok(t, m.Invalidate(ctx, keys...))
		if left := pendingCount(n); left == 0 || left == len(keys) {
			t.Errorf("%d of %d invalidations are pending", left, len(keys))
		}
		c.Heal()
		eventually(t, "nothing is pending", func() bool { return pendingCount(n) == 0 })
		wantResults(t, result(m.GetMany(ctx, keys...)), "map[] <nil>")
	})
}

func TestInvalidateTakesWhatDeleteRejects(t *testing.T) {
	t.Parallel()
	runOnAllNodes(t, "", func(t *testing.T, s *fixture, m [3]mapOf[int]) {
		for _, keys := range [][]string{
			{strings.Repeat("k", 65<<10)}, manyKeys("", 25_000), manyKeys(strings.Repeat("k", 60<<10), 300),
		} {
			ok(t, m[0].SetMany(ctx, map[string]int{"first": 1, "last": 1, "other": 1}))
			ok(t, m[0].Invalidate(ctx, slices.Concat([]string{"first"}, keys, []string{"last"})...))
			eventually(t, "nothing is pending", func() bool { return pendingCount(s.Node("n1")) == 0 })
			wanted := map[string]error{"first": imdgo.ErrNotFound, "last": imdgo.ErrNotFound, "other": nil}
			for key, want := range wanted {
				if _, err := m[1].GetEntry(ctx, key, imdgo.Linearizable); !errors.Is(err, want) {
					t.Errorf("after invalidating %d keys, %q has the error %v, want %v", len(keys), key, err, want)
				}
			}
		}
	})
}

func TestPartsOfALargeInvalidationShareOneSecond(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		m := open[string, int](t, c.Leader().Cache, "m")
		ok(t, m.Set(ctx, "last", 1))
		c.Isolate(c.Leader().Name)
		defer c.Heal()
		wantFasterThan(t, time.Second, func() { ok(t, m.Invalidate(ctx, append(manyKeys("", 50_000), "last")...)) })
		wantResults(t, result(m.Get("last")), "0 false")
	})
}

func TestInvalidateRejectsAnotherType(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t)
		// n2 opens a map that does not exist yet, and n1 then creates it as the other kind of map.
		s.name = "of another type"
		early := openOn[int](t, s, "n2")
		s.partitioned = !s.partitioned
		ok(t, openOn[int](t, s, "n1").Set(ctx, "k", 1))
		settle()
		wantErr(t, early.Invalidate(ctx, "k"), imdgo.ErrMapMismatch)
		wantResults(t, result(pendingCount(s.Node("n2"))), "0")
	})
}

// The node learns of the mismatch only from the leader, so no retry could succeed.
func TestInvalidationOfAnotherTypeIsDroppedAndLogged(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t)
		node := s.Followers()[0]
		s.Isolate(node.Name)
		ok(t, open[int, int](t, s.Leader().Cache, s.name).Set(ctx, 1, 1))
		ok(t, openOn[int](t, s, node.Name).Invalidate(ctx, "k"))
		s.Heal()
		eventually(t, "nothing is pending", func() bool { return pendingCount(node) == 0 })
		settle()
		wantResults(t, result(s.log.count("event=invalidations_dropped")), "1")
		time.Sleep(10 * time.Second) // until the next check-in reports the loss, which each node logs
		wantResults(t, result(s.log.count("event=invalidation_gap member="+node.Name)), "3")
	})
}

func TestOperatorsSeePendingInvalidations(t *testing.T) {
	t.Parallel()
	runOnAllNodes(t, "", func(t *testing.T, s *fixture, m [3]mapOf[int]) {
		node := s.Followers()[0]
		s.Isolate(node.Name)
		ok(t, handleOn(m, node).Invalidate(ctx, "a", "b"))
		state := func() string {
			all := node.Cache.Cluster().Metrics()
			i := slices.IndexFunc(all, func(m monitor.Metric) bool { return m.Name == "imdgo_pending_invalidations" })
			return result(all[i].Samples[0].Value, len(problemsNamed(node.Cache, "invalidations_pending")))
		}
		time.Sleep(8 * time.Second)
		wantResults(t, state(), "2 0")
		ok(t, handleOn(m, node).Invalidate(ctx, "a")) // must not reset the age of the pending invalidation
		time.Sleep(2 * time.Second)
		wantResults(t, state(), "2 1")
		s.Heal()
		eventually(t, "the problem is resolved", func() bool { return state() == "0 0" })
	})
}

// Writers change rows and invalidate them, while readers load them and the network fails.
func TestInvalidateUnderConcurrency(t *testing.T) {
	t.Parallel()
	runOnAllNodes(t, "", func(t *testing.T, s *fixture, m [3]mapOf[int]) {
		var mu sync.Mutex // guards rows
		rows := make(map[string]int)
		row := func(key string, change int) int {
			mu.Lock()
			defer mu.Unlock()
			rows[key] += change
			return rows[key]
		}
		load := func(_ context.Context, key string) (int, error) {
			defer time.Sleep(30 * time.Millisecond)
			return row(key, 0), nil
		}
		var clients sync.WaitGroup
		for i := range 6 {
			clients.Go(func() {
				for n, end := 0, time.Now().Add(4*time.Second); time.Now().Before(end); n++ {
					key, lo := fmt.Sprint((n+i)%3), 0
					if n%4 == 0 {
						lo = row(key, 1)
						wantApplied(t, "Invalidate", true,
							m[i%3].Invalidate(ctxWithin(time.Duration(i)*queryTime), key), true)
					}
					if v, err := m[i%3].GetOrLoad(ctx, key, load); v < lo || err != nil {
						t.Errorf("got %d, %v after invalidating version %d", v, err, lo)
					}
					time.Sleep(20 * time.Millisecond)
				}
			})
		}
		time.Sleep(time.Second / 2)
		s.Isolate(s.Leader().Name)
		time.Sleep(2 * time.Second)
		s.Heal()
		clients.Wait()
		s.WaitReady()
		time.Sleep(time.Second)
		for i := range 9 {
			wantLoad(t, m[i/3], fmt.Sprint(i%3), load, row(fmt.Sprint(i%3), 0))
		}
	})
}
