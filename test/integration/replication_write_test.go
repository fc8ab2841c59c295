package integration

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// TestReadYourWrites checks the same property during faults.
func TestFollowerReadsItsOwnWrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		follower := c.Followers()[0]
		m := mapOn[any](t, c, follower.Name, "")

		ok(t, m.Set(ctx, "a", "1"))
		wantGet(t, "a", "1", follower)
		settle()
		wantGet(t, "a", "1", c.Nodes()...)

		ok(t, m.SetMany(ctx, map[string]any{"b": "1", "c": "1"}))
		wantGet(t, "b", "1", follower)
		wantGet(t, "c", "1", follower)

		first, stored, err := m.SetIfAbsent(ctx, "d", "1")
		wantApplied(t, "SetIfAbsent", stored, err, true)
		wantGet(t, "d", "1", follower)
		_, stored, err = m.SetIfAbsent(ctx, "d", "2")
		wantApplied(t, "SetIfAbsent", stored, err, false)
		wantGet(t, "d", "1", follower)

		second, stored, err := m.SetIfVersion(ctx, "d", first, "3")
		wantApplied(t, "SetIfVersion", stored, err, true)
		wantGet(t, "d", "3", follower)
		_, stored, err = m.SetIfVersion(ctx, "d", first, "4")
		wantApplied(t, "SetIfVersion with an old version", stored, err, false)
		wantGet(t, "d", "3", follower)

		found, err := m.Expire(ctx, "d", time.Minute)
		wantApplied(t, "Expire", found, err, true)
		wantTTL(t, "d", time.Minute, follower)

		deleted, err := m.DeleteIfVersion(ctx, "d", first)
		wantApplied(t, "DeleteIfVersion with an old version", deleted, err, false)
		deleted, err = m.DeleteIfVersion(ctx, "d", second)
		wantApplied(t, "DeleteIfVersion", deleted, err, true)
		wantGet(t, "d", nil, follower)

		ok(t, m.Delete(ctx, "b", "c", "missing"))
		wantGet(t, "b", nil, follower)
		if n := m.Len(); n != 1 {
			t.Errorf("%d entries after Delete, want 1", n)
		}
		ok(t, m.Clear(ctx))
		if n := m.Len(); n != 0 {
			t.Errorf("%d entries after Clear, want 0", n)
		}
	})
}

// A local read may see some values of a SetMany before the others. After that, linearizable reads
// return the other values of that SetMany, or newer ones.
func TestLinearizableReadsSeeWholeSetMany(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const keys, rounds = 500, 300
		c := imdgotest.NewCluster(t, 3)
		writer, reader := mapOn[int](t, c, c.Followers()[0].Name, "m"), mapOn[int](t, c, c.Followers()[1].Name, "m")
		set := func(round int) {
			values := make(map[string]int, keys)
			for i := range keys {
				values[fmt.Sprint(i)] = round
			}
			ok(t, writer.SetMany(ctx, values))
		}
		set(0)
		done := make(chan struct{})
		go func() {
			defer close(done)
			for round := range rounds {
				set(round)
			}
		}()
		for i := 0; ; i++ {
			select {
			case <-done:
				return
			default:
			}
			first, _ := reader.Get(fmt.Sprint(i % keys))
			second, err := reader.GetEntry(ctx, fmt.Sprint(i*7%keys), imdgo.Linearizable)
			ok(t, err)
			if second.Value < first {
				t.Errorf("a local read returned a value of round %d, and then a linearizable read a value of round %d",
					first, second.Value)
				<-done
				return
			}
		}
	})
}

func TestClearEmptiesOnlyItsMap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		for _, name := range []string{"", "other"} {
			ok(t, mapOn[int](t, c, "n1", name).SetMany(ctx, map[string]int{"a": 1, "b": 2}))
		}
		ok(t, mapOn[int](t, c, "n3", "").Clear(ctx))
		ok(t, mapOn[int](t, c, "n3", "never used").Clear(ctx))
		settle()
		for _, n := range threeNodes {
			if cleared, other := mapOn[int](t, c, n, "").Len(), mapOn[int](t, c, n, "other").Len(); cleared != 0 ||
				other != 2 {
				t.Errorf("%s has %d entries in the cleared map and %d in the other one, want 0 and 2", n,
					cleared, other)
			}
		}
		_, stored, err := mapOn[int](t, c, "n1", "").SetIfAbsent(ctx, "a", 1)
		wantApplied(t, "SetIfAbsent after Clear", stored, err, true)
	})
}

func TestValuesKeepTheirTypesOnOtherNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		values := map[string]any{
			"small": int64(7), "large": int64(1<<53 + 1), "negative": int64(-1), // JSON would change the large one
			"digits": "7", "empty": "", "text": "a b = c / # d\n\xff",
		}
		ok(t, mapOn[any](t, c, c.Followers()[0].Name, "").SetMany(ctx, values))
		settle()
		for key, value := range values {
			wantGet(t, key, value, c.Nodes()...)
		}
	})
}

// One write waits for slow followers. On the same node, 70,000 more writes start and are canceled. A
// replica applies a write only if its sequence number is less than 1 << 16 ahead of the oldest pending
// write, so a log entry with a higher number would stop all replicas.
func TestCanceledWritesDoNotStopReplicas(t *testing.T) {
	longUnlessRace(t)
	t.Parallel()
	const waves, callers = 70, 1000
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		leader := c.Leader().Name
		for _, n := range c.Followers() {
			c.Delay(leader, n.Name, waves*time.Millisecond)
		}
		m := mapOn[int](t, c, leader, "m")
		first := make(chan error, 1)
		go func() { first <- m.Set(ctx, "first", 1) }()
		synctest.Wait() // the write is in flight
		for range waves {
			short, cancel := context.WithTimeout(ctx, time.Millisecond)
			var writing sync.WaitGroup
			for range callers {
				writing.Go(func() { _ = m.Set(short, "canceled", 1) })
			}
			writing.Wait()
			cancel()
		}
		select {
		case err := <-first:
			t.Fatalf("the first write returned before the others had started: %v", err)
		default:
		}
		ok(t, <-first)
		for _, n := range c.Nodes() {
			ok(t, n.Cache.Set("by "+n.Name, 1))
		}
	})
}

// The first write to a map also sends the map's options, which takes the whole timeout if there is no
// leader. Other writes wait for the first one, and must not start a fresh timeout afterwards.
func TestWritesThatWaitForMapOptionsTimeOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithTimeout(time.Second)))
		c.Isolate("n1")
		eventually(t, "n1 has no leader", func() bool { return c.Node("n1").Cache.Stats().Leader == "" })
		m := open[string, int](t, c.Node("n1").Cache, "m", imdgo.TTL(5*time.Second))
		start := time.Now()
		var writing sync.WaitGroup
		for range 50 {
			writing.Go(func() {
				err := m.Set(ctx, "k", 1)
				if isUnknownOutcome(t, err) {
					t.Errorf("the write was sent before the options of its map: %v", err)
				}
				if took := time.Since(start); took > 1100*time.Millisecond {
					t.Errorf("a write with a timeout of 1s took %v: %v", took, err)
				}
			})
		}
		writing.Wait()
	})
}

// An idle leader sends the commit index to its followers immediately. Raft alone would wait for half a
// second.
func TestFollowersApplyWritesPromptly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		leader := mapOn[string](t, c, c.Leader().Name, "m")
		for i := range 20 {
			time.Sleep(3 * time.Second) // until the cluster is idle
			value := fmt.Sprint(i)
			if err := leader.Set(t.Context(), "k", value); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Millisecond)
			for _, f := range c.Followers() {
				if got, _ := mapOn[string](t, c, f.Name, "m").Get("k"); got != value {
					t.Errorf("%s has %q, want %q", f.Name, got, value)
				}
			}
		}
	})
}

// One node drops a map, and another writes to it before learning of the drop. The write must recreate the
// map with its handle's options. Without the TTL, the entry would never expire.
func TestWriteAfterDropDeclaresOptionsAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		leader, writer := c.Leader(), c.Followers()[0]
		m := open[string, int](t, writer.Cache, "m", imdgo.TTL(time.Hour))
		ok(t, m.Set(ctx, "a", 1))
		c.Delay(leader.Name, writer.Name, 20*time.Millisecond)
		ok(t, leader.Cache.Cluster().Drop(ctxWithin(time.Millisecond), "m")) // too short to wait for the writer
		if n := m.Len(); n != 1 {
			t.Fatalf("writer has %d entries, so it has already applied the drop", n)
		}
		ok(t, m.Set(ctx, "b", 2))
		if n := m.Len(); n != 1 {
			t.Errorf("%d entries after the drop, want 1", n)
		}
		if ttl, found := m.TTL("b"); !found || ttl == 0 {
			t.Errorf("the TTL is %v (found: %v), want the TTL of the map", ttl, found)
		}
		ok(t, writer.Cache.Cluster().Drop(ctx, "m"))
		ok(t, open[string, int](t, leader.Cache, "m").Delete(ctx, "a")) // creates the map without options
		ok(t, m.Set(ctx, "c", 3))
		if ttl, found := m.TTL("c"); !found || ttl == 0 {
			t.Errorf("the TTL is %v (found: %v) after a write without options, want the TTL of the map", ttl, found)
		}
		ok(t, writer.Cache.Cluster().Drop(ctx, "m"))
		ok(t, writer.Cache.Cluster().Drop(ctx, "missing"))
		ok(t, open[int, string](t, writer.Cache, "m").Set(ctx, 1, "other types"))
	})
}

// A write above 300 KiB is fragmented. If the other follower stores it first,
// it is committed before the writer's node receives it. That node must learn of the commit immediately,
// not when Raft's timer fires after 500 to 1000 ms.
func TestLargeWriteOnAFollowerOfAQuietCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(1<<30)))
		leader, writer := c.Leader(), c.Followers()[0]
		c.Delay(leader.Name, writer.Name, time.Millisecond)
		m := mapOn[[]byte](t, c, writer.Name, "pages")
		for _, size := range []int{290_000, 320_000, 320_000, 1_000_000} {
			time.Sleep(3 * time.Second) // the cluster is idle
			start := time.Now()
			ok(t, m.Set(ctx, "page", make([]byte, size)))
			if took := time.Since(start); took > 50*time.Millisecond {
				t.Errorf("a Set of %d bytes took %v with round trips of 2 ms, want at most 50 ms", size, took)
			}
		}
	})
}
