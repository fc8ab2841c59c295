package integration

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// injectFaults repeatedly kills or isolates a node, usually the leader, or disrupts its links. The cluster
// recovers between rounds.
func injectFaults(c *imdgotest.Cluster, rounds int, random *rand.Rand) {
	for range rounds {
		victim := c.Leader().Name
		if random.IntN(3) == 0 {
			victim = c.Followers()[0].Name
		}
		switch random.IntN(4) {
		case 0:
			c.Kill(victim)
			sleepRandom(random, 4*time.Second)
			c.Restart(victim)
		case 1:
			c.Isolate(victim)
			sleepRandom(random, 6*time.Second)
			c.Heal()
		case 2:
			for range 30 {
				for _, other := range c.Nodes() {
					c.Reset(victim, other.Name)
				}
				sleepRandom(random, 200*time.Millisecond)
			}
		default:
			cutRandomLinks(c, victim, random)
			sleepRandom(random, 6*time.Second)
			c.Heal()
		}
		c.WaitReady()
		sleepRandom(random, time.Second)
	}
}

// cutRandomLinks cuts a random subset of the victim's links, in one or both directions.
func cutRandomLinks(c *imdgotest.Cluster, victim string, random *rand.Rand) {
	for _, other := range c.Nodes() {
		if other.Name == victim || random.IntN(2) == 0 {
			continue
		}
		switch random.IntN(3) {
		case 0:
			c.CutOneWay(victim, other.Name)
		case 1:
			c.CutOneWay(other.Name, victim)
		default:
			c.Cut(victim, other.Name)
		}
	}
}

// Each acknowledged increment is applied exactly once, an increment with an unknown outcome at most once,
// and a failed increment not at all.
func TestEachIncrementCountsOnceDuringFaults(t *testing.T) {
	forEachSeed(t, 3, func(t *testing.T, random *rand.Rand) {
		c := slowCluster(t, 3, random, imdgotest.WithCacheOptions(imdgo.WithTimeout(3*time.Second)))
		var acknowledged, unknown atomic.Int64
		stop := startWorkers(t, c, 2, random, func(node string, _ int, _ *rand.Rand) {
			m, ctx := mapOn[int64](t, c, node, "counters"), context.Background()
			e, err := m.GetEntry(ctx, "hits", imdgo.Eventual)
			if err != nil && !errors.Is(err, imdgo.ErrNotFound) {
				isUnknownOutcome(t, err)
				return
			}
			switch _, swapped, err := m.SetIfVersion(ctx, "hits", e.Version, e.Value+1); {
			case err == nil && swapped:
				acknowledged.Add(1)
			case err != nil && isUnknownOutcome(t, err):
				unknown.Add(1)
			}
		})
		injectFaults(c, 8, random)
		stop()
		e, err := mapOn[int64](t, c, "n1", "counters").GetEntry(t.Context(), "hits", imdgo.Linearizable)
		lo, hi := acknowledged.Load(), acknowledged.Load()+unknown.Load()
		if err != nil || e.Value < lo || e.Value > hi {
			t.Errorf("the counter is %d, error %v, want %d to %d", e.Value, err, lo, hi)
		}
		t.Logf("%d acknowledged increments, %d of unknown outcome, the counter is %d", lo, hi-lo, e.Value)
	})
}

func TestLockHasOneHolderDuringFaults(t *testing.T) {
	testtier.Long(t)
	forEachSeed(t, 3, func(t *testing.T, random *rand.Rand) {
		c := slowCluster(t, 3, random, imdgotest.WithCacheOptions(imdgo.WithTimeout(3*time.Second)))
		var holders, taken, attempts atomic.Int64
		stop := startWorkers(t, c, 2, random, func(node string, _ int, random *rand.Rand) {
			locks := func() *imdgo.Map[string, int64] { return mapOn[int64](t, c, node, "locks") }
			me, ctx := attempts.Add(1), context.Background()
			deadline := time.Now().Add(3 * time.Second)
			version, held, err := locks().SetIfAbsent(ctx, "lock", me)
			if err != nil && !isUnknownOutcome(t, err) || err == nil && !held {
				return
			}
			if err != nil {
				// The outcome is unknown, and a read could overtake the write. After the deadline, no
				// leader accepts the write. If one already has, the Delete of "barrier" returns only after
				// the write has been applied.
				time.Sleep(time.Until(deadline) + 200*time.Millisecond) // the clocks may differ
				for locks().Delete(ctx, "barrier") != nil {
					sleepRandom(random, 100*time.Millisecond)
				}
			}
			for err != nil {
				var e imdgo.Entry[int64]
				e, err = locks().GetEntry(ctx, "lock", imdgo.Linearizable)
				version = e.Version
				if errors.Is(err, imdgo.ErrNotFound) || err == nil && e.Value != me {
					return
				}
				sleepRandom(random, 100*time.Millisecond)
			}
			if n := holders.Add(1); n != 1 {
				t.Errorf("%d callers hold the lock", n)
			}
			taken.Add(1)
			sleepRandom(random, 10*time.Millisecond)
			holders.Add(-1)
			for {
				if _, err := locks().DeleteIfVersion(ctx, "lock", version); err == nil {
					return // this call or an earlier one has deleted the lock
				}
				sleepRandom(random, 100*time.Millisecond)
			}
		})
		injectFaults(c, 8, random)
		stop()
		locks := mapOn[int64](t, c, "n1", "locks")
		if e, err := locks.GetEntry(t.Context(), "lock", imdgo.Linearizable); !errors.Is(err, imdgo.ErrNotFound) {
			t.Errorf("the lock still exists: %v, error %v", e, err)
		}
		t.Logf("%d of %d attempts took the lock", taken.Load(), attempts.Load())
		if taken.Load() == 0 {
			t.Error("no attempt took the lock")
		}
	})
}

// At most a minority of the nodes is down at any time. A write that was applied twice would get a
// different version.
func TestAcknowledgedWritesSurviveKills(t *testing.T) {
	t.Parallel()
	for _, size := range testtier.Pick([]int{3}, []int{3, 5}) {
		t.Run(fmt.Sprint("nodes=", size), func(t *testing.T) {
			forEachSeed(t, 3, func(t *testing.T, random *rand.Rand) { testWritesSurviveKills(t, size, random) })
		})
	}
}

func testWritesSurviveKills(t *testing.T, size int, random *rand.Rand) {
	c := slowCluster(t, size, random)
	var mu sync.Mutex
	acknowledged := make(map[string]imdgo.Version) // by key; 0 if the version is unknown
	var count atomic.Int64
	stop := startWorkers(t, c, 2, random, func(node string, _ int, _ *rand.Rand) {
		key, m := fmt.Sprint("key", count.Add(1)), mapOn[int64](t, c, node, "all")
		if err := m.Set(t.Context(), key, 1); err != nil {
			isUnknownOutcome(t, err)
			return
		}
		e, err := m.GetEntry(t.Context(), key, imdgo.Eventual)
		if err != nil {
			isUnknownOutcome(t, err) // the node was killed after the Set
		}
		mu.Lock()
		defer mu.Unlock()
		acknowledged[key] = e.Version
	})
	for range 6 {
		killMinority(c, size, random)
		c.WaitReady()
	}
	stop()
	c.WaitReady()
	for _, n := range c.Nodes() {
		m := mapOn[int64](t, c, n.Name, "all")
		for key, version := range acknowledged {
			e, err := m.GetEntry(t.Context(), key, imdgo.Eventual)
			if err != nil || version != 0 && e.Version != version {
				t.Errorf("%s has %s at version %d (error %v), want version %d", n.Name, key, e.Version, err, version)
			}
		}
	}
	t.Logf("%d acknowledged writes", len(acknowledged))
}

// killMinority kills a minority of the nodes, usually including the leader, and restarts them later.
func killMinority(c *imdgotest.Cluster, size int, random *rand.Rand) {
	dead := []string{c.Leader().Name}
	for _, i := range random.Perm(size) {
		if name := fmt.Sprint("n", i+1); name != dead[0] && len(dead) < (size-1)/2 {
			dead = append(dead, name)
		}
	}
	if random.IntN(4) == 0 {
		dead[0] = c.Followers()[0].Name
	}
	slices.Sort(dead)
	dead = slices.Compact(dead)
	for _, name := range dead {
		c.Kill(name)
	}
	sleepRandom(random, 5*time.Second)
	for _, name := range dead {
		c.Restart(name)
	}
}

// Every kind of write is immediately visible on the node that issued it.
func TestReadYourWrites(t *testing.T) {
	forEachSeed(t, 3, func(t *testing.T, random *rand.Rand) {
		c := slowCluster(t, 3, random)
		stop := startWorkers(t, c, 2, random, func(node string, id int, random *rand.Rand) {
			m, value := mapOn[int64](t, c, node, "own"), random.Int64()
			key := fmt.Sprint("of ", id, ": ", value) // unique, so no earlier write of unknown outcome can interfere
			ctx := context.Background()
			check := func(method string, err error, want int64, found bool) (succeeded bool) {
				// A killed node may return anything, so report a mismatch only if a Set shows that it still
				// runs.
				if got, ok := m.Get(key); err == nil && (ok != found || got != want) && m.Set(ctx, key, 0) == nil {
					t.Errorf("after %s on %s: got %d, %v, want %d, %v", method, node, got, ok, want, found)
				}
				return err == nil
			}
			succeeded := check("Set", m.Set(ctx, key, value), value, true)
			succeeded = succeeded && check("SetMany", m.SetMany(ctx, map[string]int64{key: value + 1, key + "'": 1}),
				value+1, true)
			succeeded = succeeded && check("Delete", m.Delete(ctx, key, key+"'"), 0, false)
			if !succeeded {
				return
			}
			version, stored, err := m.SetIfAbsent(ctx, key, value)
			if !check("SetIfAbsent", err, value, true) || !stored {
				return
			}
			version, _, err = m.SetIfVersion(ctx, key, version, value+2)
			if !check("SetIfVersion", err, value+2, true) {
				return
			}
			_, err = m.Expire(ctx, key, time.Hour)
			if left, _ := m.TTL(key); err == nil && left == 0 {
				t.Errorf("after Expire on %s: entry has no TTL", node)
			}
			_, err = m.DeleteIfVersion(ctx, key, version)
			check("DeleteIfVersion", err, 0, false)
		})
		injectFaults(c, 5, random)
		stop()
	})
}

// Nodes replay the log, install snapshots, restart and join while entries expire. The test cluster compares
// the replicas during cleanup.
func TestReplicasAreEqualAfterFaults(t *testing.T) {
	forEachSeed(t, 4, func(t *testing.T, random *rand.Rand) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(30<<20)))
		stop := startWorkers(t, c, 2, random, func(node string, id int, random *rand.Rand) {
			m := mapOn[[]byte](t, c, node, "m")
			key := fmt.Sprint(random.IntN(300))
			short, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			// Errors are ignored: this test only compares the replicas.
			switch random.IntN(8) {
			case 0:
				_ = m.Delete(short, key)
			case 1:
				_, _ = m.Expire(short, key, time.Duration(random.IntN(5))*time.Second)
			case 2:
				_, _, _ = m.SetIfAbsent(short, key, make([]byte, random.IntN(20_000)), imdgo.TTL(time.Second))
			case 3:
				if random.IntN(20) == 0 {
					_ = m.Clear(short)
				}
			default:
				_ = m.Set(short, key, make([]byte, random.IntN(20_000)),
					imdgo.TTL(time.Duration(random.IntN(10))*time.Second))
			}
		})
		injectFaults(c, 4, random)
		c.Start("n4")
		c.WaitReady()
		stop()
	})
}
