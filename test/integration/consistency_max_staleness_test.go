package integration

import (
	"context"
	"fmt"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

func TestMaxStalenessOfAMapBoundsEveryLookup(t *testing.T) {
	t.Parallel()
	const bound = 2 * time.Second
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		n := c.Followers()[0]
		m, unbounded := open[string, int](t, n.Cache, "m", imdgo.MaxStaleness(bound)), mapOn[int](t, c, n.Name, "m")
		ok(t, m.Set(ctx, "k", 7))
		for range 50 {
			time.Sleep(queryTime)
			wantResults(t, result(m.Get("k")), "7 true")
		}
		c.Isolate(n.Name)
		time.Sleep(bound + time.Nanosecond)
		wantFasterThan(t, 0, func() {
			wantResults(t, result(m.Get("k")), "0 false", result(m.GetMany("k")), "map[]",
				result(m.TTL("k")), "0s false", result(m.GetOrLoad(ctx, "k", new(countingSource).load)), "1 <nil>",
				result(maps.Collect(m.All()), m.Len()), "map[k:7] 1", readEventual(m, "k"), "7 <nil>",
				result(unbounded.Get("k")), "7 true")
		})
		_, err := m.GetEntry(ctxWithin(queryTime), "k")
		wantErr(t, err, imdgo.ErrStale)
		c.Heal()
		eventually(t, "Get hits again", func() bool { _, found := m.Get("k"); return found })
	})
}

func TestMaxStalenessOfAPartitionedMapBoundsEveryLookup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		n, keys := c.Followers()[0], manyKeys("", 8) // the node holds replicas of some
		m := openPartitioned[int](t, n.Cache, "m", imdgo.MaxStaleness(time.Second))
		ok(t, m.SetMany(ctx, valuesFor(keys, 7)))
		wantResults(t, result(m.GetMany(ctx, keys...)), result(valuesFor(keys, 7), nil))
		c.Isolate(n.Name)
		defer c.Heal()
		time.Sleep(time.Second)
		for _, key := range keys {
			_, getErr := m.Get(ctxWithin(queryTime), key)
			_, manyErr := m.GetMany(ctxWithin(queryTime), key)
			_, ttlErr := m.TTL(ctxWithin(queryTime), key)
			for _, err := range []error{getErr, manyErr, ttlErr} {
				wantErr(t, err, imdgo.ErrStale)
			}
			wantFasterThan(t, 0, func() { wantLoad(t, m, key, new(countingSource).load, 1) })
		}
	})
}

// A round trip to the leader takes 400 ms. If the read lease started when the response arrives, rather than
// when the request is sent, reads could be staler than MaxStaleness allows.
func TestReadLeaseCountsFromTheRequest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const bound, delay = 2 * time.Second, 200 * time.Millisecond
		c := imdgotest.NewCluster(t, 3)
		n, leader := c.Followers()[0], c.Leader()
		m := open[string, int](t, n.Cache, "m", imdgo.MaxStaleness(bound))
		ok(t, m.Set(ctx, "k", 1))
		c.Delay(n.Name, leader.Name, delay)
		time.Sleep(3 * time.Second)
		c.Isolate(n.Name)
		defer c.Heal()
		time.Sleep(bound - 2*delay + time.Nanosecond) // the last response was requested a round trip ago, or earlier
		wantResults(t, result(m.Get("k")), "0 false")
	})
}

func TestReadLeaseOutlastsAnElection(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	for phase := range testtier.Pick(3, 15) {
		t.Run(fmt.Sprint(phase), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3)
				var all []*imdgo.Map[string, int]
				for _, n := range c.Followers() {
					all = append(all, open[string, int](t, n.Cache, "m", imdgo.MaxStaleness(3*time.Second)))
					ok(t, all[len(all)-1].Set(ctx, "k", 1))
				}
				leader := c.Leader().Name
				time.Sleep(time.Duration(749-50*phase) * time.Millisecond) // the lease is renewed every 750 ms
				c.Isolate(leader)
				defer c.Heal()
				for start := time.Now(); time.Since(start) < 4*time.Second; time.Sleep(10 * time.Millisecond) {
					for _, m := range all {
						if _, found := m.Get("k"); !found {
							t.Fatalf("miss %v after the leader was isolated", time.Since(start))
						}
					}
				}
			})
		})
	}
}

func TestBoundedMapReadsItsOwnFirstWrite(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		time.Sleep(5 * time.Second)
		for _, n := range c.Nodes() {
			m := open[string, string](t, n.Cache, "m", imdgo.MaxStaleness(time.Second))
			ok(t, m.Set(ctx, "k", n.Name))
			wantResults(t, result(m.Get("k")), n.Name+"true")
			c.Advance(time.Minute) // the lease lapses, although the process clock reads the same
			ok(t, m.Set(ctx, "k", "later"))
			wantResults(t, result(m.Get("k")), "latertrue")
		}
	})
}

func TestMaxStalenessOfAMapIsAtLeastASecond(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSingleNode(t)
		_, replicatedErr := imdgo.OpenMap[string, int](c, "m", imdgo.MaxStaleness(time.Second-1))
		_, partitionedErr := imdgo.OpenPartitionedMap[string, int](c, "p", imdgo.MaxStaleness(0))
		wantErr(t, replicatedErr, imdgo.ErrInvalid)
		wantErr(t, partitionedErr, imdgo.ErrInvalid)
		_, err := open[string, int](t, c, "m").GetEntry(ctx, "k", imdgo.MaxStaleness(0))
		wantErr(t, err, imdgo.ErrNotFound)
	})
}

// The first value is 3 s old when its load ends, so the callers that have arrived meanwhile share another.
func TestIsolatedNodeSharesNoValueBeyondTheBound(t *testing.T) {
	t.Parallel()
	runOnAllNodes(t, "", func(t *testing.T, s *fixture, all [3]mapOf[int]) {
		m, db := handleOn(all, isolateFollower(s)), countingSource{latency: 3 * time.Second}
		defer s.Heal()
		after := func(d time.Duration) func() string {
			return func() string { time.Sleep(d); return result(m.GetOrLoad(ctx, "k", db.load)) }
		}
		wantResults(t, staggered(after(0), after(1900*time.Millisecond), after(2*time.Second)),
			"1 <nil>; 2 <nil>; 2 <nil>")
	}, imdgo.MaxStaleness(2*time.Second))
}

func TestGetOrLoadOfALinearizableMap(t *testing.T) {
	t.Parallel()
	runOnAllNodes(t, "sees every write", func(t *testing.T, s *fixture, m [3]mapOf[int]) {
		leader, follower := s.Leader(), s.Followers()[0]
		s.Delay(leader.Name, follower.Name, 10*time.Millisecond)
		for i, key := range manyKeys("", 8) {
			for v := range 2 {
				ok(t, handleOn(m, leader).Set(ctx, key, i+v))
				wantLoad(t, handleOn(m, follower), key, loadValue(-1), i+v)
			}
		}
	}, imdgo.Linearizable)
	runOnAllNodes(t, "shares a load once its value is stored", func(t *testing.T, _ *fixture, m [3]mapOf[int]) {
		db := countingSource{latency: time.Second}
		get := func() string { return result(m[0].GetOrLoad(ctx, "k", db.load)) }
		wantResults(t, staggered(get, get, get), "1 <nil>; 1 <nil>; 1 <nil>")
	}, imdgo.Linearizable)
	runOnAllNodes(t, "loads after 100 ms without a response", func(t *testing.T, s *fixture, all [3]mapOf[int]) {
		node := s.Followers()[0]
		m, db := handleOn(all, node), new(countingSource)
		ok(t, m.Set(ctx, "k", 0))
		s.Isolate(node.Name)
		defer s.Heal()
		for want := 1; want < 10; want++ { // it caches nothing locally either
			start := time.Now()
			wantLoad(t, m, "k", func(ctx context.Context, key string) (int, error) {
				if waited := time.Since(start); waited > 100*time.Millisecond {
					t.Errorf("the load started after %v", waited)
				}
				return db.load(ctx, key)
			}, want)
			time.Sleep(queryTime)
		}
		if local, isLocal := m.(*imdgo.Map[string, int]); isLocal {
			wantResults(t, result(local.Get("k")), "0 true")
		}
	}, imdgo.Linearizable)
}

func TestHitWithMaxStalenessDoesNotAllocate(t *testing.T) {
	m := open[string, int](t, newSingleNode(t), "m", imdgo.MaxStaleness(time.Minute))
	ok(t, m.Set(ctx, "k", 1))
	wantResults(t, result(m.Get("k")), "1 true")
	atMost(t, "allocations", testing.AllocsPerRun(10_000, func() { m.Get("k") }), 0)
}

// A wrapper can pass a default first, and the options of its caller after it.
func TestLastMaxStalenessOfAMapCounts(t *testing.T) {
	t.Parallel()
	short, long := imdgo.MaxStaleness(time.Second), imdgo.MaxStaleness(time.Minute)
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		n := c.Followers()[0]
		relaxed := open[string, int](t, n.Cache, "m", short, long)
		strict := open[string, int](t, n.Cache, "m", long, short)
		ok(t, relaxed.Set(ctx, "k", 1))
		time.Sleep(time.Second)
		c.Isolate(n.Name)
		defer c.Heal()
		time.Sleep(5 * time.Second)
		wantResults(t, result(relaxed.Get("k")), "1 true", result(strict.Get("k")), "0 false")

		_, err := relaxed.GetEntry(ctxWithin(queryTime), "k", short, long) // a read satisfies all its options
		wantErr(t, err, imdgo.ErrStale)
	})
}

func TestLastConsistencyOfAMapCounts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		far := distantFollower(c)
		relaxed := open[string, int](t, far.Cache, "m", imdgo.Linearizable, imdgo.Eventual)
		strict := open[string, int](t, far.Cache, "m", imdgo.Eventual, imdgo.Linearizable)
		writer := mapOn[int](t, c, c.Leader().Name, "m")
		ok(t, writer.Set(ctx, "k", 1))
		_, err := relaxed.GetEntry(ctx, "k")
		wantErr(t, err, imdgo.ErrNotFound)
		wantValue(t, strict, "k", 1)

		ok(t, writer.Set(ctx, "other", 2))
		_, err = relaxed.GetEntry(ctx, "other", imdgo.Linearizable, imdgo.Eventual) // a read satisfies all its options
		ok(t, err)
	})
}
