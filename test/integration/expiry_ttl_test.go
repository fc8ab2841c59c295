package integration

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

func TestEntryExpiresOnEveryNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		left := countdown(c, 5*time.Second)
		ok(t, c.Node("n1").Cache.Set("k", "v", imdgo.TTL(5*time.Second)))
		ok(t, c.Node("n1").Cache.Set("without TTL", "v"))
		advance(c, 4*time.Second)
		wantGet(t, "k", "v", c.Nodes()...)
		wantTTL(t, "k", left(), c.Nodes()...)
		advance(c, time.Second)
		wantGet(t, "k", nil, c.Nodes()...)
		wantLinearizable(t, "k", nil, c.Node("n3"))
		time.Sleep(1500 * time.Millisecond) // by now all nodes have removed it
		for _, n := range c.Nodes() {
			if count := n.Cache.Count(); count != 1 {
				t.Errorf("%s has %d entries, want 1", n.Name, count)
			}
		}
		wantGet(t, "without TTL", "v", c.Nodes()...)
		wantTTL(t, "without TTL", 0, c.Nodes()...)
	})
}

func TestConditionalWritesIgnoreExpiredEntries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		m1, m2 := mapOn[any](t, c, "n1", ""), mapOn[any](t, c, "n2", "")
		ok(t, m1.SetMany(ctx, map[string]any{"a": "old", "b": "old", "c": "old", "d": "old"}, imdgo.TTL(5*time.Second)))
		old, err := m1.GetEntry(ctx, "a")
		ok(t, err)
		advance(c, 5*time.Second)
		if n := m1.Len(); n != 4 {
			t.Fatalf("%d entries are in memory, want all 4", n)
		}
		_, stored, err := m2.SetIfAbsent(ctx, "a", "new")
		wantApplied(t, "SetIfAbsent", stored, err, true)
		_, stored, err = m2.SetIfVersion(ctx, "b", old.Version, "new")
		wantApplied(t, "SetIfVersion with the old version", stored, err, false)
		_, stored, err = m2.SetIfVersion(ctx, "b", 0, "new")
		wantApplied(t, "SetIfVersion with version 0", stored, err, true)
		deleted, err := m1.DeleteIfVersion(ctx, "c", old.Version)
		wantApplied(t, "DeleteIfVersion", deleted, err, false)
		found, err := m2.Expire(ctx, "d", time.Hour)
		wantApplied(t, "Expire", found, err, false)
		for key, want := range map[string]any{"a": "new", "b": "new", "c": nil, "d": nil} {
			wantLinearizable(t, key, want, c.Node("n1"))
		}
	})
}

// An entry has expired but is still in memory, and a write needs its space. However recent the expiry, the
// write must neither fail nor evict a live entry.
func TestExpiredEntriesAreReclaimedFirst(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string][]imdgo.MapOption{
		"MaxEntries":         {imdgo.MaxEntries(2)},
		"MaxEntries, LRU":    {imdgo.MaxEntries(2), imdgo.LRU},
		"MaxEntries, pinned": {imdgo.MaxEntries(2), imdgo.NoEviction},
		"MaxBytes":           {imdgo.MaxBytes(500)},
		"MaxBytes, pinned":   {imdgo.MaxBytes(500), imdgo.NoEviction},
		"both limits, LRU":   {imdgo.MaxEntries(2), imdgo.MaxBytes(700), imdgo.LRU},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3)
				m := open[string, int](t, c.Followers()[0].Cache, "m", opts...)
				ok(t, m.Set(ctx, "keep", 1))
				for _, age := range []time.Duration{0, 1, time.Millisecond, 100 * time.Millisecond,
					245 * time.Millisecond} {
					ok(t, m.Set(ctx, "expires", 1, imdgo.TTL(time.Second)))
					m.Get("keep")
					advance(c, time.Second+age)
					if n := m.Len(); n != 2 {
						t.Fatalf("%d entries, want 2: the expired one must still be there", n)
					}
					if err := m.Set(ctx, "new", 1); err != nil {
						t.Errorf("write %v after the expiry: %v", age, err)
					}
					if _, found := m.Get("keep"); !found {
						t.Fatalf("write %v after the expiry evicted a live entry", age)
					}
					ok(t, m.Delete(ctx, "new"))
				}
			})
		})
	}
}

// The memory budget is full, and half of the entries have expired. New entries replace those, and
// no others.
func TestExpiredEntriesLeaveFullCacheFirst(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(4<<20)))
		leader, value := c.Leader().Cache, make([]byte, 1000)
		live := open[int, []byte](t, leader, "live")
		expired := open[int, []byte](t, leader, "expired", imdgo.TTL(time.Minute))
		kept := open[int, []byte](t, leader, "kept", imdgo.NoEviction)
		for i := 0; leader.Stats().Evictions == 0; i++ {
			ok(t, live.Set(ctx, i, value))
			ok(t, expired.Set(ctx, i, value))
		}
		evicted, liveBefore, before := leader.Stats().Evictions, live.Len(), expired.Len()
		advance(c, time.Minute)
		for i := range before / 2 {
			ok(t, live.Set(ctx, -i, value))
			ok(t, kept.Set(ctx, i, value))
		}
		if n := leader.Stats().Evictions - evicted; n > 0 || live.Len() < liveBefore {
			t.Errorf("%d evictions while %d of %d expired entries remained", n, expired.Len(), before)
		}
		ok(t, c.Converged(ctx))
	})
}

func TestTTLCanBeChangedOnAnyNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		n1, n2, n3 := c.Node("n1"), c.Node("n2"), c.Node("n3")
		m1, m2, m3 := mapOn[any](t, c, "n1", ""), mapOn[any](t, c, "n2", ""), mapOn[any](t, c, "n3", "")
		ok(t, m1.Set(ctx, "k", "v", imdgo.TTL(time.Minute)))
		wantTTL(t, "k", time.Minute, n1)

		found, err := m2.Expire(ctx, "k", time.Hour)
		wantApplied(t, "Expire", found, err, true)
		wantTTL(t, "k", time.Hour, n2)
		advance(c, 59*time.Minute)
		wantGet(t, "k", "v", c.Nodes()...)

		found, err = m3.Persist(ctx, "k")
		wantApplied(t, "Persist", found, err, true)
		wantTTL(t, "k", 0, n3)
		advance(c, 24*time.Hour)
		wantGet(t, "k", "v", c.Nodes()...)

		found, err = m1.Expire(ctx, "k", 10*time.Second)
		wantApplied(t, "Expire", found, err, true)
		ok(t, m1.Set(ctx, "k", "v")) // a write without a TTL clears the expiry
		wantTTL(t, "k", 0, n1)
		e, err := m1.GetEntry(ctx, "k")
		ok(t, err)
		_, stored, err := m1.SetIfVersion(ctx, "k", e.Version, "v", imdgo.TTL(20*time.Second))
		wantApplied(t, "SetIfVersion", stored, err, true)
		wantTTL(t, "k", 20*time.Second, n1)
		advance(c, 20*time.Second)
		wantGet(t, "k", nil, c.Nodes()...)

		found, err = m1.Expire(ctx, "missing", time.Second)
		wantApplied(t, "Expire", found, err, false)
	})
}

// Each node's wall clock is wrong by a different amount. Expiry depends on none of them, whichever node
// leads.
func TestLeaderChangePreservesTTLs(t *testing.T) {
	t.Parallel()
	for how, test := range map[string]struct {
		lose, recover func(c *imdgotest.Cluster, leader string)
	}{
		"killed":   {(*imdgotest.Cluster).Kill, func(c *imdgotest.Cluster, leader string) { c.Start(leader) }},
		"isolated": {(*imdgotest.Cluster).Isolate, func(c *imdgotest.Cluster, _ string) { c.Heal() }},
	} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3)
				for i, n := range c.Nodes() {
					c.Skew(n.Name, time.Duration(i-1)*5*time.Hour)
				}
				old := c.Leader()
				minute, hour := countdown(c, time.Minute), countdown(c, time.Hour)
				ok(t, old.Cache.Set("minute", "v", imdgo.TTL(time.Minute)))
				ok(t, old.Cache.Set("hour", "v", imdgo.TTL(time.Hour)))
				settle()
				c.Advance(30 * time.Second)
				test.lose(c, old.Name)
				leader := c.Leader()
				wantTTL(t, "minute", minute(), leader)
				wantTTL(t, "hour", hour(), leader)
				test.recover(c, old.Name)
				c.WaitReady()
				wantTTL(t, "minute", minute(), c.Nodes()...)
				advance(c, minute())
				wantGet(t, "minute", nil, c.Nodes()...)
				wantGet(t, "hour", "v", c.Nodes()...)
			})
		})
	}
}

// The leader dies right after acknowledging a write, before the others have applied it. They apply it 30 s
// later, under the next leader. The entry's old timestamp must not set the cluster time back.
func TestOldTimestampDoesNotTurnTimeBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		left := countdown(c, time.Minute)
		ok(t, c.Node("n1").Cache.Set("a", "v", imdgo.TTL(time.Minute)))
		ok(t, c.Converged(ctx))
		old := c.Leader().Name
		ok(t, c.Node(old).Cache.Set("b", "v", imdgo.TTL(time.Minute)))
		c.Advance(30 * time.Second) // without settle, which would let the entry arrive first
		c.Kill(old)
		leader := c.Leader()
		wantTTL(t, "a", left(), leader)
		wantTTL(t, "b", left(), leader)
		c.Start(old)
		c.WaitReady()
		advance(c, left())
		wantGet(t, "a", nil, c.Nodes()...)
		wantGet(t, "b", nil, c.Nodes()...)
	})
}

func TestWrongWallClockDoesNotAffectTTLs(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3)
				wrong, other := c.Leader(), c.Followers()[0]
				if role == "follower" {
					wrong, other = other, wrong
				}
				left := countdown(c, time.Minute)
				ok(t, other.Cache.Set("before", "v", imdgo.TTL(time.Minute)))
				c.Skew(wrong.Name, time.Hour)
				ok(t, wrong.Cache.Set("here", "v", imdgo.TTL(time.Minute)))
				ok(t, other.Cache.Set("elsewhere", "v", imdgo.TTL(time.Minute)))
				c.Skew(wrong.Name, -time.Hour)
				settle()
				for _, key := range []string{"before", "here", "elsewhere"} {
					wantTTL(t, key, left(), c.Nodes()...)
				}
				advance(c, left())
				for _, key := range []string{"before", "here", "elsewhere"} {
					wantGet(t, key, nil, c.Nodes()...)
				}
			})
		})
	}
}

// The leader sends a timestamp about once a second, which corrects the followers' clocks. Without it, the
// clock would be off by 0.3 s after 20 s.
func TestLeaderCorrectsDriftingClock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		leader, follower := c.Leader(), c.Followers()[0]
		left := countdown(c, time.Minute)
		ok(t, leader.Cache.Set("k", "v", imdgo.TTL(time.Minute)))
		for _, rate := range []float64{1.015, 0.985} {
			c.Drift(follower.Name, rate)
			time.Sleep(20 * time.Second)
			wantTTL(t, "k", left(), follower)
		}
		time.Sleep(left() + 2*maxLateExpiry)
		wantGet(t, "k", nil, c.Nodes()...)
	})
}

// A node's clock includes the time for which it was suspended.
func TestSuspendedNodeDoesNotReturnExpiredEntries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		ok(t, c.Node("n1").Cache.Set("k", "v", imdgo.TTL(time.Minute)))
		ok(t, c.Converged(ctx))
		suspended := c.Followers()[0]
		c.Isolate(suspended.Name)
		c.Jump(suspended.Name, time.Minute)
		time.Sleep(maxLateExpiry)
		wantGet(t, "k", nil, suspended)
		wantGet(t, "k", "v", c.Leader())
	})
}

// 100,000 entries expire at the same time. All nodes must remove them promptly without delaying other
// writes. The test measures real time, so it does not run in a synctest bubble.
func TestManyEntriesExpireTogether(t *testing.T) {
	testtier.Long(t)
	const entries, batch = 100_000, 1000
	c := imdgotest.NewCluster(t, 3)
	m := mapOn[string](t, c, c.Leader().Name, "many")
	for i := range entries / batch {
		values := make(map[string]string, batch)
		for j := range batch {
			values[fmt.Sprint("key", i*batch+j)] = "a value of some length"
		}
		if err := m.SetMany(t.Context(), values, imdgo.TTL(time.Hour)); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.Converged(t.Context()); err != nil {
		t.Fatal(err)
	}
	var writes atomic.Int64
	var slowest time.Duration // latency of a write on a follower
	var writing sync.WaitGroup
	var stop atomic.Bool
	writer := mapOn[int64](t, c, c.Followers()[0].Name, "writes")
	writing.Go(func() {
		for !stop.Load() {
			start := time.Now()
			if err := writer.Set(t.Context(), "a", writes.Add(1)); err != nil {
				t.Error(err)
			}
			slowest = max(slowest, time.Since(start))
		}
	})
	c.Advance(time.Hour)
	start := time.Now()
	imdgotest.Eventually(t, 20*time.Second, func() error {
		for _, n := range c.Nodes() {
			if left := n.Cache.Stats().Entries; left > 1 {
				return fmt.Errorf("%s still has %d entries", n.Name, left)
			}
		}
		return nil
	})
	took := time.Since(start)
	stop.Store(true)
	writing.Wait()
	t.Logf("the entries left all nodes within %v; the slowest of %d other writes took %v", took, writes.Load(), slowest)
	if slowest > 5*time.Second {
		t.Errorf("a write took %v", slowest)
	}
}

// The links are slow, so the leaders take a while to remove the expired entries. Writes that need their
// memory in the meantime must not evict a live entry, and the rest must still be removed.
func TestPacedExpiryEvictsNoLiveEntry(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachKind(t, "full map", func(t *testing.T, s *fixture) {
		const expiring, live = 20_000, 1000
		s.start(t, imdgotest.WithCacheOptions(imdgo.WithPartitionCount(8), imdgo.WithReplicationFactor(3)))
		// The limit adds a 10% margin, because partitions get equal shares of the limit but unequal numbers
		// of keys.
		m, node := openOn[int](t, s, "n1", imdgo.MaxEntries((expiring+live)*11/10)), s.Node("n1").Cache
		entries := func(prefix string, n int) map[string]int {
			values := make(map[string]int, n)
			for i := range n {
				values[fmt.Sprint(prefix, i)] = i
			}
			return values
		}
		ok(t, m.SetMany(ctx, entries("old", live)))
		for i := range expiring / 500 { // the entries of one operation expire together
			ok(t, m.SetMany(ctx, entries(fmt.Sprint(i, "-"), 500), imdgo.TTL(time.Second)))
		}
		s.Delay("n1", "n2", 30*time.Millisecond)
		s.Delay("n1", "n3", 30*time.Millisecond)
		s.Delay("n2", "n3", 30*time.Millisecond)
		time.Sleep(1100 * time.Millisecond) // the clocks of the partitions' leaders lag by the delay
		if removed := node.Stats().Expirations; removed > expiring/2 {
			t.Fatalf("%d of %d entries are removed, want a backlog", removed, expiring)
		}
		ok(t, m.SetMany(ctx, entries("new", expiring*3/4)))
		time.Sleep(5 * time.Second)
		if stats := node.Stats(); stats.Evictions != 0 || stats.Expirations != expiring {
			t.Errorf("%d evictions and %d expirations, want 0 and %d", stats.Evictions, stats.Expirations, expiring)
		}
	})
}
