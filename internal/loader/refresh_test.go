package loader_test

import (
	"context"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
)

// Rule 10: a refresh is a load without callers.

const refreshAfter = 2 * time.Second

var refreshing = []imdgo.MapOption{imdgo.TTL(time.Hour), imdgo.RefreshAfter(refreshAfter)}

func TestDueEntryIsReturnedAndRefreshedOnce(t *testing.T) {
	for kind, open := range kinds {
		t.Run(kind, func(t *testing.T) {
			run(t, 3, func(f *fixture) {
				maps := []anyMap{open(f, 1, "m", refreshing...), open(f, 2, "m", refreshing...)}
				f.readMany(maps[0], newDatabase(0), 1, 2, 3)
				db := newDatabase(5 * slow)
				db.commit()
				f.start(maps[0], 1, db.load).want(100)
				time.Sleep(refreshAfter + time.Second)
				f.wantQueries(db, 0)
				for i := range 6 {
					f.start(maps[i%2], 1, db.load).want(100).after(0, 2)
				}
				f.equal("batch", f.readMany(maps[0], db, 2, 3), map[int]int{2: 100, 3: 100})
				time.Sleep(db.latency)
				for key := 1; key <= 3; key++ {
					f.wantStored(maps[1], key, 101)
				}
				f.wantQueries(db, 2)
				f.wantBatches(db, []int{2, 3})
			})
		})
	}
}

func TestOutcomesOfARefresh(t *testing.T) {
	run(t, 3, func(f *fixture) {
		maps := f.open(refreshing...)
		missing := failing(slow, imdgo.ErrNotFound).load
		set := func(key int) error { return maps[2].Set(bg, key, 7) }
		tests := []struct {
			name      string
			load      loadFunc
			meanwhile func(key int) error
			want      int
		}{
			{"an error keeps the entry", failing(slow, errDown).load, nil, 100},
			{"so does a panic", func(context.Context, int) (int, error) { panic("bug") }, nil, 100},
			{"a missing row removes it", missing, nil, 0},
			{"but not a newer one", missing, set, 7},
			{"a value does not undo a write", returning(101, slow), set, 7},
			{"nor a removal", returning(101, slow), func(key int) error { return maps[2].Delete(bg, key) }, 0},
		}
		f.readFor(time.Second, len(tests), newDatabase(0), maps[1])
		time.Sleep(refreshAfter)
		for key, test := range tests {
			f.Log(test.name)
			f.start(maps[1], key, test.load).want(100)
			time.Sleep(slow / 2)
			if test.meanwhile != nil {
				f.must(test.meanwhile(key))
			}
			f.wantStored(maps[1], key, test.want)
		}
		f.equal("warnings, which are rate-limited", f.log.count("event=refresh_failed"), 1)
	})
}

func TestFailingRefreshesBackOff(t *testing.T) {
	run(t, 3, func(f *fixture) {
		db := newDatabase(0)
		maps := f.open(imdgo.TTL(time.Hour), imdgo.RefreshAfter(10*time.Second))
		f.readFor(time.Second, 1, db, maps...)
		time.Sleep(10 * time.Second)
		atMost(f, "queries in a minute", f.readFor(time.Minute, 1, failing(5*ms, errDown), maps...), 30)
		want := db.commit()
		f.readFor(12*time.Second, 1, db, maps...)
		f.equal("value after the source has recovered", f.read(maps[1], 0, db), want)
	})
}

func TestHangingRefreshesAreLimitedAndCanceled(t *testing.T) {
	run(t, 1, func(f *fixture) {
		m := f.open(imdgo.TTL(20*time.Second), imdgo.RefreshAfter(refreshAfter))[0]
		other := f.replicated(0, "other", refreshing...)
		f.readFor(time.Second, 300, newDatabase(0), m)
		f.read(other, 1, newDatabase(0))
		time.Sleep(refreshAfter + time.Second)
		hanging := newDatabase(time.Hour)
		f.equal("refreshes", f.readFor(time.Second, 300, hanging, m), 256)
		f.start(other, 1, returning(101, 0)).want(100)
		f.wantStored(other, 1, 101)
		time.Sleep(20 * time.Second)
		f.equal("canceled refreshes after the expiry", hanging.canceled.Load(), 256)
	})
}

func TestLoadSeesContextValuesUnlessTheMapRefreshes(t *testing.T) {
	run(t, 1, func(f *fixture) {
		type tenant struct{}
		ctx := context.WithValue(bg, tenant{}, 7)
		load := func(ctx context.Context, _ int) (int, error) {
			n, _ := ctx.Value(tenant{}).(int)
			return n, nil
		}
		f.startWith(ctx, f.replicated(0, "plain"), 1, load).want(7)
		f.startWith(ctx, f.replicated(0, "refreshing", refreshing...), 1, load).want(0)
	})
}

// The rows change without an invalidation, while a node is cut off. It then catches up through a snapshot.
func TestRefreshedValueDoesNotGoBackAfterAnOutage(t *testing.T) {
	for kind, open := range kinds {
		t.Run(kind, func(t *testing.T) {
			run(t, 3, func(f *fixture) {
				db := newDatabase(5 * ms)
				m := open(f, 1, "m", refreshing...)
				var newest [8]int
				watch := func(d time.Duration) {
					for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(50 * ms) {
						for key := range newest {
							got := f.read(m, key, db)
							if got < newest[key] {
								f.Fatalf("key %d went back from %d to %d", key, newest[key], got)
							}
							newest[key] = got
						}
					}
				}
				watch(time.Second)
				f.cluster.Isolate(f.nodes[1].Name)
				time.Sleep(3 * time.Second)
				want := db.commit()
				watch(8 * time.Second)
				f.equal("value in the outage", newest[0], want)
				other, err := imdgo.OpenMap[int, []byte](f.nodes[0].Cache, "other")
				f.must(err)
				for range 400 { // more than the log holds
					f.must(other.Set(bg, 1, make([]byte, 50_000)))
				}
				f.cluster.Heal()
				watch(10 * time.Second)
			}, imdgo.WithMemoryBytes(16<<20))
		})
	}
}

func TestCallerDoesNotWaitForTheLeaseOfARefresh(t *testing.T) {
	run(t, 3, func(f *fixture) {
		m := f.open(refreshing...)[1]
		db := newDatabase(slow)
		f.read(m, 1, db)
		time.Sleep(refreshAfter + time.Second)
		f.cluster.Isolate(f.nodes[1].Name)
		defer f.cluster.Heal()
		f.start(m, 1, db.load).want(100)
		db.commit()
		canceled, cancel := context.WithCancel(bg)
		cancel()
		f.must(m.Invalidate(canceled, 1))
		f.start(m, 1, db.load).want(101).after(100*ms+slow, 0)
	})
}

func TestRefreshThatHangsDoesNotStopThoseOfOtherNodes(t *testing.T) {
	run(t, 3, func(f *fixture) {
		maps := f.open(imdgo.TTL(time.Hour), imdgo.RefreshAfter(2*time.Second))
		db := newDatabase(slow)
		f.read(maps[0], 0, db)
		time.Sleep(3 * time.Second)
		want := db.commit()
		f.read(maps[1], 0, newDatabase(time.Hour))
		time.Sleep(settle)
		f.equal("refreshes within the timeout", f.readFor(timeout, 1, db, maps[2]), 0)
		f.readFor(3*time.Second, 1, db, maps[2])
		f.equal("value", f.read(maps[2], 0, db), want)
	})
}

func firstKeys(n int) (keys []int) {
	for key := range n {
		keys = append(keys, key)
	}
	return keys
}

func TestBatchIsRefreshedWithOneQuery(t *testing.T) {
	for kind, open := range kinds {
		t.Run(kind, func(t *testing.T) {
			run(t, 1, func(f *fixture) {
				m, db := open(f, 0, "m", imdgo.TTL(time.Hour), imdgo.RefreshAfter(10*time.Second)), newDatabase(quick)
				page := firstKeys(51)
				f.readMany(m, db, page[:50]...)
				time.Sleep(8 * time.Second)
				for range 30 {
					f.readMany(m, db, page...)
					time.Sleep(100 * ms)
				}
				f.wantBatches(db, page[:50], page[50:], page[:50]) // the young entry is left alone
			})
		})
	}
}

// An entry that is not due is read without a check for a newer local value, so its callers could go back to it.
func TestRefreshesAreNotCombinedInAnOutage(t *testing.T) {
	run(t, 3, func(f *fixture) {
		m, db := f.replicated(1, "m", imdgo.TTL(time.Hour), imdgo.RefreshAfter(10*time.Second)), newDatabase(quick)
		page := firstKeys(100)
		f.readMany(m, newDatabase(quick), page...)
		time.Sleep(5 * time.Second)
		f.cluster.Isolate(f.nodes[1].Name)
		defer f.cluster.Heal()
		time.Sleep(4500 * ms) // half of the entries are due
		f.readMany(m, db, page...)
		time.Sleep(settle)
		f.wantQueries(db, 1)
		atMost(f, "refreshed keys", len(db.batches[0]), 80)
	})
}
