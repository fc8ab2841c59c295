package loader_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
)

// Rule 9: a nested call has the deadline of its outer caller, and skips the cache next to a partitioned map. Each wait
// for the cluster takes a fraction of the time left.

// from returns a load function that reads its key from m.
func from(m anyMap, load loadFunc) loadFunc {
	return func(ctx context.Context, key int) (int, error) { return m.GetOrLoad(ctx, key, load) }
}

func TestNestedCallHasTheDeadlineOfItsOuterCaller(t *testing.T) {
	run(t, 3, func(f *fixture) {
		outer := f.replicated(1, "outer")
		inner := f.replicated(1, "inner")
		f.start(inner, 1, returning(1, 2*time.Second))
		time.Sleep(slow)
		f.startWithin(time.Second, outer, 1, from(inner, returning(2, slow))).want(2).after(time.Second/2+slow, 2)

		// That may also be later than the cache's timeout.
		f.startWithin(time.Minute, outer, 2, from(inner, returning(2, 2*timeout))).want(2)
	})
}

// Three nested loads hang on another node. One caller has a second, and the nested calls of a more patient one must not
// use that up. The batch is still loading another key when it becomes late.
func TestPatientCallerDoesNotMakeALateOneTimeOut(t *testing.T) {
	for _, patience := range []time.Duration{1800 * ms, 2 * time.Second, time.Minute} {
		for _, keys := range [][]int{{1}, {1, 2}} {
			t.Run(fmt.Sprint(patience, keys), func(t *testing.T) {
				run(t, 3, func(f *fixture) { testLateBesidePatient(f, patience, keys) })
			})
		}
	}
}

func testLateBesidePatient(f *fixture, patience time.Duration, keys []int) {
	nest := func(node int, load loadFunc) loadFunc {
		return from(f.replicated(node, "middle"), from(f.replicated(node, "inner"), load))
	}
	f.start(f.replicated(2, "outer"), 1, nest(2, returning(1, 4*time.Second)))
	time.Sleep(slow)
	outer := f.replicated(1, "outer")
	load := nest(1, returning(2, ms))
	patient := f.startWithin(patience, outer, 1, load)
	time.Sleep(slow)
	defer patient.want(2)
	if len(keys) == 1 {
		f.startWithin(time.Second, outer, 1, load).want(2)
		return
	}
	ctx, cancel := context.WithTimeout(bg, time.Second)
	defer cancel()
	values, err := outer.GetOrLoadMany(ctx, keys, func(ctx context.Context, keys []int) (map[int]int, error) {
		if keys[0] == 2 {
			time.Sleep(600 * ms)
			return map[int]int{2: 3}, nil
		}
		value, err := load(ctx, 1)
		return map[int]int{1: value}, err
	})
	f.must(err)
	f.equal("values", values, map[int]int{1: 2, 2: 3})
}

// The patient caller's nested call gets its turn from a third caller, which has more time than the late one. After
// 400 ms of work, the inner call starts when the late caller has timed out, and the third is still waiting.
func TestNestedCallIsPacedByTheEarliestDeadline(t *testing.T) {
	for _, test := range []struct{ patience, work time.Duration }{{1800 * ms, 0}, {2 * time.Second, 400 * ms}} {
		t.Run(fmt.Sprint(test.work), func(t *testing.T) {
			run(t, 3, func(f *fixture) { testThreeDeadlines(f, test.patience, test.work) })
		})
	}
}

func testThreeDeadlines(f *fixture, patience, work time.Duration) {
	hanging := from(f.replicated(2, "inner"), returning(1, 4*time.Second))
	f.start(f.replicated(2, "outer"), 1, from(f.replicated(2, "middle"), hanging))
	time.Sleep(slow)
	outer := f.replicated(1, "outer")
	middle := f.replicated(1, "middle")
	inner := from(f.replicated(1, "inner"), returning(2, ms))
	load := func(ctx context.Context, key int) (int, error) {
		time.Sleep(work)
		return inner(ctx, key)
	}
	patient := f.startWithin(patience, outer, 1, from(middle, load))
	time.Sleep(slow)
	late := f.startWithin(time.Second, outer, 1, from(middle, load))
	f.startWithin(1400*ms, middle, 1, load).want(2)
	if work == 0 {
		late.want(2)
	}
	patient.want(2)
}

// Once the late caller has timed out, each call of the cycle retries at once, and no time passes between them.
func TestLateCycleBacksOff(t *testing.T) {
	run(t, 3, func(f *fixture) {
		m := f.warm(quick)[1]
		f.start(f.replicated(2, "outer"), 1, returning(1, 4*time.Second))
		time.Sleep(slow)
		var calls atomic.Int64
		var cycle loadFunc
		cycle = func(ctx context.Context, key int) (int, error) {
			if calls.Add(1) > 100 {
				return 0, errDown
			}
			return m.GetOrLoad(ctx, 1-key, cycle)
		}
		load := func(ctx context.Context, _ int) (int, error) {
			time.Sleep(700 * ms)
			return m.GetOrLoad(ctx, 0, cycle)
		}
		outer := f.replicated(1, "outer")
		patient := f.startWithin(2*time.Second, outer, 1, load)
		time.Sleep(slow)
		f.startWithin(time.Second, outer, 1, load)
		patient.wantErr(imdgo.ErrTimeout)
	})
}

func TestNestedCallReloadsAnEntryFromBeforeACrash(t *testing.T) {
	run(t, 3, func(f *fixture) {
		inner := f.open()[1]
		outer := f.replicated(1, "outer")
		f.start(inner, 1, returning(100, 0)).want(100)
		f.crash(time.Second)
		f.start(inner, 1, returning(101, 0)).want(100)
		f.start(outer, 1, from(inner, returning(101, 0))).want(101)
	})
}

func TestWaitsForTheClusterTakeAFractionOfTheTime(t *testing.T) {
	run(t, 3, func(f *fixture) {
		outer := f.replicated(1, "outer")
		inner := f.replicated(1, "inner")
		partitioned := f.partitioned(1, "partitioned", imdgo.Linearizable)
		f.cluster.Isolate(f.nodes[1].Name)
		load := returning(100, 0)
		f.startWithin(time.Second, outer, 1, load).want(100).after(100*ms, 0)
		f.startWithin(30*ms, outer, 2, load).want(100).after(10*ms, 0)
		// After one timeout, neither the call nor its nested calls wait again.
		f.startWithin(30*ms, outer, 3, from(inner, load)).want(100).after(10*ms, 0)
		f.startWithin(30*ms, partitioned, 4, load).want(100).after(10*ms, 0)
	})
}

func TestNestedCallSkipsTheCacheNextToAPartitionedMap(t *testing.T) {
	run(t, 3, func(f *fixture) {
		maps := map[string]anyMap{"r1": f.replicated(1, "r1"), "r2": f.replicated(1, "r2"),
			"p1": f.partitioned(1, "p1"), "p2": f.partitioned(1, "p2")}
		key := 0
		for _, test := range []struct {
			outer, inner string
			skips        bool
		}{{"r1", "r2", false}, {"r1", "p2", true}, {"p1", "r2", true}, {"p1", "p2", true}} {
			f.Logf("%+v", test)
			outer := maps[test.outer]
			inner := maps[test.inner]
			hit := key + 1
			running := key + 2
			miss := key + 3
			key += 3
			f.start(inner, hit, returning(1, 0)).want(1)
			f.start(inner, running, returning(1, 5*slow))
			load := from(inner, returning(2, 0))
			cached := 1
			stored := 2
			warnings := 0
			if test.skips {
				cached = 2
				stored = 0
				warnings = 1
			}
			f.start(outer, hit, load).want(cached)
			f.start(outer, running, load).want(cached)
			f.start(outer, miss, load).want(2)
			f.wantStored(inner, hit, 1)
			f.wantStored(inner, miss, stored)
			f.wantStored(outer, miss, 2)
			warning := fmt.Sprintf("event=nested_load_uncached map=%s outer_map=%s", test.inner, test.outer)
			f.equal("warnings", f.log.count(warning), warnings)
		}

		// A partitioned map counts at any depth.
		f.start(maps["r2"], 0, returning(1, 0)).want(1)
		f.start(maps["p1"], 0, from(maps["r1"], from(maps["r2"], returning(2, 0)))).want(2)
	})
}

func TestNestedBatchThatSkipsTheCacheLoadsEachKeyOnce(t *testing.T) {
	run(t, 1, func(f *fixture) {
		outer := f.partitioned(0, "outer")
		inner := f.replicated(0, "inner")
		f.must(inner.Set(bg, 1, 1))
		db := newDatabase(0)
		f.start(outer, 1, func(ctx context.Context, _ int) (int, error) {
			got, err := inner.GetOrLoadMany(ctx, []int{1, 2, 1, noRow, 3, 2}, db.loadMany)
			f.equal("values", got, map[int]int{1: 100, 2: 100, 3: 100})
			f.wantErr(err, nil)
			got, err = inner.GetOrLoadMany(ctx, nil, db.loadMany)
			f.equal("values of no keys", got, map[int]int{})
			f.wantErr(err, nil)
			_, err = inner.GetOrLoadMany(ctx, []int{1}, failing(0, errDown).loadMany)
			return 0, err
		}).wantErr(errDown)
		f.wantBatches(db, []int{1, 2, 3, noRow})
	})
}

func TestContextIsNotNestedOnceItsFunctionHasReturned(t *testing.T) {
	run(t, 1, func(f *fixture) {
		outer := f.partitioned(0, "outer")
		inner := f.replicated(0, "inner")
		var retained context.Context
		f.start(outer, 1, func(ctx context.Context, _ int) (int, error) {
			retained = context.WithoutCancel(ctx)
			return 1, nil
		}).want(1)
		f.start(outer, 2, returning(1, time.Second)) // another function of the map is running
		f.startWith(retained, inner, 1, returning(1, 0)).want(1)
		f.startWith(retained, inner, 1, returning(2, 0)).want(1)
		f.equal("warnings", f.log.count("nested_load_uncached"), 0)
	})
}

func TestCycleOfLoadsEnds(t *testing.T) {
	for kind, want := range map[string]error{"replicated": imdgo.ErrTimeout, "partitioned": imdgo.ErrInvalid} {
		t.Run(kind, func(t *testing.T) {
			run(t, 1, func(f *fixture) {
				m := kinds[kind](f, 0, "m")
				db := newDatabase(0)
				var load loadFunc
				load = func(ctx context.Context, key int) (int, error) {
					db.queries.Add(1)
					return m.GetOrLoad(ctx, 1-key, load)
				}
				f.startWithin(time.Second, m, 0, load).wantErr(want)
				time.Sleep(2 * timeout)
				atMost(f, "calls of the function", db.queries.Swap(0), 1001)
				time.Sleep(2 * timeout)
				f.wantQueries(db, 0)
				f.start(m, 0, returning(1, 0)).want(1).after(0, 0)
			})
		})
	}
}

// The loads of a page and of its row both hang on this node, and the leader is distant. The caller waits half of its
// time for the first, and half of the rest for the second. Two lease requests would take the time of its query.
func TestLateCallerDoesNotWaitForALease(t *testing.T) {
	run(t, 3, func(f *fixture) {
		pages := f.replicated(1, "pages")
		rows := f.replicated(1, "rows")
		pageFrom := func(row loadFunc) loadFunc {
			return func(ctx context.Context, key int) (int, error) { return rows.GetOrLoad(ctx, key, row) }
		}
		f.startWithin(time.Second, pages, 1, pageFrom(returning(1, time.Hour)))
		time.Sleep(settle)
		f.cluster.Delay(f.nodes[0].Name, f.nodes[1].Name, 15*ms)
		f.startWithin(200*ms, pages, 1, pageFrom(returning(2, 25*ms))).want(2).after(175*ms, 0)
	})
}
