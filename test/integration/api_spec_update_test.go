package integration

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// ttlSeconds formats the TTL of an entry on n1, rounded to seconds.
func ttlSeconds[V any](t *testing.T, s *fixture, key string) string {
	t.Helper()
	e, err := openOn[V](t, s, "n1").GetEntry(ctx, key, imdgo.Linearizable)
	ok(t, err)
	if e.ExpiresAt.IsZero() {
		return "none"
	}
	return e.ExpiresAt.Sub(s.Clock().Node("n1").Now()).Round(time.Second).String()
}

// inOneBatch queues calls behind a no-op Update of key, so that they share one write, in order.
func inOneBatch[V any](m mapOf[V], key string, calls ...func()) {
	var all sync.WaitGroup
	queued := make(chan struct{})
	all.Go(func() {
		_, _ = m.Update(ctx, key, func(v V, _ bool) (V, error) { <-queued; return v, imdgo.ErrNotFound })
	})
	time.Sleep(time.Second) // for the partitions
	for _, call := range calls {
		all.Go(call)
		synctest.Wait()
	}
	close(queued)
	all.Wait()
}

// testConcurrentCounting increments a counter concurrently on all nodes. Each sum must be returned exactly
// once.
func testConcurrentCounting(t *testing.T, s *fixture, add func(mapOf[int]) (int, error)) {
	const callers, calls = 10, 10
	var mu sync.Mutex // guards sums
	var sums []int
	var all sync.WaitGroup
	for _, node := range threeNodes {
		m := openOn[int](t, s, node)
		for range callers {
			all.Go(func() {
				for range calls {
					sum, err := add(m)
					if err != nil {
						t.Error(err)
					}
					mu.Lock()
					sums = append(sums, sum)
					mu.Unlock()
				}
			})
		}
	}
	all.Wait()
	slices.Sort(sums)
	wantResults(t, result(len(slices.Compact(sums)), sums[0]), result(3*callers*calls, 1),
		readLatest(openOn[int](t, s, "n2"), "k"), result(3*callers*calls))
}

var updateSpecs = []spec{
	{"no update is lost", func(t *testing.T, s *fixture) {
		testConcurrentCounting(t, s, func(m mapOf[int]) (int, error) { return m.Update(ctx, "k", plusOne) })
	}},
	{"an error changes nothing, and DeleteEntry removes the entry", func(t *testing.T, s *fixture) {
		m, rejected := openOn[int](t, s, "n1"), errors.New("rejected")
		take := func(n int, _ bool) (int, error) { return n, fmt.Errorf("taken: %w", imdgo.DeleteEntry) }
		wantResults(t, result(m.Update(ctx, "k", plusOne)), result(1, nil),
			result(m.Update(ctx, "k", func(int, bool) (int, error) { return 7, rejected })), result(7, rejected),
			readLatest(m, "k"), "1",
			result(m.Update(ctx, "k", take)), result(1, nil), readLatest(m, "k"), "nothing",
			result(m.Update(ctx, "k", take)), result(0, nil))
		_, err := m.Update(ctx, "k", nil)
		wantErr(t, err, imdgo.ErrInvalid)
	}},
	{"a change that writes nothing has seen the newest value", func(t *testing.T, s *fixture) {
		writer, late := s.Leader().Name, s.Followers()[0].Name
		m, takeIfFound := openOn[int](t, s, late), func(n int, found bool) (int, error) {
			if !found {
				return 0, imdgo.ErrNotFound
			}
			return n, imdgo.DeleteEntry
		}
		ok(t, m.Set(ctx, "other", 0))
		s.Delay(writer, late, 20*time.Millisecond)
		defer s.Delay(writer, late, 0)
		for i := range 20 {
			key := fmt.Sprint(i)
			ok(t, openOn[int](t, s, writer).Set(ctx, key, i))
			wantResults(t, result(m.Update(ctx, key, takeIfFound)), result(i, nil))
			ok(t, openOn[int](t, s, writer).Set(ctx, key, i))
			_, err := m.Update(ctx, key, func(int, bool) (int, error) { return 0, imdgo.DeleteEntry })
			wantResults(t, result(err), result(nil), readLatest(m, key), "nothing")
			ok(t, openOn[int](t, s, writer).Set(ctx, key, 1))
			inverse := func(n int, _ bool) (int, error) { return 1 / n, nil } // panics on the old value
			wantResults(t, result(m.Update(ctx, key, inverse)), result(1, nil))
		}
	}},
	{"an existing entry keeps its expiry, and a new one gets the TTL", func(t *testing.T, s *fixture) {
		m := openOn[int](t, s, "n2")
		update := func(change func(int, bool) (int, error), ttl time.Duration) func() {
			return func() {
				if _, err := m.Update(ctx, "k", change, imdgo.TTL(ttl)); err != nil {
					t.Error(err)
				}
			}
		}
		update(plusOne, time.Minute)()
		time.Sleep(10 * time.Second)
		update(plusOne, time.Hour)()
		wantResults(t, ttlSeconds[int](t, s, "k"), "50s")
		remove := func(int, bool) (int, error) { return 0, imdgo.DeleteEntry }
		inOneBatch(m, "k", update(remove, 0), update(plusOne, 5*time.Second), update(plusOne, time.Hour))
		wantResults(t, readLatest(m, "k"), "2", ttlSeconds[int](t, s, "k"), "5s")
		time.Sleep(6 * time.Second)
		update(plusOne, 0)()
		wantResults(t, readLatest(m, "k"), "1", ttlSeconds[int](t, s, "k"), "none")
	}},
	{"change gets a copy of the old value", func(t *testing.T, s *fixture) {
		m := openOn[tally](t, s, "n1")
		ok(t, m.Set(ctx, "k", tally{7: 1}))
		shared, _ := m.GetEntry(ctx, "k")
		var sums [2]tally
		add := func(old tally, _ bool) (tally, error) { old[7]++; return old, nil }
		inOneBatch(m, "k",
			func() { sums[0], _ = m.Update(ctx, "k", add) },
			func() { sums[1], _ = m.Update(ctx, "k", add) })
		wantResults(t, result(shared.Value, sums), "map[7:1] [map[7:2] map[7:3]]")
	}},
	{"a failing change affects only its caller", func(t *testing.T, s *fixture) {
		m := openOn[string](t, s, "n1")
		var recovered any
		var errs [4]error
		add := func(v string, _ bool) (string, error) { return v + "+", nil }
		inOneBatch(m, "k", func() { _, errs[0] = m.Update(ctx, "k", add) },
			func() {
				defer func() { recovered = recover() }()
				_, _ = m.Update(ctx, "k", func(string, bool) (string, error) { panic(http.ErrAbortHandler) })
			},
			func() { _, errs[1] = m.Update(ctx, "k", setTo(strings.Repeat("v", 2000))) },
			func() {
				_, errs[2] = m.Update(ctx, "k", func(string, bool) (string, error) { runtime.Goexit(); return "", nil })
			},
			func() { _, errs[3] = m.Update(ctx, "k", add) })
		panicked, _ := recovered.(error)
		wantErr(t, panicked, http.ErrAbortHandler)
		wantErr(t, errs[1], imdgo.ErrTooLarge)
		wantErr(t, errs[2], imdgo.ErrInvalid)
		wantResults(t, result(errs[0], errs[3]), result(nil, nil), readLatest(m, "k"), "++")
	}},
	{"an oversized value does not fail other callers in its batch", func(t *testing.T, s *fixture) {
		m := openOn[string](t, s, "n1", imdgo.MaxBytes(map[bool]int{false: 500, true: 8 * 500}[s.partitioned]))
		var errs [3]error
		add := func(i, n int) func() {
			return func() {
				_, errs[i] = m.Update(ctx, "k", func(v string, _ bool) (string, error) {
					return v + strings.Repeat("+", n), nil
				})
			}
		}
		var rejected error
		reject := func(string, bool) (string, error) { return "", imdgo.ErrNotFound }
		inOneBatch(m, "k", func() { _, rejected = m.Update(ctx, "k", reject) }, add(0, 1), add(1, 900), add(2, 1))
		wantErr(t, rejected, imdgo.ErrNotFound)
		wantErr(t, errs[1], imdgo.ErrTooLarge)
		wantResults(t, result(errs[0], errs[2]), result(nil, nil), readLatest(m, "k"), "++")
	}},
	{"a nested call times out, and its change never runs", func(t *testing.T, s *fixture) {
		m := openOn[int](t, s, "n1")
		var nested error
		wantResults(t, result(m.Update(ctx, "k", func(int, bool) (int, error) {
			short, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
			defer cancel()
			_, nested = m.Update(short, "k", func(int, bool) (int, error) {
				t.Error("nested change ran")
				return 2, nil
			})
			return 1, nil
		})), result(1, nil))
		wantErr(t, nested, imdgo.ErrTimeout, context.DeadlineExceeded)
		time.Sleep(time.Second)
		wantResults(t, readLatest(m, "k"), "1")
	}},
	{"the change of a canceled caller is not written", func(t *testing.T, s *fixture) {
		m := openOn[int](t, s, "n1")
		cancelable, cancel := context.WithCancel(ctx)
		var errs [2]error
		inOneBatch(m, "k", func() { _, errs[0] = m.Update(cancelable, "k", setTo(100)) }, func() {
			_, errs[1] = m.Update(ctx, "k", func(n int, _ bool) (int, error) {
				cancel() // after the first change has run
				time.Sleep(time.Millisecond)
				return n + 1, nil
			})
		})
		wantCanceled(t, errs[0])
		wantResults(t, result(errs[1]), result(nil), readLatest(m, "k"), "1")
	}},
	{"Update waits for its running change", func(t *testing.T, s *fixture) {
		m := openOn[int](t, s, "n1")
		var runs atomic.Bool
		inOneBatch(m, "k", func() {
			short, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			_, err := m.Update(short, "k", func(int, bool) (int, error) {
				runs.Store(true)
				defer runs.Store(false)
				time.Sleep(2 * time.Second)
				return 1, nil
			})
			if runs.Load() || !errors.Is(err, imdgo.ErrTimeout) {
				t.Errorf("got %v while the change runs: %v", err, runs.Load())
			}
		})
		wantResults(t, readLatest(m, "k"), "nothing")
	}},
	{"a value of another type is left unchanged", func(t *testing.T, s *fixture) {
		ok(t, openOn[float64](t, s, "n1").Set(ctx, "k", 0.5))
		_, update := openOn[int](t, s, "n2").Update(ctx, "k", plusOne)
		_, increment := openOn[int](t, s, "n2").Increment(ctx, "k", 1)
		wantErr(t, update, imdgo.ErrMapMismatch)
		wantErr(t, increment, imdgo.ErrMapMismatch)
		wantResults(t, readLatest(openOn[float64](t, s, "n1"), "k"), "0.5")
	}},
}

// testIntegerLimits checks that Increment reaches, but does not exceed, the limits of V.
func testIntegerLimits[V ~int8 | ~int64 | ~int | ~uint8 | ~uint64](t *testing.T, s *fixture, lowest, highest V) {
	t.Helper()
	m, one := openOn[V](t, s, "n2"), V(1)
	for limit, step := range map[V]V{highest: 1, lowest: -one} {
		key := fmt.Sprintf("%T %[1]d", limit)
		if limit == 0 {
			continue
		}
		wantResults(t, result(m.Increment(ctx, key, limit-step)), result(limit-step, nil),
			result(m.Increment(ctx, key, step)), result(limit, nil))
		_, err := m.Increment(ctx, key, step)
		wantErr(t, err, imdgo.ErrInvalid)
		wantResults(t, readLatest(m, key), result(limit))
	}
}

var incrementSpecs = []spec{
	{"no increment is lost", func(t *testing.T, s *fixture) {
		testConcurrentCounting(t, s, func(m mapOf[int]) (int, error) { return m.Increment(ctx, "k", 1) })
	}},
	// FuzzAdd in package value covers the other widths.
	{"an integer counts up to the limits of its type", func(t *testing.T, s *fixture) {
		testIntegerLimits[int8](t, s, math.MinInt8, math.MaxInt8)
		testIntegerLimits[int](t, s, math.MinInt, math.MaxInt)
		testIntegerLimits[time.Duration](t, s, math.MinInt64, math.MaxInt64)
		testIntegerLimits[uint8](t, s, 0, math.MaxUint8)
		testIntegerLimits[uint64](t, s, 0, math.MaxUint64)
	}},
	{"non-integer types cannot be incremented", func(t *testing.T, s *fixture) {
		_, float := openOn[float64](t, s, "n1").Increment(ctx, "k", 1)
		_, anything := openOn[any](t, s, "n1").Increment(ctx, "k", 1)
		wantErr(t, float, imdgo.ErrInvalid)
		wantErr(t, anything, imdgo.ErrInvalid)
	}},
	{"a counter with a TTL counts one window", func(t *testing.T, s *fixture) {
		var sums []int
		for i := range 7 {
			sum, err := openOn[int](t, s, threeNodes[i%3]).Increment(ctx, "k", 1, imdgo.TTL(time.Second))
			ok(t, err)
			sums = append(sums, sum)
			time.Sleep(300 * time.Millisecond)
		}
		wantResults(t, result(sums), "[1 2 3 4 1 2 3]")
	}},
}

// Ten successive leaders are isolated while all nodes increment. An operation that is resent to a new
// leader must not count twice, and an update with an unknown outcome must not be retried.
func TestCountersSurviveLeaderChanges(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachKind(t, "leader changes", func(t *testing.T, s *fixture) {
		s.start(t)
		var acknowledged, unknown [2]atomic.Int64
		var sums sync.Map
		running, stop := context.WithCancel(ctx)
		var callers sync.WaitGroup
		for i := range 18 {
			m, method := openOn[int](t, s, threeNodes[i%3]), i%2
			callers.Go(func() {
				for running.Err() == nil {
					short, cancel := context.WithTimeout(ctx, time.Duration(i+1)*100*time.Millisecond)
					sum, err := 0, error(nil)
					if method == 0 {
						sum, err = m.Update(short, "0", plusOne)
					} else {
						sum, err = m.Increment(short, "1", 1)
					}
					cancel()
					if errors.Is(err, imdgo.ErrUnknownOutcome) {
						unknown[method].Add(1)
					} else if _, twice := sums.LoadOrStore([2]int{method, sum}, true); err == nil && twice {
						t.Errorf("two callers got the sum %d", sum)
					} else if err == nil {
						acknowledged[method].Add(1)
					}
					time.Sleep(100 * time.Millisecond)
				}
			})
		}
		for range rounds(10) {
			time.Sleep(time.Second / 2)
			s.Isolate(s.Leader().Name)
			time.Sleep(2 * time.Second)
			s.Heal()
			s.WaitReady()
		}
		stop()
		callers.Wait()
		for method := range 2 {
			e, err := openOn[int](t, s, "n1").GetEntry(ctx, fmt.Sprint(method), imdgo.Linearizable)
			lo, maybe := int(acknowledged[method].Load()), int(unknown[method].Load())
			if e.Value < max(lo, 1) || e.Value > lo+maybe {
				t.Errorf("counter %d is %d, %v after %d calls, and %d unknown ones", method, e.Value, err, lo, maybe)
			}
		}
	})
}

// Callers on the leader see each version first. They must not starve the callers on other nodes.
func TestUpdatesAreFairAcrossNodes(t *testing.T) {
	t.Parallel()
	forEachKind(t, "a millisecond apart", func(t *testing.T, s *fixture) {
		s.start(t)
		ok(t, openOn[int](t, s, "n1").Set(ctx, "k", 0))
		s.WaitReady()
		for i, node := range threeNodes {
			s.Delay(node, threeNodes[(i+1)%3], time.Millisecond)
		}
		var counts [3]atomic.Int64
		var callers sync.WaitGroup
		for i, start := 0, time.Now(); i < 12; i++ {
			m := openOn[int](t, s, threeNodes[i%3])
			callers.Go(func() {
				for ; time.Since(start) < time.Second; counts[i%3].Add(1) {
					if _, err := m.Update(ctx, "k", plusOne); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		callers.Wait()
		all := []int64{counts[0].Load(), counts[1].Load(), counts[2].Load()}
		if slices.Min(all) < slices.Max(all)/2 {
			t.Errorf("updates per node = %v, want each at least half of the maximum", all)
		}
	})
}

// Without a leader, callers queued on a key know that nothing was written.
func TestUpdatesWithoutALeaderAreNotApplied(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		node := c.Followers()[0].Name
		m := mapOn[int](t, c, node, "m")
		c.Isolate(node)
		time.Sleep(5 * time.Second)
		var callers sync.WaitGroup
		for i := range 5 {
			callers.Go(func() {
				short, cancel := context.WithTimeout(ctx, time.Duration(i+1)*time.Second)
				defer cancel()
				if _, err := m.Update(short, "k", plusOne); !errors.Is(err, imdgo.ErrNoLeader) {
					t.Errorf("caller %d got %v", i, err)
				}
			})
			synctest.Wait()
		}
		callers.Wait()
		c.Heal()
		c.WaitReady()
		wantResults(t, result(m.Update(ctx, "k", plusOne)), result(1, nil))
	})
}

// One caller waits for a long time on an isolated node. Callers that time out behind it must not be
// retained.
func TestUpdateQueueReleasesTimedOutCallers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		m := mapOn[int](t, c, "n1", "m")
		c.Isolate("n1")
		longCtx, cancel := context.WithTimeout(ctx, time.Hour)
		defer cancel()
		go m.Update(longCtx, "k", plusOne)
		time.Sleep(time.Second)
		var captured []weak.Pointer[[100]int]
		for range 100 {
			request := new([100]int)
			captured = append(captured, weak.Make(request))
			short, stop := context.WithTimeout(ctx, time.Millisecond)
			_, _ = m.Update(short, "k", func(int, bool) (int, error) { return request[0], nil })
			stop()
		}
		runtime.GC()
		kept := slices.DeleteFunc(captured, func(p weak.Pointer[[100]int]) bool { return p.Value() == nil })
		if len(kept) > 10 {
			t.Errorf("%d callers are still in memory", len(kept))
		}
		c.Heal()
	})
}

// In a loop of GetEntry and SetIfVersion, all callers would compare the same version, and only one write in
// 500 would succeed. BenchmarkSingleNodeCounter measures the rates.
func TestSharedCounterUnderLoad(t *testing.T) {
	t.Parallel()
	forEachKind(t, "500 callers", func(t *testing.T, s *fixture) {
		const callers, calls = 500, 4
		s.start(t)
		m := openOnAll(t, s)[0]
		s.Delay("n1", "n2", time.Millisecond)
		s.Delay("n1", "n3", time.Millisecond)
		var all sync.WaitGroup
		for range callers {
			all.Go(func() {
				for range calls {
					if _, err := m.Update(ctx, "visits", plusOne); err != nil {
						t.Error(err)
					}
				}
			})
		}
		all.Wait()
		if writes := counterSum(s, "writes_total", "cas"); writes > 3*calls {
			t.Errorf("%d rounds of all callers took %v writes", calls, writes)
		}
		wantResults(t, readLatest(m, "visits"), result(callers*calls))
	})
}

// A counter's TTL is set by its first write, and later increments keep it. If each write instead passed the
// remaining time as a new TTL, it would push the expiry back a little, and a busy counter would never
// expire.
func TestCounterWindowExpires(t *testing.T) {
	t.Parallel()
	forEachKind(t, "under load", func(t *testing.T, s *fixture) {
		s.start(t)
		m, window := openOnAll(t, s)[0], imdgo.TTL(time.Second)
		s.Delay("n1", "n2", time.Millisecond)
		s.Delay("n1", "n3", time.Millisecond)
		for name, count := range map[string]func() (int, error){
			"Increment": func() (int, error) { return m.Increment(ctx, "ada", 1, window) },
			"Update":    func() (int, error) { return m.Update(ctx, "grace", plusOne, window) },
		} {
			start := time.Now()
			for last, n, err := -1, 0, error(nil); n > last && time.Since(start) < 3*time.Second; {
				last = n
				n, err = count()
				ok(t, err)
			}
			if took := time.Since(start); took < time.Second || took > time.Second+50*time.Millisecond {
				t.Errorf("with %s, a window of a second lasted %v", name, took)
			}
		}
	})
}
