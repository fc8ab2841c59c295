package integration

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/footprint"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

const (
	missLifetime = 10 * time.Second // the default of imdgo.WithTimeout
	maxFillWait  = 100 * time.Millisecond
	missing      = "missing"
)

// A view is a map on one node, with its cache-aside view.
type view struct {
	*imdgo.Aside[string, string]
	m    *imdgo.Map[string, string]
	node *imdgotest.Node
}

func viewOn(t *testing.T, n *imdgotest.Node, name string, opts ...imdgo.MapOption) view {
	t.Helper()
	m := open[string, string](t, n.Cache, name, opts...)
	return view{imdgo.NewAside(m), m, n}
}

// get returns the cached value, or missing.
func (v view) get(key string) string {
	if value, found := v.Get(key); found {
		return value
	}
	return missing
}

// read returns the value of a key, while the database holds row.
func (v view) read(key, row string, opts ...imdgo.WriteOption) string {
	if value, found := v.Get(key); found {
		return value
	}
	v.Fill(key, row, opts...)
	return row
}

// stored returns the leader's value, or missing. It opens no miss.
func (v view) stored(key string) string {
	e, err := v.m.GetEntry(ctx, key, imdgo.Linearizable)
	if errors.Is(err, imdgo.ErrNotFound) {
		return missing
	} else if err != nil {
		return err.Error()
	}
	return e.Value
}

// An asideSpec tests a view on a follower, and one on the leader.
type asideSpec struct {
	name  string
	opts  []imdgo.MapOption
	check func(t *testing.T, c *imdgotest.Cluster, a, b view)
}

func TestAsideOnEveryNode(t *testing.T) {
	t.Parallel()
	for name, specs := range map[string][]asideSpec{
		"fills": fillSpecs, "write-throughs": writeThroughSpecs, "options": fillOptionSpecs, "faults": fillFaultSpecs,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3)
				for _, spec := range specs {
					a := viewOn(t, c.Followers()[0], spec.name, spec.opts...)
					b := viewOn(t, c.Leader(), spec.name, spec.opts...)
					spec.check(t, c, a, b)
					if t.Failed() {
						t.Fatalf("spec failed: %s", spec.name)
					}
					c.Heal()
					c.WaitReady()
				}
			})
		})
	}
}

func tagByKey(key, _ string) []string { return []string{"tag of " + key} }

var fillSpecs = []asideSpec{
	{"a fill after a miss is stored for all nodes", nil, func(t *testing.T, _ *imdgotest.Cluster, a, b view) {
		wantResults(t, a.get("k"), missing)
		viewOn(t, a.node, "a fill after a miss is stored for all nodes").Fill("k", "v") // through another handle
		wantResults(t, a.get("k"), "v", b.stored("k"), "v", b.get("k"), "v")
	}},
	{"a fill does not undo a removal", []imdgo.MapOption{imdgo.TagsFunc(tagByKey)},
		func(t *testing.T, _ *imdgotest.Cluster, a, b view) {
			for _, writer := range []view{a, b} {
				cache := writer.node.Cache
				for key, remove := range map[string]func(key string) error{
					"Invalidate":     func(key string) error { return writer.m.Invalidate(ctx, key) },
					"InvalidateAll":  func(string) error { return writer.m.InvalidateAll(ctx) },
					"InvalidateTags": func(key string) error { return cache.InvalidateTags(ctx, "tag of "+key) },
					"Delete":         func(key string) error { return writer.m.Delete(ctx, key) },
				} {
					key += " on " + writer.node.Name
					discarded := a.node.Cache.Stats().DiscardedLoads
					a.Get(key)
					ok(t, remove(key))
					a.Fill(key, "old")
					wantResults(t, key+a.stored(key), key+missing, a.read(key, "new"), "new", b.stored(key), "new",
						result(a.node.Cache.Stats().DiscardedLoads-discarded), "1")
				}
			}
		}},
	{"a stale fill leaves a newer value alone", nil, func(t *testing.T, _ *imdgotest.Cluster, a, b view) {
		a.Get("k")
		ok(t, b.m.Invalidate(ctx, "k"))
		b.read("k", "new")
		a.Fill("k", "old")
		wantResults(t, a.stored("k"), "new")
	}},
	{"a fill is checked against the oldest miss", nil, func(t *testing.T, _ *imdgotest.Cluster, a, b view) {
		a.Get("k")
		ok(t, b.m.Invalidate(ctx, "k"))
		a.Get("k")
		a.Fill("k", "old")
		wantResults(t, a.stored("k"), missing)
	}},
	{"a miss counts for its whole lifetime, whichever was matched", nil,
		func(t *testing.T, _ *imdgotest.Cluster, a, b view) {
			a.Get("k")
			time.Sleep(missLifetime / 2)
			a.Get("k") // the slow reader
			ok(t, b.m.Invalidate(ctx, "k"))
			a.Fill("k", "old") // the first reader
			time.Sleep(missLifetime * 3 / 4)
			a.Get("k")
			a.Fill("k", "old") // the slow reader
			wantResults(t, a.stored("k"), missing)
		}},
	{"the fill of a forgotten miss is not stored", nil, func(t *testing.T, _ *imdgotest.Cluster, a, b view) {
		a.Get("k")
		ok(t, b.m.Invalidate(ctx, "k"))
		time.Sleep(missLifetime / 2)
		a.read("k", "new")
		time.Sleep(missLifetime / 2)
		a.Fill("k", "old")
		wantResults(t, a.stored("k"), missing)
	}},
	{"a forgotten miss does not hold up a later one", nil, func(t *testing.T, _ *imdgotest.Cluster, a, b view) {
		a.Get("k")
		ok(t, b.m.Invalidate(ctx, "k"))
		time.Sleep(missLifetime / 2)
		a.Get("k")
		time.Sleep(missLifetime / 2)
		a.Fill("k", "new")
		wantResults(t, a.stored("k"), "new")
	}},
	{"an unmatched miss costs one query after a change", nil, func(t *testing.T, _ *imdgotest.Cluster, a, b view) {
		a.Get("k")
		ok(t, b.m.Invalidate(ctx, "k"))
		a.read("k", "new")
		a.read("k", "new")
		wantResults(t, a.stored("k"), "new")
	}},
	{"removals of other keys drop no fill", nil, func(t *testing.T, _ *imdgotest.Cluster, a, b view) {
		a.Get("k")
		ok(t, b.m.Invalidate(ctx, manyKeys("other", 25_000)...))
		a.Fill("k", "v")
		wantResults(t, a.stored("k"), "v")
	}},
}

var writeThroughSpecs = []asideSpec{
	{"a new value invalidates the key", nil, func(t *testing.T, _ *imdgotest.Cluster, a, b view) {
		b.read("k", "old")
		a.Fill("k", "new")
		wantResults(t, a.get("k"), missing, b.get("k"), missing)
	}},
	{"the leader's value changes nothing", nil, func(t *testing.T, c *imdgotest.Cluster, a, b view) {
		c.Delay(a.node.Name, b.node.Name, 10*time.Millisecond)
		b.read("k", "v")
		a.Fill("k", "v")
		wantResults(t, a.stored("k"), "v")
	}},
	{"it stops the fill of another node", nil, func(t *testing.T, _ *imdgotest.Cluster, a, b view) {
		b.Get("k")
		a.Fill("k", "new")
		b.Fill("k", "old")
		wantResults(t, a.stored("k"), missing)
	}},
	{"the reader whose miss it took repairs the entry", nil, func(t *testing.T, _ *imdgotest.Cluster, a, b view) {
		a.Get("k")
		b.read("k", "old")
		a.Fill("k", "new") // is dropped
		a.Fill("k", "old") // the reader
		wantResults(t, a.stored("k"), missing)
	}},
	{"it takes no miss that has expired", nil, func(t *testing.T, _ *imdgotest.Cluster, a, _ view) {
		a.Get("k")
		time.Sleep(missLifetime / 2)
		a.read("k", "old")
		time.Sleep(missLifetime / 2)
		a.Fill("k", "new")
		wantResults(t, a.stored("k"), missing)
	}},
}

var fillOptionSpecs = []asideSpec{
	{"TTLs apply", []imdgo.MapOption{imdgo.TTLFunc(func(_, v string) time.Duration {
		return time.Duration(len(v)) * time.Hour
	})}, func(t *testing.T, _ *imdgotest.Cluster, a, _ view) {
		a.read("func", "12")
		a.read("option", "12", imdgo.TTL(time.Minute))
		a.read("uncacheable", "")
		ttl := func(key string) string {
			left, found := a.m.TTL(key)
			return result(left.Round(time.Second), found)
		}
		wantResults(t, ttl("func"), "2h0m0s true", ttl("option"), "1m0s true", ttl("uncacheable"), "0s false")
	}},
	{"failures are counted, and leave no old value", nil, func(t *testing.T, _ *imdgotest.Cluster, a, _ view) {
		before := a.node.Cache.Stats().LoadStoreErrors
		a.read("ttl", "v", imdgo.TTL(-1))
		a.read("large", strings.Repeat("x", 2<<20))
		a.read(strings.Repeat("k", 1<<17), "v")
		a.read("replaced", "v")
		a.Fill("replaced", "v", nil)
		wantResults(t, a.stored("ttl"), missing, a.stored("large"), missing, a.stored("replaced"), missing,
			result(a.node.Cache.Stats().LoadStoreErrors-before), "4")
	}},
	{"RefreshAfter leaves an entry until its TTL", []imdgo.MapOption{imdgo.TTL(time.Hour),
		imdgo.RefreshAfter(time.Second), imdgo.Linearizable}, func(t *testing.T, _ *imdgotest.Cluster, a, _ view) {
		a.read("k", "v")
		time.Sleep(2 * time.Second)
		wantResults(t, a.get("k"), "v", result(a.node.Cache.Readable()), "<nil>")
	}},
	{"hits keep an idle entry", []imdgo.MapOption{imdgo.MaxIdle(2 * time.Second)},
		func(t *testing.T, _ *imdgotest.Cluster, a, _ view) {
			a.read("k", "v")
			for range 5 {
				time.Sleep(time.Second)
				wantResults(t, a.get("k"), "v")
			}
		}},
	{"two releases", []imdgo.MapOption{imdgo.SchemaVersion(1)}, func(t *testing.T, _ *imdgotest.Cluster, a, b view) {
		next := viewOn(t, a.node, "two releases", imdgo.SchemaVersion(2))
		b.read("k", "first")
		settle()
		next.read("k", "second")
		wantResults(t, next.get("k"), "second", b.stored("k"), "first")

		ok(t, b.m.Invalidate(ctx, "k"))
		next.Get("k")
		ok(t, b.m.Invalidate(ctx, "k"))
		b.read("k", "newer")
		settle()
		next.Fill("k", "old") // must not shadow the newer entry
		wantResults(t, next.get("k"), missing)
	}},
}

var fillFaultSpecs = []asideSpec{
	{"an isolated node is a local cache", nil, func(t *testing.T, c *imdgotest.Cluster, a, _ view) {
		a.read("other", "v")
		c.Isolate(a.node.Name)
		queries := 0
		for range 100 {
			var found bool
			wantFasterThan(t, 0, func() { _, found = a.Get("k") })
			if !found {
				queries++
				wantFasterThan(t, maxFillWait, func() { a.Fill("k", "v") })
			}
			time.Sleep(100 * time.Millisecond)
		}
		if queries > 3 {
			t.Errorf("100 reads took %d queries, want at most 3", queries)
		}
	}},
	{"an isolated node obeys its own invalidations", nil, func(t *testing.T, c *imdgotest.Cluster, a, _ view) {
		a.read("written", "old")
		c.Isolate(a.node.Name)
		wantFasterThan(t, maxFillWait, func() { a.Fill("written", "new") })
		wantResults(t, a.get("written"), missing)
		time.Sleep(2 * time.Second)
		for key, remove := range map[string]func() error{
			"one": func() error { return a.m.Invalidate(ctx, "one") },
			"all": func() error { return a.m.InvalidateAll(ctx) },
		} {
			a.Get(key)
			ok(t, remove())
			a.Fill(key, "old")
			wantResults(t, a.read(key, "new"), "new", a.get(key), "new") // while the removal is pending
		}
	}},
	{"an invalidation overtakes a slow store", []imdgo.MapOption{imdgo.TagsFunc(tagByKey)},
		func(t *testing.T, c *imdgotest.Cluster, a, _ view) {
			a.read("other", "v")
			c.Isolate(a.node.Name)
			canceled, cancel := context.WithCancel(ctx)
			cancel()
			var readers sync.WaitGroup
			for _, key := range []string{"kept", "key", "tag"} {
				readers.Go(func() { a.read(key, "old") })
			}
			time.Sleep(maxFillWait / 2)
			ok(t, a.m.Invalidate(canceled, "key"))
			ok(t, a.node.Cache.InvalidateTags(canceled, "tag of tag"))
			readers.Wait()
			wantResults(t, a.get("kept"), "old", a.get("key"), missing, a.get("tag"), missing)
		}},
	{"MaxStaleness bounds the values of an outage", []imdgo.MapOption{imdgo.MaxStaleness(2 * time.Second)},
		func(t *testing.T, c *imdgotest.Cluster, a, _ view) {
			a.read("k", "old")
			c.Isolate(a.node.Name)
			time.Sleep(2*time.Second + time.Millisecond)
			wantResults(t, a.read("k", "new"), "new", a.get("k"), "new")
			time.Sleep(2 * time.Second)
			wantResults(t, a.get("k"), missing)
		}},
	{"a linearizable map serves nothing without a leader", []imdgo.MapOption{imdgo.Linearizable},
		func(t *testing.T, c *imdgotest.Cluster, a, b view) {
			b.read("k", "v")
			wantResults(t, a.get("k"), "v")
			c.Isolate(a.node.Name)
			for range 20 {
				wantFasterThan(t, maxFillWait, func() { wantResults(t, a.get("k"), missing) })
				wantFasterThan(t, maxFillWait, func() { a.Fill("k", "v") })
				time.Sleep(100 * time.Millisecond)
			}
		}},
	{"the caller may reuse its key", nil, func(t *testing.T, c *imdgotest.Cluster, a, b view) {
		c.Delay(a.node.Name, b.node.Name, 150*time.Millisecond)
		buffer := []byte("kv")
		a.read(unsafe.String(&buffer[0], 1), unsafe.String(&buffer[1], 1))
		copy(buffer, "xx")
		wantResults(t, a.get("k"), "v")
		time.Sleep(2 * time.Second)
		wantResults(t, b.stored("k"), "v")
	}},
}

// A writer crashes between its commit and its invalidation.
func TestAsideReloadsWithinAMinute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		a := viewOn(t, c.Leader(), "m")
		a.read("k", "old")
		a.Get("slow")
		writer := c.Followers()[0].Name
		c.Kill(writer)
		c.Start(writer)
		time.Sleep(missLifetime / 2)
		a.Fill("slow", "old") // its miss spans the gap
		wantResults(t, a.stored("slow"), missing)

		time.Sleep(time.Minute)
		wantResults(t, a.stored("k"), "old", a.read("k", "new"), "new", a.stored("k"), "new", a.get("k"), "new")
	})
}

func TestAsideRevalidatesDuringALongOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		a := viewOn(t, c.Followers()[0], "m")
		a.read("same", "v")
		a.read("changed", "old")
		c.Isolate(a.node.Name)
		defer c.Heal()
		time.Sleep(time.Minute)
		wantResults(t, a.get("same"), missing, a.read("changed", "new"), "new", a.get("changed"), "new")
		a.Fill("same", "v")
		time.Sleep(20 * time.Second) // longer than a node-local value lives
		wantResults(t, a.get("same"), "v", a.get("changed"), missing)
	})
}

func TestFillIsNotStoredInAnotherCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithTimeout(time.Hour)))
		a := viewOn(t, c.Node("n1"), "m")
		a.read("other", "v")
		a.Get("k")
		c.Kill("n2")
		c.Kill("n3")
		c.Start("n2")
		c.Start("n3")
		imdgotest.Eventually(t, time.Minute, func() error {
			if got := a.stored("other"); got != missing {
				return fmt.Errorf("the cluster has not restarted empty: %s", got)
			}
			return nil
		})
		a.Fill("k", "old")
		wantResults(t, a.stored("k"), missing, a.read("k", "new"), "new", a.stored("k"), "new")
	})
}

// Some of the readers never fill.
func TestHotKeyIsCachedAgainWhileReadersOverlap(t *testing.T) {
	t.Parallel()
	const queryTime, readers = 200 * time.Millisecond, 5
	for name, test := range map[string]struct {
		isVolatile, isIsolated bool
		within                 time.Duration
	}{
		"equal bytes":                  {false, false, time.Second},
		"differing bytes":              {true, false, missLifetime + queryTime},
		"differing bytes in an outage": {true, true, missLifetime + queryTime},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3)
				a := viewOn(t, c.Followers()[0], "m")
				if test.isIsolated {
					c.Isolate(a.node.Name)
					defer c.Heal()
					time.Sleep(2 * time.Second)
				}
				var row, queries atomic.Int32
				reading, stop := context.WithCancel(ctx)
				var wg sync.WaitGroup
				defer wg.Wait()
				defer stop()
				read := func() {
					if _, found := a.Get("k"); found {
						return
					}
					n := queries.Add(1)
					value := fmt.Sprint(row.Load())
					if test.isVolatile {
						value += fmt.Sprint(" from query ", n)
					}
					time.Sleep(queryTime)
					if n%7 != 2 {
						a.Fill("k", value)
					}
				}
				wg.Go(func() {
					for reading.Err() == nil {
						wg.Go(read)
						time.Sleep(queryTime / readers)
					}
				})
				time.Sleep(queryTime * 3 / 4)
				row.Store(1)
				ok(t, a.m.Invalidate(ctx, "k"))

				time.Sleep(test.within)
				before := queries.Load()
				time.Sleep(5 * time.Second)
				if got, n := a.get("k"), queries.Load()-before; !strings.HasPrefix(got, "1") || n > 0 {
					t.Errorf("got %q, and %d more queries; want the new row, and none", got, n)
				}
			})
		})
	}
}

// Some services call set after every hit, or after every query for another key.
func TestFillsWithoutAMissLeaveAHotKeyCached(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const readersPerNode = 3
	slowLeader := func(c *imdgotest.Cluster) {
		for _, n := range c.Followers() {
			c.Delay(n.Name, c.Leader().Name, 150*time.Millisecond)
		}
	}
	for name, test := range map[string]struct {
		fault      func(*imdgotest.Cluster)
		minPercent int64
	}{
		"healthy":     {func(*imdgotest.Cluster) {}, 100},
		"slow leader": {slowLeader, 100},
		"outage":      {func(c *imdgotest.Cluster) { c.Isolate(c.Followers()[0].Name) }, 95},
	} {
		for _, after := range []string{"hit", "query"} {
			t.Run(name+", after a "+after, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					c := imdgotest.NewCluster(t, 3)
					defer c.Heal()
					var row, hits, reads atomic.Int64
					pause := func() { time.Sleep(20*time.Millisecond + rand.N(100*time.Millisecond)) }
					query := func() string {
						defer pause()
						return fmt.Sprint(row.Load())
					}
					read := func(v view) {
						if after == "query" {
							v.Fill("k", query())
						}
						value, found := v.Get("k")
						reads.Add(1)
						if !found {
							v.Fill("k", query())
							return
						}
						hits.Add(1)
						if after == "hit" {
							v.Fill("k", value)
						}
					}
					reading, stop := context.WithCancel(ctx)
					var wg sync.WaitGroup
					defer wg.Wait()
					defer stop()
					writer := viewOn(t, c.Leader(), "m")
					for _, n := range append(c.Followers(), c.Leader()) {
						v := viewOn(t, n, "m")
						for range readersPerNode {
							wg.Go(func() {
								for reading.Err() == nil {
									pause()
									read(v)
								}
							})
						}
					}
					test.fault(c)
					time.Sleep(2 * time.Second)
					row.Store(1)
					ok(t, writer.m.Invalidate(ctx, "k"))

					time.Sleep(missLifetime)
					hitsBefore, readsBefore := hits.Load(), reads.Load()
					time.Sleep(missLifetime)
					stop()
					wg.Wait()
					percent := 100 * (hits.Load() - hitsBefore) / (reads.Load() - readsBefore)
					if got := writer.get("k"); percent < test.minPercent || got != "1" {
						t.Errorf("got %q and %d%% hits, want the new row and %d%%", got, percent, test.minPercent)
					}
				})
			})
		}
	}
}

// The replica of a lags, so the value of its write-through seems unchanged.
func TestUnconfirmedWriteThroughStillInvalidates(t *testing.T) {
	t.Parallel()
	for name, then := range map[string]func(*imdgotest.Cluster, view){
		"after the outage": func(*imdgotest.Cluster, view) { time.Sleep(3 * time.Second) },
		"at Close":         func(c *imdgotest.Cluster, a view) { c.Stop(a.node.Name) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3)
				a, b := viewOn(t, c.Followers()[0], "m"), viewOn(t, c.Leader(), "m")
				a.read("k", "first")
				c.Isolate(a.node.Name)
				ok(t, b.m.Set(ctx, "k", "second"))
				wantFasterThan(t, maxFillWait, func() { a.Fill("k", "first") })
				wantResults(t, a.get("k"), "first", b.stored("k"), "second")
				c.Heal()
				then(c, a)
				wantResults(t, b.stored("k"), missing)
			})
		})
	}
}

func TestFrequentFillsWithoutAMissAreLogged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		cache := newSingleNode(t, imdgo.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		stray := imdgo.NewAside(open[int, int](t, cache, "stray"))
		proper := imdgo.NewAside(open[int, int](t, cache, "proper"))
		for key := range 200 {
			proper.Get(key)
			proper.Fill(key, 1)
			stray.Fill(key, 1)
		}
		ok(t, cache.Close())
		warnings := strings.Count(log.String(), "event=fill_without_miss")
		wantResults(t, result(warnings, strings.Contains(log.String(), "map=stray total=100")), "1 true")
	})
}

func TestAsideHitAllocatesNothing(t *testing.T) {
	skipUnderRace(t)
	m := open[string, *[]int](t, newSingleNode(t), "m")
	a := imdgo.NewAside(m)
	ok(t, m.Set(ctx, "k", &[]int{1}))
	if n := testing.AllocsPerRun(100, func() { a.Get("k") }); n != 0 {
		t.Errorf("a hit allocates %v times", n)
	}
}

func TestAsideOnANewAndOnAClosedCache(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cache := newSingleNode(t)
		a := imdgo.NewAside(open[string, []byte](t, cache, "m"))
		a.Get("k")
		value := []byte("v")
		a.Fill("k", value)
		value[0] = 'x'
		wantResults(t, result(a.Get("k")), result([]byte("v"), true))
		wantResults(t, result(cache.Stats().Hits, cache.Stats().Misses), "1 1")

		a.Get("open")
		ok(t, cache.Close())
		wantFasterThan(t, 0, func() {
			a.Fill("open", value)
			a.Fill("other", value)
			wantResults(t, result(a.Get("open")), "[] false")
		})
	})
}

func TestPanicInFillReachesOnlyItsCaller(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cache := newSingleNode(t)
		a := imdgo.NewAside(open[int, int](t, cache, "m", imdgo.TTLFunc(func(_, v int) time.Duration {
			return time.Hour / time.Duration(v)
		})))
		a.Get(1)
		func() {
			defer func() { wantResults(t, result(recover()), "runtime error: integer divide by zero") }()
			a.Fill(1, 0)
		}()
		a.Fill(1, 1)
		wantResults(t, result(a.Get(1)), "1 true")
	})
}

func TestOpenMissesStayWithinTheBudget(t *testing.T) {
	skipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		const budget = 8 << 20
		cache := newSingleNode(t, imdgo.WithMemoryBytes(budget))
		m := open[int, string](t, cache, "m")
		a := imdgo.NewAside(m)
		ok(t, cache.WaitReady(ctx))
		flood := func() {
			for key := range 20_000 {
				a.Get(-1 - key)
			}
		}

		before := footprint.Heap()
		flood()
		heap, counted := footprint.Heap()-before, cache.Stats().DecodedBytes
		if heap > counted*11/10 || counted > heap*3/2 || counted > budget/4 {
			t.Errorf("the misses take %d bytes, and count as %d, of a budget of %d", heap, counted, budget)
		}

		for key := 1; cache.Stats().Evictions == 0; key++ {
			ok(t, m.Set(ctx, key, strings.Repeat("x", 50_000)))
		}
		a.Get(0)
		ok(t, m.Invalidate(ctx, 0))
		flood()
		if s := cache.Stats(); s.UsedBytes > s.BudgetBytes {
			t.Errorf("a full cache uses %d of %d bytes", s.UsedBytes, s.BudgetBytes)
		}
		a.Fill(0, "old") // its miss is forgotten
		wantResults(t, result(a.Get(0)), result("", false))
		a.Fill(0, "new")
		wantResults(t, result(m.Get(0)), result("new", true))

		time.Sleep(missLifetime + time.Second)
		if left := cache.Stats().DecodedBytes; left > counted/50 {
			t.Errorf("%d bytes are left after the misses have expired", left)
		}
	})
}
