package integration

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/footprint"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// All nodes write far more than the memory budget, with values of many sizes. Afterwards, the entries and
// the log must use at least half of the budget.
func TestMemoryBudgetHoldsDuringWrites(t *testing.T) {
	t.Parallel()
	const limit = 8 << 20
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(limit)))
		var writing sync.WaitGroup
		var done atomic.Int32
		for i, n := range c.Nodes() {
			m := mapOn[[]byte](t, c, n.Name, "filled")
			writing.Go(func() {
				defer done.Add(1)
				random := rand.New(rand.NewPCG(uint64(i), 0))
				for j := range 300 {
					values := make(map[string][]byte)
					for k := range 1 + random.IntN(40) {
						values[fmt.Sprintf("%d/%d/%d", i, j, k)] = make([]byte, random.IntN(1<<random.IntN(14)))
					}
					ok(t, m.SetMany(ctx, values))
				}
			})
		}
		for done.Load() < 3 {
			checkBudgets(t, c)
			time.Sleep(5 * time.Millisecond)
		}
		writing.Wait()
		checkBudgets(t, c)
		ok(t, c.Converged(ctx))
		s := c.Leader().Cache.Stats()
		if s.Evictions == 0 || s.UsedBytes < limit/2 {
			t.Errorf("want evictions and at least half of the budget in use: %+v", s)
		}
		t.Logf("%d entries, %d evictions, %d of %d bytes", s.Entries, s.Evictions, s.UsedBytes, s.BudgetBytes)
	})
}

// A rejected write changes nothing, even if it contains several entries.
func TestNoEvictionReturnsErrFull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(2<<20)))
		for _, n := range c.Nodes() {
			cache := n.Cache
			kept, err := imdgo.OpenMap[string, []byte](cache, "kept", imdgo.NoEviction)
			ok(t, err)
			value := make([]byte, 10_000)
			var full error
			stored := 0
			for ; full == nil; stored++ {
				full = kept.Set(ctx, fmt.Sprint(n.Name, stored), value)
			}
			wantErr(t, full, imdgo.ErrFull)
			before := kept.Len()
			wantErr(t, kept.SetMany(ctx, map[string][]byte{"a": value, "b": value}), imdgo.ErrFull)
			_, _, err = kept.SetIfAbsent(ctx, "c", value)
			wantErr(t, err, imdgo.ErrFull)
			ok(t, kept.Set(ctx, fmt.Sprint(n.Name, 0), make([]byte, 9_000))) // smaller than the old value
			if after := kept.Len(); after != before {
				t.Errorf("Len changed from %d to %d after rejected writes", before, after)
			}
			checkBudgets(t, c)
			ok(t, kept.Clear(ctx))
		}
		ok(t, c.Converged(ctx))
	})
}

func TestMapLimits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 1)
		cache := c.Leader().Cache
		few, err := imdgo.OpenMap[int, string](cache, "few", imdgo.MaxEntries(10), imdgo.LRU)
		ok(t, err)
		other, err := imdgo.OpenMap[int, string](cache, "other")
		ok(t, err)
		for i := range 100 {
			ok(t, few.Set(ctx, i, "v"))
			ok(t, other.Set(ctx, i, "v"))
			few.Get(0)
			if n := few.Len(); n > 10 {
				t.Fatalf("%d entries, want at most 10", n)
			}
		}
		if _, found := few.Get(0); !found || few.Len() != 10 || other.Len() != 100 {
			t.Errorf("%d entries, want 10; recently read entry found: %v; %d entries in the map without a "+
				"limit, want 100", few.Len(), found, other.Len())
		}
		many := map[int]string{}
		for i := range 11 {
			many[1000+i] = "v"
		}
		wantErr(t, few.SetMany(ctx, many), imdgo.ErrTooLarge)
		delete(many, 1000)
		ok(t, few.SetMany(ctx, many))
		if _, found := few.Get(1001); !found || few.Len() != 10 {
			t.Errorf("%d entries after SetMany with 10, want 10", few.Len())
		}
		// A lower limit shrinks the map without further writes.
		if _, err := imdgo.OpenMap[int, string](cache, "other", imdgo.MaxEntries(7)); err != nil {
			t.Fatal(err)
		}
		lower, err := imdgo.OpenMap[int, string](cache, "other", imdgo.MaxEntries(7))
		ok(t, err)
		ok(t, lower.Delete(ctx, -1)) // the first write replicates the map's options
		eventually(t, "the map has 7 entries", func() bool { return other.Len() == 7 })
		size, err := imdgo.OpenMap[int, []byte](cache, "size", imdgo.MaxBytes(10_000))
		ok(t, err)
		for i := range 100 {
			ok(t, size.Set(ctx, i, make([]byte, 1000)))
		}
		if n := size.Len(); n < 7 || n > 9 {
			t.Errorf("%d entries of 1000 bytes, want 7 to 9 in 10,000 bytes", n)
		}
		wantErr(t, size.Set(ctx, 1, make([]byte, 10_000)), imdgo.ErrTooLarge)
	})
}

// The smallest budget in the cluster applies from the time its node joins until it leaves.
func TestSmallestBudgetAppliesToAllNodes(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(16<<20)))
		m := mapOn[[]byte](t, c, "n1", "filled")
		for i := range 3000 {
			ok(t, m.Set(ctx, fmt.Sprint(i), make([]byte, 10_000)))
		}
		full := c.Leader().Cache.Stats()
		small := c.Start("n4", imdgo.WithMemoryBytes(5<<20))
		ok(t, small.Cache.WaitReady(ctx))
		checkBudgets(t, c)
		for _, n := range c.Nodes() {
			if s := n.Cache.Stats(); s.BudgetNodeID != small.Cache.Stats().NodeID || s.Entries >= full.Entries/2 {
				t.Errorf("%s has %d entries (previously %d) and uses the budget of %s", n.Name, s.Entries, full.Entries,
					s.BudgetNodeID)
			}
		}
		if s := small.Cache.Stats(); s.BudgetBytes != 5<<20 {
			t.Errorf("the smallest node has a budget of %d bytes, want %d", s.BudgetBytes, 5<<20)
		}
		c.Leave("n4")
		eventually(t, "the budget is 16 MiB again", func() bool {
			return c.Leader().Cache.Stats().BudgetBytes == 16<<20
		})
	})
}

// A follower repeatedly reads 200 keys and rewrites the missing ones, while the leader writes many entries
// that it reads only briefly. The leader chooses the entries to evict, so it must learn of the follower's
// reads. Otherwise one read in five would miss.
func TestReadsOnFollowersPreventEvictions(t *testing.T) {
	testtier.Long(t)
	skipUnderRace(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(4<<20)))
		leader, follower := c.Leader(), c.Followers()[0]
		m := mapOn[[]byte](t, c, leader.Name, "filled")
		read := mapOn[[]byte](t, c, follower.Name, "filled")
		value := make([]byte, 1000)
		const hot, writes = 200, 20_000
		loads := 0
		for i := range writes {
			transient := fmt.Sprint("passing/", i)
			ok(t, m.Set(ctx, transient, value))
			m.Get(transient)
			m.Get(transient)
			key := fmt.Sprint("read/", i%hot)
			if _, found := read.Get(key); !found {
				ok(t, read.Set(ctx, key, value))
				if i > writes/2 {
					loads++
				}
			}
			if i%10 == 0 {
				time.Sleep(10 * time.Millisecond) // the follower reports its reads
			}
		}
		if s := leader.Cache.Stats(); s.Evictions < 10_000 {
			t.Fatalf("%d evictions", s.Evictions)
		}
		t.Logf("%d of the last %d reads missed", loads, writes/2)
		if loads > writes/2/20 {
			t.Errorf("%d of the last %d reads missed", loads, writes/2)
		}
	})
}

// The Raft log lists evicted entries by key. Even with very long keys, a log entry must not exceed the size
// that a follower or the log store accepts.
func TestEvictionsOfLongKeys(t *testing.T) {
	testtier.Long(t)
	skipUnderRace(t)
	t.Parallel()
	for _, limit := range []int64{8 << 20, 256 << 20} {
		t.Run(fmt.Sprint(limit), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(limit)))
				p := newPressure(t, c)
				m, err := imdgo.OpenMap[string, []byte](c.Leader().Cache, "long")
				ok(t, err)
				for i := range min(1000, int(limit/4*3/(65<<10))) {
					ok(t, m.Set(ctx, strings.Repeat("k", 60_000)+fmt.Sprint(i), nil))
				}
				m, err = imdgo.OpenMap[string, []byte](c.Leader().Cache, "long", imdgo.MaxEntries(1))
				ok(t, err)
				short, cancel := context.WithTimeout(ctx, 20*time.Second)
				defer cancel()
				ok(t, m.Set(short, "k", nil))
				for m.Len() > 1 {
					if short.Err() != nil {
						t.Fatalf("%d entries are left", m.Len())
					}
					time.Sleep(10 * time.Millisecond)
				}
				p.stop()
			})
		})
	}
}

// A key yielded by All must not keep the memory of its own entry, or of any other, from being garbage
// collected.
func TestKeyFromAllRetainsNoEntry(t *testing.T) {
	c, err := imdgo.New(imdgo.WithMemoryBytes(64 << 20))
	ok(t, err)
	defer c.Close()
	ok(t, c.WaitReady(ctx))
	m, err := imdgo.OpenMap[string, []byte](c, "m")
	ok(t, err)
	for i := range 200 {
		ok(t, m.Set(ctx, fmt.Sprint("key", i), make([]byte, 64<<10)))
	}
	var kept string
	for k := range m.All() {
		kept = k
	}
	ok(t, m.Clear(ctx))
	ok(t, m.Set(ctx, "other", nil))
	with := footprint.Heap()
	runtime.KeepAlive(kept)
	without := footprint.Heap()
	if with > without+1<<20 {
		t.Errorf("one key retains %d bytes", with-without)
	}
}

func TestHeapStaysWithinTheBudgetWithTags(t *testing.T) {
	testtier.Long(t)
	skipUnderRace(t)
	for _, perTag := range []int{1, 2, 1000} {
		synctest.Test(t, func(t *testing.T) {
			const budget, batch = 20 << 20, 1000
			c := imdgotest.NewCluster(t, 1, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(budget))).Node("n1").Cache
			tag := func(kind, key int) string { return fmt.Sprint(kind, ":", key/perTag) }
			m := open[int, int](t, c, "m", imdgo.TTL(time.Hour), imdgo.TagsFunc(func(key, _ int) []string {
				return []string{tag(0, key), tag(1, key), tag(2, key), tag(3, key)}
			}))
			before, peak := footprint.Heap(), int64(0)
			for first := 0; first < 120*batch; first += batch { // replaces all entries once
				values := make(map[int]int, batch)
				for i := range batch {
					values[first+i] = i
				}
				ok(t, m.SetMany(ctx, values))
				ok(t, c.InvalidateTags(ctx, append(manyKeys("unused", 100), tag(0, first/2))...))
				if first%(10*batch) == 0 {
					peak = max(peak, footprint.Heap()-before)
				}
			}
			t.Logf("%d entries per tag: the heap is %.2f times the budget", perTag, float64(peak)/budget)
			if peak > budget || c.Stats().Evictions == 0 {
				t.Errorf("%d entries per tag: heap of %d bytes after %d evictions", perTag, peak, c.Stats().Evictions)
			}
		})
	}
}

// The heap shrinks with the accounted bytes, both after Clear and after a node installs a snapshot.
// Beforehand, every node reads an entry, whose decoded value could retain the old entries.
func TestHeapShrinksWithAccountedBytes(t *testing.T) {
	testtier.Long(t)
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(32<<20)))
		usedBytes := func() (bytes int64) {
			for _, n := range c.Nodes() {
				s := n.Cache.Stats()
				bytes += s.UsedBytes
			}
			return bytes
		}
		before := footprint.Heap() - usedBytes()
		fill := func() {
			m := mapOn[record](t, c, c.Leader().Name, "m")
			for i := range 100 {
				values := map[string]record{}
				for j := range 10 {
					values[fmt.Sprint(i, "/", j)] = record{Body: make([]byte, 10_000)}
				}
				ok(t, m.SetMany(ctx, values))
			}
		}
		check := func(when string) {
			t.Helper()
			ok(t, c.Converged(ctx))
			if now, accounted := footprint.Heap()-before, usedBytes(); now > accounted+accounted/5 {
				t.Errorf("%s: live heap is %d bytes, but only %d are accounted", when, now, accounted)
			}
		}
		read := func() {
			for _, n := range c.Nodes() {
				if _, found := mapOn[record](t, c, n.Name, "m").Get("7/7"); !found {
					t.Errorf("%s: entry not found", n.Name)
				}
			}
		}
		fill()
		check("after the first writes")
		read()
		ok(t, mapOn[record](t, c, "n1", "m").Clear(ctx))
		fill()
		check("after Clear and new writes")
		read()
		lagging := c.Followers()[0].Name
		c.Isolate(lagging)
		fill()
		time.Sleep(5 * time.Second)
		c.Heal()
		check("after installing a snapshot")
	})
}
