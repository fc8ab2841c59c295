package loader_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// Rule 5: a loaded value first becomes a local value, and its callers return.

// Stores take 80 ms here. Neither a miss nor the callers that have joined it wait for that.
func TestCallersDoNotWaitForADistantLeader(t *testing.T) {
	run(t, 3, func(f *fixture) {
		db := newDatabase(2 * ms)
		m := f.warm(db.latency)[1]
		f.cluster.Delay(f.nodes[0].Name, f.nodes[1].Name, 40*ms)
		var calls []*call
		for range 10 {
			calls = append(calls, f.start(m, 1, db.load))
			time.Sleep(ms / 2)
		}
		for _, c := range calls {
			atMost(f, "call", c.want(100).took, 2*ms)
		}
		f.wantQueries(db, 1)
	})
}

// wantLocal checks that the reads that do not wait find want under key, or miss if that is 0.
func (f *fixture) wantLocal(m intMap, key, want int) {
	f.Helper()
	start := time.Now()
	got, _ := m.Get(key)
	f.equal(fmt.Sprint("Get of key ", key), got, want)
	f.equal(fmt.Sprint("GetMany of key ", key), m.GetMany(key)[key], want)
	if want != 0 {
		f.equal(fmt.Sprint("GetOrLoad of key ", key), f.read(m, key, failing(0, errDown)), want)
	}
	f.equal("time of the reads", time.Since(start), time.Duration(0))
}

// Every read on a follower finds a loaded value, at every moment before, during and after its store.
func TestLoadedValueIsVisibleAtOnce(t *testing.T) {
	for name, precede := range map[string]func(f *fixture, m intMap, key int){
		"no entry": func(*fixture, intMap, int) {},
		"expired entry": func(f *fixture, m intMap, key int) {
			f.must(m.Set(bg, key, 1, imdgo.TTL(ms)))
			time.Sleep(2 * ms)
		},
	} {
		for _, query := range []time.Duration{quick, slow} {
			t.Run(fmt.Sprint(name, "/", query), func(t *testing.T) {
				run(t, 3, func(f *fixture) {
					m := f.warm(query)[1]
					f.checkVisible(m, query, func(key int) { precede(f, m, key) })
				})
			})
		}
	}
}

// The entries belong to a release that has stopped.
func TestLoadedValueIsVisibleOverAForeignEntry(t *testing.T) {
	run(t, 3, func(f *fixture) {
		old := f.replicated(2, "m", imdgo.SchemaVersion(1))
		for key := range 200 {
			f.calls.Go(func() { f.wantErr(old.Set(bg, key, 1), nil) })
		}
		f.calls.Wait()
		f.cluster.Stop(f.nodes[2].Name)
		m := f.replicated(1, "m", imdgo.SchemaVersion(2))
		time.Sleep(time.Minute)
		f.checkVisible(m, quick, func(int) {})
	})
}

// checkVisible loads keys below 200, each after a call of prepare, and reads them during their stores.
func (f *fixture) checkVisible(m intMap, query time.Duration, prepare func(key int)) {
	const step = roundTrip / 2
	db := newDatabase(query)
	prepare(199)
	f.read(m, 199, db)
	for range 100 {
		f.wantLocal(m, 199, 100)
		time.Sleep(step)
	}
	// GetEntry hurries the store, so each moment needs a key of its own.
	for key := range testtier.Pick(8, 100) {
		prepare(key)
		f.read(m, key, db)
		time.Sleep(time.Duration(key) * step)
		start := time.Now()
		e, err := m.GetEntry(bg, key)
		f.must(err)
		f.equal("GetEntry", e.Value, 100)
		atMost(f, "time of GetEntry", time.Since(start), 3*roundTrip)
		_, isStored, err := m.SetIfVersion(bg, key, e.Version, 7)
		f.must(err)
		f.equal("SetIfVersion with its version", isStored, true)
		f.wantLocal(m, key, 7)
	}
}

// A pausingMap can pause a caller when that decodes a value, as if its goroutine were preempted there. It cannot decode
// the value 0.
type pausingMap struct {
	*imdgo.Map[int, *byte]
	pause   atomic.Int64 // of the next decoding
	queries atomic.Int64
}

// pausingMap opens a map with quick loads on a follower.
func (f *fixture) pausingMap() *pausingMap {
	m := new(pausingMap)
	marshal := func(v *byte) ([]byte, error) { return []byte{*v}, nil }
	unmarshal := func(data []byte, v *byte) error {
		time.Sleep(time.Duration(m.pause.Swap(0)))
		*v = data[0]
		if *v == 0 {
			return errors.New("undecodable")
		}
		return nil
	}
	var err error
	m.Map, err = imdgo.OpenMap[int, *byte](f.nodes[1].Cache, "m", imdgo.Codec(marshal, unmarshal))
	f.must(err)
	for key := range warmLoads {
		m.read(f, -1-key)
	}
	time.Sleep(settle)
	return m
}

func (m *pausingMap) read(f *fixture, keys ...int) {
	_, err := m.GetOrLoadMany(bg, keys, func(_ context.Context, keys []int) (map[int]*byte, error) {
		m.queries.Add(1)
		time.Sleep(quick)
		v := byte(100)
		return map[int]*byte{keys[0]: &v}, nil
	})
	f.wantErr(err, nil)
}

// A batch decodes the local value of one key after it has missed another, and before it joins the load of that. The
// load ends meanwhile, or is even stored.
func TestCallerDoesNotMissALoadThatEndsAsItArrives(t *testing.T) {
	for _, pause := range []time.Duration{2 * quick, settle} {
		run(t, 3, func(f *fixture) {
			m := f.pausingMap()
			time.Sleep(wait.UntilNextTick(writeBackInterval)) // the next stores leave a whole interval later
			m.read(f, 1)
			f.calls.Go(func() { m.read(f, 2) })
			synctest.Wait()
			m.queries.Store(0)
			m.pause.Store(int64(pause))
			m.read(f, 1, 2)
			f.equal("further queries", m.queries.Load(), 0)
		})
	}
}

// Get finds an entry that it cannot decode. Meanwhile, the pending value replaces that.
func TestGetDoesNotMissAValueWhoseStoreEnds(t *testing.T) {
	run(t, 3, func(f *fixture) {
		m := f.pausingMap()
		f.must(m.Set(bg, 1, new(byte)))
		m.read(f, 1)
		m.pause.Store(int64(settle))
		_, found := m.Get(1)
		f.equal("found", found, true)
	})
}

func TestPendingValueIsGoneAfterARemoval(t *testing.T) {
	run(t, 3, func(f *fixture) {
		maps := f.warm(quick, tagged, imdgo.WaitForAll())
		key := 0
		for name, remove := range removals {
			for writer := range maps {
				key++
				f.Logf("%s of key %d on node %d", name, key, writer)
				f.read(maps[1], key, newDatabase(quick))
				f.wantLocal(maps[1], key, 100)
				f.must(remove(f.nodes[writer].Cache, maps[writer], key))
				f.wantLocal(maps[1], key, 0)
				_, err := maps[1].GetEntry(bg, key)
				f.wantErr(err, imdgo.ErrNotFound)
				f.wantStored(maps[1], key, 0)
			}
		}
	})
}

func TestPendingValueExpires(t *testing.T) {
	run(t, 3, func(f *fixture) {
		m := f.warm(quick, imdgo.TTL(10*ms))[1]
		f.cluster.Delay(f.nodes[0].Name, f.nodes[1].Name, 40*ms)
		f.read(m, 1, newDatabase(quick))
		f.wantLocal(m, 1, 100)
		time.Sleep(10 * ms)
		f.wantLocal(m, 1, 0)
		f.start(m, 1, returning(101, quick)).want(101)
	})
}

// A user's test loads a value, and then expects it on the other nodes, or its expiry.
func TestConvergedAndAdvanceWaitForPendingStores(t *testing.T) {
	run(t, 3, func(f *fixture) {
		maps := f.warm(quick, imdgo.TTL(time.Hour))
		db := newDatabase(quick)
		f.start(maps[1], 1, db.load).want(100)
		f.must(f.cluster.Converged(f.Context()))
		_, found := maps[2].Get(1)
		f.equal("found on another node", found, true)
		f.start(maps[1], 2, db.load).want(100)
		f.cluster.Advance(2 * time.Hour)
		time.Sleep(settle)
		f.start(maps[1], 2, db.load).want(100)
		f.wantQueries(db, 3)
	})
}

// A batch keeps its values one by one. A caller that finds the first must find it with Get too.
func TestGetFindsAValueWhileItsBatchIsBeingKept(t *testing.T) {
	run(t, 3, func(f *fixture) {
		m := f.open()[1]
		canceled, cancel := context.WithCancel(bg) // a hit succeeds, and a miss does not wait
		cancel()
		keys := make([]int, 500)
		for round := range testtier.Pick(2, 20) {
			for i := range keys {
				keys[i] = 1000*(round+1) + i
			}
			db := newDatabase(0)
			loaded := make(chan struct{})
			f.calls.Go(func() {
				_, err := m.GetOrLoadMany(bg, keys, func(ctx context.Context, keys []int) (map[int]int, error) {
					defer close(loaded)
					return db.loadMany(ctx, keys)
				})
				f.equal("error", err, nil)
			})
			<-loaded
			for err := canceled.Err(); err != nil; runtime.Gosched() {
				_, err = m.GetOrLoad(canceled, keys[0], db.load)
			}
			_, found := m.Get(keys[0])
			f.equal("found", found, true)
			f.calls.Wait()
		}
	})
}
