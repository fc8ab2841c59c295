package loader_test

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// Rule 7: storing is background work, for which callers rarely wait.

func TestSingleNodeStoresBeforeItReturns(t *testing.T) {
	run(t, 1, func(f *fixture) {
		m := f.warm(quick)[0]
		f.start(m, 1, returning(100, quick)).want(100).after(quick, 0)
		f.equal("entries", m.Len(), warmLoads+1)
		f.wantLocal(m, 1, 100)
	})
}

func TestStoresOfQuickLoadsLeaveTogether(t *testing.T) {
	run(t, 3, func(f *fixture) {
		maps := f.warm(quick)
		before := maps[0].Len()
		time.Sleep(wait.UntilNextTick(writeBackInterval))
		for key := range 4 {
			f.read(maps[1], key, newDatabase(quick))
			time.Sleep(10 * ms)
		}
		f.equal("entries stored within the interval", maps[0].Len()-before, 0)
		time.Sleep(10 * ms)
		f.equal("entries stored after it", maps[0].Len()-before, 4)
	})
}

func TestNodesShareTheReloadOfAKeyInUse(t *testing.T) {
	for name, remove := range removals {
		t.Run(name, func(t *testing.T) {
			run(t, 3, func(f *fixture) {
				db := newDatabase(quick)
				maps := f.warm(quick, tagged)
				f.must(maps[0].Set(bg, 1, 1))
				time.Sleep(wait.UntilNextTick(writeBackInterval))
				f.must(remove(f.nodes[1].Cache, maps[1], 1))
				for _, m := range slices.Backward(maps) {
					time.Sleep(4 * roundTrip)
					f.start(m, 1, db.load).want(100)
				}
				f.wantQueries(db, 1)
			})
		})
	}
}

func TestMassInvalidationHurriesOnlyItsFirstStores(t *testing.T) {
	run(t, 3, func(f *fixture) {
		const recentWrites = 16
		m := f.warm(quick)[1]
		f.must(m.InvalidateAll(bg))
		for key := range recentWrites + 2 {
			time.Sleep(wait.UntilNextTick(writeBackInterval))
			f.start(m, key, returning(100, quick)).want(100).after(quick, 0)
			time.Sleep(10 * ms)
			f.equal(fmt.Sprint("store ", key, " has left at once"), m.Len() > key, key < recentWrites)
			time.Sleep(writeBackInterval)
		}
	})
}

func TestInvalidationMapHurriesNoStore(t *testing.T) {
	run(t, 3, func(f *fixture) {
		m, err := imdgo.OpenInvalidationMap[int, int](f.nodes[1].Cache, "m")
		f.must(err)
		for key := range warmLoads {
			f.start(m, key, returning(100, quick)).want(100)
		}
		time.Sleep(settle)
		time.Sleep(wait.UntilNextTick(writeBackInterval))
		f.must(m.Invalidate(bg, 1))
		before := f.nodes[0].Cache.Stats().Entries
		f.start(m, 1, returning(101, quick)).want(101)
		time.Sleep(10 * ms)
		f.equal("entries stored within the interval", f.nodes[0].Cache.Stats().Entries-before, 0)
		time.Sleep(settle)
		f.equal("entries stored after it", f.nodes[0].Cache.Stats().Entries-before, 1)
	})
}

// The second removal meets the hurried store at each step of its way.
func TestHurriedStoreDoesNotOutliveARemoval(t *testing.T) {
	for name, remove := range removals {
		t.Run(name, func(t *testing.T) {
			run(t, 3, func(f *fixture) {
				db := newDatabase(quick)
				maps := f.warm(quick, tagged)
				for delay := roundTrip / 4; delay < quick+3*roundTrip; delay += roundTrip / 4 {
					for remover, m := range maps {
						f.must(maps[0].Invalidate(bg, 1))
						c := f.start(maps[1], 1, db.load)
						time.Sleep(delay)
						db.commit()
						f.must(remove(f.nodes[remover].Cache, m, 1))
						c.wantErr(nil)
						f.wantStored(maps[2], 1, 0)
					}
				}
			})
		})
	}
}

func TestPartitionedAndLinearizableMapsStoreBeforeTheyReturn(t *testing.T) {
	run(t, 3, func(f *fixture) {
		for _, pair := range [][2]anyMap{
			{f.partitioned(1, "p"), f.partitioned(2, "p")},
			{f.replicated(1, "l", imdgo.Linearizable), f.replicated(2, "l", imdgo.Linearizable)},
		} {
			for key := range 2 * warmLoads {
				f.read(pair[0], key, newDatabase(quick))
				_, err := pair[1].GetEntry(bg, key, imdgo.Linearizable)
				f.must(err)
			}
		}
	})
}

func TestNoCallWaitsLongForAStore(t *testing.T) {
	run(t, 3, func(f *fixture) {
		const limit = 100 * ms
		m := f.warm(quick)[1]
		linearizable := f.replicated(1, "l", imdgo.Linearizable)
		c := f.start(linearizable, 1, returning(100, slow))
		time.Sleep(slow / 2)
		f.cluster.Isolate(f.nodes[1].Name)
		f.read(m, 1, newDatabase(quick))
		start := time.Now()
		_, err := m.GetEntry(bg, 1)
		f.wantErr(err, imdgo.ErrNotFound)
		f.equal("time of GetEntry", time.Since(start), limit)
		c.want(100).after(slow+limit, 4)
	})
}

func TestWritesBuildOnTheLoadedValue(t *testing.T) {
	writes := map[string]func(m intMap, key int) (isBuilt bool, _ error){
		"Increment": func(m intMap, key int) (bool, error) {
			sum, err := m.Increment(bg, key, 1)
			return sum == 101, err
		},
		"Update": func(m intMap, key int) (bool, error) {
			sum, err := m.Update(bg, key, func(old int, _ bool) (int, error) { return old + 1, nil })
			return sum == 101, err
		},
		"SetIfAbsent": func(m intMap, key int) (bool, error) {
			_, isStored, err := m.SetIfAbsent(bg, key, 7)
			return !isStored, err
		},
		"Expire":  func(m intMap, key int) (bool, error) { return m.Expire(bg, key, time.Minute) },
		"Persist": func(m intMap, key int) (bool, error) { return m.Persist(bg, key) },
	}
	for _, query := range []time.Duration{quick, slow} {
		run(t, 3, func(f *fixture) {
			db := newDatabase(query)
			maps := f.warm(query)
			key := 0
			for name, write := range writes {
				key++
				f.read(maps[1], key, db)
				start := time.Now()
				isBuilt, err := write(maps[1], key)
				f.must(err)
				f.equal(name+" builds on the value", isBuilt, true)
				atMost(f, name, time.Since(start), 10*roundTrip)
			}
			// All nodes seed a counter, and count.
			for step := 0; step < 30; step += testtier.Pick(5, 1) {
				key++
				for i := range 12 {
					f.calls.Go(func() {
						f.read(maps[i%3], key, db)
						_, err := maps[i%3].Increment(bg, key, 1)
						f.wantErr(err, nil)
					})
					time.Sleep(time.Duration(step) * 50 * time.Microsecond)
				}
				f.calls.Wait()
				time.Sleep(settle)
				f.equal("counter", f.read(maps[1], key, db), 112)
			}
		})
	}
}

func TestUncacheableValueIsOnlyReturned(t *testing.T) {
	run(t, 3, func(f *fixture) {
		ttl := imdgo.TTLFunc(func(_ int, v []byte) time.Duration { return time.Duration(len(v)) * time.Hour })
		m, err := imdgo.OpenMap[int, []byte](f.nodes[1].Cache, "m", ttl)
		f.must(err)
		for _, size := range []int{0, 2000} { // TTLFunc rejects the first, and the second is too large
			queries := 0
			for range 2 {
				v, err := m.GetOrLoad(bg, size, func(context.Context, int) ([]byte, error) {
					queries++
					return make([]byte, size), nil
				})
				f.must(err)
				f.equal("size", len(v), size)
			}
			f.equal("queries", queries, 2)
		}
		f.equal("store errors", f.nodes[1].Cache.Stats().LoadStoreErrors, 2)
	}, imdgo.WithMaxValueSize(1024))
}

func TestCloseWithPendingStores(t *testing.T) {
	for node := range 2 {
		run(t, 3, func(f *fixture) {
			db := newDatabase(0)
			maps := f.warm(0)
			for key := range 100 {
				f.read(maps[node], key, db)
			}
			want := db.commit()
			canceled, cancel := context.WithCancel(bg)
			cancel()
			f.must(maps[node].Invalidate(canceled, 1))
			start := time.Now()
			f.cluster.Stop(f.nodes[node].Name)
			atMost(f, "Close", time.Since(start), time.Second)
			f.start(maps[node], 2, db.load).wantErr(imdgo.ErrClosed)
			time.Sleep(2 * time.Second)
			f.equal("invalidated value", f.read(maps[2], 1, db), want)

			time.Sleep(70 * time.Second) // after a crash, the entries would now be in doubt
			f.start(maps[2], -5, failing(0, errDown).load).want(100)
		})
	}
}

// chokedMap returns a map on a follower that can send only 200 KiB per second.
func (f *fixture) chokedMap(opts ...imdgo.MapOption) *imdgo.Map[int, []byte] {
	m, err := imdgo.OpenMap[int, []byte](f.nodes[1].Cache, "m", opts...)
	f.must(err)
	f.must(m.Delete(bg, -1))
	f.cluster.Net().LimitBandwidth(f.nodes[1].Name, 200<<10, 0)
	f.Cleanup(func() { f.cluster.Net().LimitBandwidth(f.nodes[1].Name, 0, 0) })
	return m
}

func zeros(size int) func(context.Context, int) ([]byte, error) {
	return func(context.Context, int) ([]byte, error) {
		time.Sleep(quick)
		return make([]byte, size), nil
	}
}

// A large value fills the window for 5 s. A refresh then finds that its row is gone.
func TestRemovalBypassesAFullWindow(t *testing.T) {
	run(t, 3, func(f *fixture) {
		m := f.chokedMap(refreshing...)
		f.must(m.Set(bg, 1, nil))
		time.Sleep(refreshAfter)
		_, err := m.GetOrLoad(bg, 2, zeros(1_000_000))
		f.must(err)
		time.Sleep(settle)
		_, err = m.GetOrLoad(bg, 1, func(context.Context, int) ([]byte, error) { return nil, imdgo.ErrNotFound })
		f.must(err)
		time.Sleep(2 * time.Second)
		f.equal("entries", m.Len(), 0)
		time.Sleep(5 * time.Second)
		f.equal("entries after the large store", m.Len(), 1)
	})
}

// Eight callers load new keys as fast as they can, on a node whose link is too slow for that.
func TestPendingStoresTakeBoundedMemory(t *testing.T) {
	testtier.Long(t)
	usedMiB := func() int {
		runtime.GC()
		var s runtime.MemStats
		runtime.ReadMemStats(&s)
		return int(s.HeapAlloc+s.StackInuse) >> 20
	}
	for _, size := range []int{100, 100_000} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			run(t, 3, func(f *fixture) {
				m := f.chokedMap()
				before := usedMiB()
				var key atomic.Int64
				var stop atomic.Bool
				defer stop.Store(true)
				for range 8 {
					f.calls.Go(func() {
						for !stop.Load() {
							_, err := m.GetOrLoad(bg, int(key.Add(1)), zeros(size))
							f.wantErr(err, nil)
						}
					})
				}
				peak := 0
				for range 10 {
					time.Sleep(time.Second)
					peak = max(peak, usedMiB()-before)
				}
				atMost(f, "MiB in all three nodes", peak, 83)
			}, imdgo.WithMemoryBytes(16<<20))
		})
	}
}

// The lookup times out, so the node loads a key that has an entry.
func TestStoreThatConflictsWithAnEntryIsNotRepeated(t *testing.T) {
	run(t, 3, func(f *fixture) {
		maps := f.open(imdgo.Linearizable)
		f.must(maps[0].Set(bg, 1, 7))
		f.cluster.Delay(f.nodes[0].Name, f.nodes[1].Name, 5*ms)
		time.Sleep(time.Second)
		before := f.nodes[0].Cache.Stats().AppliedIndex
		f.startWithin(20*ms, maps[1], 1, returning(100, quick)).want(100)
		time.Sleep(200 * ms)
		atMost(f, "log entries", int(f.nodes[0].Cache.Stats().AppliedIndex-before), 5)
		f.wantStored(maps[0], 1, 7)
	})
}
