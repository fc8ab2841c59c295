package loader_test

import (
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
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

// Readers run in parallel with the stores that turn local values into entries, and must find one or the other.
func TestLookupDoesNotMissAValueWhileItIsStored(t *testing.T) {
	run(t, 3, func(f *fixture) {
		const keys = 8
		m := f.warm(quick)[1]
		for round := range testtier.Pick(3, 100) {
			db := newDatabase(quick)
			for key := range keys {
				f.start(m, round*keys+key, db.load)
			}
			f.calls.Wait()
			var readers sync.WaitGroup
			for key := round * keys; key < (round+1)*keys; key++ {
				readers.Go(func() {
					for range 6 { // messages arrive at these moments
						for range 20 {
							f.wantLocal(m, key, 100)
							runtime.Gosched()
						}
						time.Sleep(roundTrip / 2)
					}
				})
				readers.Go(func() {
					_, err := m.GetEntry(bg, key) // starts the store
					f.wantErr(err, nil)
				})
			}
			readers.Wait()
		}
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
