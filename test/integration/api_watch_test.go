package integration

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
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

// watcher ranges over Watch and records what it receives.
type watcher struct {
	stop context.CancelFunc
	done chan struct{}

	mu   sync.Mutex // guards the fields below
	seen []string
	err  error
}

// startWatcher starts a watcher, which calls body, if not nil, for each batch.
func startWatcher[V any](t *testing.T, m *imdgo.Map[string, V], body func([]imdgo.Change[string, V]),
	keys ...string) *watcher {
	running, stop := context.WithCancel(ctx)
	w := &watcher{stop: stop, done: make(chan struct{})}
	t.Cleanup(func() { stop(); <-w.done })
	go func() {
		defer close(w.done)
		batches := m.Watch(running)
		if len(keys) > 0 {
			batches = m.WatchKeys(running, keys...)
		}
		for changes, err := range batches {
			w.mu.Lock()
			w.err = err
			if err == nil && len(changes) == 0 {
				w.seen = append(w.seen, "again")
			}
			for _, c := range changes {
				w.seen = append(w.seen, fmt.Sprintf("%s %s %.9v", strings.TrimPrefix(c.Kind.String(), "Entry"), c.Key,
					fmt.Sprint(c.Value)))
			}
			w.mu.Unlock()
			if body != nil && err == nil {
				body(changes)
			}
		}
	}()
	synctest.Wait()
	return w
}

// take returns what the watcher has received since the last call.
func (w *watcher) take() string {
	settle()
	w.mu.Lock()
	defer w.mu.Unlock()
	defer func() { w.seen = nil }()
	return strings.Join(w.seen, ", ")
}

// wait waits for the loop to exit and returns its error.
func (w *watcher) wait() error {
	<-w.done
	return w.err
}

func TestWatchYieldsEachKindOfChange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		writer, node := c.Leader().Cache, c.Followers()[0].Cache
		m, watched := open[string, int](t, writer, "m", imdgo.MaxEntries(2)), open[string, int8](t, node, "m")
		all, one := startWatcher(t, watched, nil), startWatcher(t, watched, nil, "b", "b")
		wantResults(t, all.take(), "again", one.take(), "again")
		done := func(_ any, err error) error { return err }
		for _, step := range []struct {
			call     func() error
			all, one string
		}{
			{func() error { return m.Set(ctx, "a", 1) }, "Set a 1", ""},
			{func() error { return done(m.Increment(ctx, "b", 2)) }, "Set b 2", "Set b 2"},
			{func() error { return done(m.Expire(ctx, "b", time.Hour)) }, "", ""},
			{func() error { return done(m.Persist(ctx, "b")) }, "", ""},
			{func() error { return m.Delete(ctx, "a", "missing", "b") }, "Deleted a 1, Deleted b 2", "Deleted b 2"},
			{func() error { return m.Set(ctx, "b", 3, imdgo.TTL(time.Second)) }, "Set b 3", "Set b 3"},
			{func() error { time.Sleep(2 * time.Second); return nil }, "Expired b 3", "Expired b 3"},
			{func() error { return errors.Join(m.Set(ctx, "b", 4, imdgo.TTL(1)), sleepMicros(1), m.Set(ctx, "b", 5)) },
				"Set b 4, Expired b 4, Set b 5", "Set b 4, Expired b 4, Set b 5"},
			{func() error { return errors.Join(m.Set(ctx, "c", 6, imdgo.TTL(1)), sleepMicros(1), m.Delete(ctx, "c")) },
				"Set c 6, Expired c 6", ""},
			{func() error { return m.SetMany(ctx, map[string]int{"b": 300}) }, "Deleted b 0", "Deleted b 0"},
			{func() error { return m.Clear(ctx) }, "again", "again"},
			{func() error { return errors.Join(m.Set(ctx, "b", 7), m.Set(ctx, "c", 8), m.Set(ctx, "d", 9)) },
				"Set b 7, Set c 8, Evicted b 7, Set d 9", "Set b 7, Evicted b 7"},
			{func() error { return writer.Cluster().Drop(ctx, "m") }, "again", "again"},
			{func() error { return m.Set(ctx, "b", 1) }, "Set b 1", "Set b 1"},
		} {
			ok(t, step.call())
			wantResults(t, all.take(), step.all, one.take(), step.one)
		}
	})
}

// sleepMicros sleeps for the given microseconds and returns nil. Callers sleep for less time than the
// leader needs to remove an expired entry.
func sleepMicros(micros int) error {
	time.Sleep(time.Duration(micros) * time.Microsecond)
	return nil
}

// In a full map, SetMany writes the entries that shrink before the others.
func TestWatchYieldsAShrinkingEntryOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := open[string, string](t, newSingleNode(t), "m", imdgo.MaxEntries(2))
		ok(t, m.SetMany(ctx, map[string]string{"a": strings.Repeat("x", 500), "b": "x"}))
		w := startWatcher(t, m, nil)
		wantResults(t, w.take(), "again")
		ok(t, m.SetMany(ctx, map[string]string{"a": "y"}))
		wantResults(t, w.take(), "Set a y")
	})
}

// The list of keys may be that of a user who follows nothing.
func TestWatchOfNoKeysYieldsNoChange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := open[string, int](t, newSingleNode(t), "m")
		for _, keys := range [][]string{nil, {}} {
			var got []string
			for changes, err := range m.WatchKeys(ctxWithin(time.Minute), keys...) {
				got = append(got, fmt.Sprint(len(changes), errors.Is(err, context.DeadlineExceeded)))
				ok(t, m.Set(ctx, "k", len(got)))
				ok(t, m.Clear(ctx))
			}
			wantResults(t, strings.Join(got, ", "), "0 false, 0 true")
		}
	})
}

func TestWatchTerminates(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		m := mapOn[int](t, c, "n1", "m")
		canceled, retyped, closed := startWatcher(t, m, nil), startWatcher(t, m, nil, "k"),
			startWatcher(t, mapOn[int](t, c, "n2", "n"), nil)
		time.Sleep(time.Minute) // WithTimeout does not apply
		canceled.stop()
		wantErr(t, canceled.wait(), context.Canceled)

		ok(t, m.Set(ctx, "k", 1))
		ok(t, c.Node("n3").Cache.Cluster().Drop(ctx, "m"))
		ok(t, open[int, int](t, c.Node("n3").Cache, "m").Set(ctx, 1, 1))
		wantErr(t, retyped.wait(), imdgo.ErrMapMismatch)

		stopped := mapOn[int](t, c, "n2", "n")
		c.Stop("n2")
		wantErr(t, closed.wait(), imdgo.ErrClosed)
		wantErr(t, startWatcher(t, stopped, nil).wait(), imdgo.ErrClosed)
		wantErr(t, startWatcher(t, m, nil, make([]string, 25_001)...).wait(), imdgo.ErrTooLarge)
	})
}

// mirror is a copy of a map that a watcher keeps up to date. It checks that counters skip no value between
// two resets (empty batches).
type mirror struct {
	mu     sync.Mutex // guards the fields below
	values map[string]int
	resets int
}

func newMirror(t *testing.T, m *imdgo.Map[string, int], delay time.Duration, keys ...string) *mirror {
	r, last := new(mirror), make(map[string]int)
	startWatcher(t, m, func(changes []imdgo.Change[string, int]) {
		defer time.Sleep(delay)
		r.mu.Lock()
		defer r.mu.Unlock()
		if len(changes) == 0 {
			clear(last)
			r.values, r.resets = m.GetMany(keys...), r.resets+1
			if len(keys) == 0 {
				r.values = maps.Collect(m.All())
			}
			if len(r.values) == 0 {
				t.Error("the map was empty after a reset")
			}
		}
		for _, c := range changes {
			if now, _ := m.Get(c.Key); last[c.Key] != 0 && c.Value != last[c.Key]+1 || now != 0 && now < c.Value {
				t.Errorf("%s changed to %d from %d, and Get returns %d", c.Key, c.Value, last[c.Key], now)
			}
			last[c.Key], r.values[c.Key] = c.Value, c.Value
		}
	}, keys...)
	return r
}

// waitFor waits until all keys of the mirror hold the value want, and returns the number of resets.
func (r *mirror) waitFor(t *testing.T, want int) (resets int) {
	t.Helper()
	imdgotest.Eventually(t, time.Minute, func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		for key, value := range r.values {
			if value != want {
				return fmt.Errorf("mirror has %d for key %s, want %d", value, key, want)
			}
		}
		resets = r.resets
		return nil
	})
	return resets
}

// countUp sets ten counters to each value in the range [from, to].
func countUp(t *testing.T, m *imdgo.Map[string, int], from, to int) {
	t.Helper()
	for value := from; value <= to; value++ {
		values := make(map[string]int)
		for i := range 10 {
			values[fmt.Sprint(i)] = value
		}
		ok(t, m.SetMany(ctx, values))
	}
}

func TestWatchResumesAfterDisconnection(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, outage := range map[string]struct {
		filler int // number of 10 KB values that the node misses
		time   time.Duration
		resets []int // a long outage adds one after 6 to 11 s, and then one every 5 s
	}{
		"the log has the changes":      {0, 3 * time.Second, []int{1}},
		"the node installs a snapshot": {400, time.Second, []int{2}},
		"the node is removed":          {0, 2 * deadMemberTimeout, []int{2 + 22, 2 + 23}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(8<<20)))
				leader, node := c.Leader(), c.Followers()[0].Name
				m := open[string, int](t, leader.Cache, "m", imdgo.NoEviction)
				fill := func() {
					for i := range outage.filler { // the old and the new state do not fit together
						ok(t, mapOn[[]byte](t, c, leader.Name, "filler").Set(ctx, fmt.Sprint(i), make([]byte, 10_000)))
					}
				}
				fill()
				countUp(t, m, 1, 1)
				settle()
				watched := mapOn[int](t, c, node, "m")
				mirrors := []*mirror{newMirror(t, watched, 0), newMirror(t, watched, 0, "3")}
				countUp(t, m, 2, 10)
				c.Isolate(node)
				countUp(t, m, 11, 20)
				fill()
				time.Sleep(outage.time)
				c.Heal()
				c.WaitReady()
				countUp(t, m, 21, 30)
				for _, r := range mirrors {
					if got := r.waitFor(t, 30); !slices.Contains(outage.resets, got) {
						t.Errorf("%d resets, want one of %v", got, outage.resets)
					}
				}
			})
		})
	}
}

// Fast watchers get every change. Slow ones learn that they have missed some, and catch up.
func TestManyWatchers(t *testing.T) {
	longUnlessRace(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const values = 1200 // more than a key watcher buffers, and more than the log retains
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(16<<20)))
		m := mapOn[int](t, c, "n1", "m")
		countUp(t, m, 1, 1)
		settle()
		var fast, slow []*mirror
		for i := range rounds(30) {
			watched := mapOn[int](t, c, threeNodes[i%3], "m")
			fast = append(fast, newMirror(t, watched, 0), newMirror(t, watched, 0, fmt.Sprint(i%10), "0"))
			slow = append(slow, newMirror(t, watched, 5*time.Second), newMirror(t, watched, 5*time.Second, "7"))
		}
		for value := 1; value < values; value += 100 {
			countUp(t, m, value+1, min(value+100, values))
			settle()
		}
		for i := range fast {
			wantResults(t, result(fast[i].waitFor(t, values), slow[i].waitFor(t, values)), "1 2")
		}
	})
}

func TestWatchedValuesStayWithinTheBudget(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const budget = 32 << 20
		c := newSingleNode(t, imdgo.WithMemoryBytes(budget))
		m := open[string, string](t, c, "m")
		stuck := make(chan struct{})
		w := startWatcher(t, m, func([]imdgo.Change[string, string]) { <-stuck })
		for i := range 1000 {
			ok(t, m.Set(ctx, fmt.Sprint(i), strings.Repeat("v", 50_000)))
			if s := c.Stats(); s.UsedBytes > s.BudgetBytes {
				t.Fatalf("%d of %d bytes", s.UsedBytes, s.BudgetBytes)
			}
		}
		close(stuck)
		wantResults(t, w.take(), "again, again")
		ok(t, m.Delete(ctx, "999"))
		wantResults(t, w.take(), "Deleted 999 vvvvvvvvv")

		watched := c.Stats()
		w.stop()
		wantErr(t, w.wait(), context.Canceled)
		if changes := watched.UsedBytes - c.Stats().UsedBytes; changes < 50_000 || changes > budget/64 {
			t.Errorf("buffered changes used %d bytes", changes)
		}
	})
}

// A node is isolated while the others extend an entry's expiry, so its reads miss the entry for a while. A
// consumer that reread the map during that time must learn that the entry is back.
func TestWatchReportsAnEntryThatReturns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		leader, lagging := c.Leader().Cache, c.Followers()[0]
		for name, extend := range map[string]func(m *imdgo.Map[string, int]) (bool, error){
			"Persist": func(m *imdgo.Map[string, int]) (bool, error) { return m.Persist(ctx, "k") },
			"Expire":  func(m *imdgo.Map[string, int]) (bool, error) { return m.Expire(ctx, "k", time.Hour) },
			"renewal": func(*imdgo.Map[string, int]) (bool, error) {
				_, found := open[string, int](t, leader, "renewal", imdgo.MaxIdle(time.Hour)).Get("k")
				return found, nil
			},
		} {
			m, watched := open[string, int](t, leader, name), open[string, int](t, lagging.Cache, name)
			for _, late := range []bool{false, true} {
				ok(t, m.Set(ctx, "k", 1, imdgo.TTL(time.Second)))
				settle()
				all, one, other := startWatcher(t, watched, nil), startWatcher(t, watched, nil, "k"),
					startWatcher(t, watched, nil, "l")
				wantResults(t, all.take(), "again", one.take(), "again", other.take(), "again")
				want := ""
				if late {
					c.Isolate(lagging.Name)
					want = "again"
				}
				wantResults(t, result(extend(m)), "true <nil>")
				time.Sleep(1500 * time.Millisecond)
				_, found := watched.Get("k")
				c.Heal()
				time.Sleep(3 * time.Second)
				wantResults(t, result(found), result(!late), result(watched.Get("k")), "1 true",
					name+all.take(), name+want, name+one.take(), name+want, other.take(), "")
			}
		}
	})
}

func TestWatchReportsEntriesThatReturnAfterAClockCorrection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		node := c.Followers()[0]
		m := open[string, int](t, node.Cache, "m")
		ok(t, m.Set(ctx, "k", 1, imdgo.TTL(time.Minute)))
		w := startWatcher(t, m, nil)
		wantResults(t, w.take(), "again")
		c.Jump(node.Name, time.Hour)
		wantResults(t, result(m.Get("k")), "0 false")
		time.Sleep(5 * time.Second)
		wantResults(t, result(m.Get("k")), "1 true", w.take(), "again")
	})
}

// interruptedClock runs a function when it is next read.
type interruptedClock struct {
	interrupt atomic.Pointer[func()]
	start     time.Time
}

func (c *interruptedClock) Now() time.Time { return time.Now() }

func (c *interruptedClock) Elapsed() time.Duration {
	if f := c.interrupt.Swap(nil); f != nil {
		(*f)()
	}
	return time.Since(c.start)
}

// A reader fetches an entry. Before it reads the clock, Persist removes the TTL, and then the old expiry
// time passes. The reader must not miss the entry: it never expired, so no watcher would be told that it is
// back.
func TestReadFindsAnEntryThatIsExtendedDuringTheRead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		clock := &interruptedClock{start: time.Now()}
		m := open[string, int](t, newSingleNode(t, imdgo.WithClock(clock)), "m")
		for name, read := range map[string]func() int{
			"Get": func() int { return len(m.GetMany("k")) },
			"All": func() int { return len(maps.Collect(m.All())) },
		} {
			ok(t, m.Set(ctx, "k", 1, imdgo.TTL(time.Second)))
			settle()
			persist := func() {
				wantResults(t, result(m.Persist(ctx, "k")), "true <nil>")
				time.Sleep(2 * time.Second)
			}
			clock.interrupt.Store(&persist)
			wantResults(t, result(name, read()), name+"1")
		}
	})
}

// The entries of a nearly full cache expire together, and far exceed the memory for changes.
func TestIdleWatcherSeesAllExpirations(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const entries, size = 1100, 10_000
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(16<<20)))
		follower := c.Followers()[0].Cache
		m := open[string, string](t, follower, "uploads", imdgo.TTL(5*time.Second))
		for i := range entries {
			ok(t, m.Set(ctx, fmt.Sprint(i), strings.Repeat("x", size)))
		}
		w := startWatcher(t, m, func(batch []imdgo.Change[string, string]) {
			if len(batch)*size > 256<<10 {
				t.Errorf("a batch has %d changes", len(batch))
			}
		})
		time.Sleep(20 * time.Second)
		if n := strings.Count(w.take(), "Expired"); n != entries {
			t.Errorf("the watcher saw %d of %d expirations", n, entries)
		}
		if s := follower.Stats(); s.UsedBytes-s.LogBytes > 1<<20 {
			t.Errorf("the empty cache uses %d bytes", s.UsedBytes-s.LogBytes)
		}
	})
}

func TestWatchYieldsNoChangeAfterItsCancellation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := open[string, int](t, newSingleNode(t), "m")
		for i := range 100 {
			watching, cancel := context.WithCancel(ctx)
			next, stop := iter.Pull2(m.Watch(watching))
			_, err, _ := next()
			ok(t, err)
			ok(t, m.Set(ctx, "k", i))
			cancel()
			changes, err, _ := next()
			stop()
			if !errors.Is(err, context.Canceled) {
				t.Fatalf("Watch yielded %v, %v, want context.Canceled", changes, err)
			}
		}
	})
}
