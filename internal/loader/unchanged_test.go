package loader_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// Rule 6: a value is used or stored only if its key and tags are unchanged since its load started.

// Every kind of write, from every node, at every moment from the start of a load until after its store.
func TestWriteBeatsALoadAndItsStore(t *testing.T) {
	type write func(c *imdgo.Cache, m intMap, key, v int) error
	writes := map[string]write{
		"Set":      func(_ *imdgo.Cache, m intMap, key, v int) error { return m.Set(bg, key, v) },
		"SetMany":  func(_ *imdgo.Cache, m intMap, key, v int) error { return m.SetMany(bg, map[int]int{key: v}) },
		"Expiring": func(_ *imdgo.Cache, m intMap, key, v int) error { return m.Set(bg, key, v, imdgo.TTL(ms)) },
		"Update": func(_ *imdgo.Cache, m intMap, key, v int) error {
			_, err := m.Update(bg, key, func(int, bool) (int, error) { return v, nil })
			return err
		},
	}
	for name, remove := range removals {
		writes[name] = func(c *imdgo.Cache, m intMap, key, _ int) error { return remove(c, m, key) }
	}
	for _, query := range []time.Duration{quick, slow} {
		t.Run(query.String(), func(t *testing.T) {
			run(t, 3, func(f *fixture) {
				db := newDatabase(query)
				maps := f.warm(query, tagged, imdgo.WaitForAll())
				key := 0
				for name, write := range writes {
					for i := 0; i < 3*3*20; i += testtier.Pick(13, 1) {
						key++
						reader := i % 3
						writer := i / 3 % 3
						step := time.Duration(i / 9)
						delay := step * step * 170 * time.Microsecond // until the store has ended
						what := fmt.Sprintf("value after %s on node %d, %v into a load on node %d",
							name, writer, delay, reader)
						first := f.start(maps[reader], key, db.load)
						time.Sleep(delay)
						want := db.commit()
						f.must(write(f.nodes[writer].Cache, maps[writer], key, want))
						for _, pause := range []time.Duration{0, query + settle}[i%2:] {
							time.Sleep(pause)
							for node := range maps {
								f.equal(what, f.read(maps[(reader+node)%3], key, db), want)
							}
						}
						first.wantErr(nil)
					}
				}
			})
		})
	}
}

func TestOnlyAChangeOfItsOwnKeyOrTagDiscardsAValue(t *testing.T) {
	for kind, open := range kinds {
		t.Run(kind, func(t *testing.T) {
			run(t, 3, func(f *fixture) {
				m := open(f, 1, "m", tagged)
				other := open(f, 2, "m", tagged)
				f.must(other.Invalidate(bg, 1)) // before the load
				f.must(f.nodes[2].Cache.InvalidateTags(bg, tagOf(1)))
				f.calls.Go(func() { f.readMany(m, newDatabase(5*slow), 1, 2, 3, 4) })
				time.Sleep(slow)
				f.must(other.Invalidate(bg, 2, 5))
				f.must(f.nodes[2].Cache.InvalidateTags(bg, tagOf(3), tagOf(6)))
				f.calls.Wait()
				for key, want := range map[int]int{1: 100, 2: 0, 3: 0, 4: 100} {
					f.wantStored(other, key, want)
				}
				f.equal("discarded loads", f.nodes[1].Cache.Stats().DiscardedLoads, 2)
			})
		})
	}
}

// A node hears nothing for a moment, with stores pending. They arrive after the invalidation, and must not undo it.
func TestDelayedStoreDoesNotUndoAnInvalidation(t *testing.T) {
	for _, away := range []time.Duration{50 * ms, 500 * ms, 4 * time.Second} {
		t.Run(away.String(), func(t *testing.T) {
			run(t, 3, func(f *fixture) {
				const keys = 20
				db := newDatabase(0)
				maps := f.warm(0, tagged)
				for key := range keys {
					f.read(maps[1], key, db)
				}
				f.cluster.Isolate(f.nodes[1].Name)
				want := db.commit()
				time.AfterFunc(away, f.cluster.Heal)
				for key := range keys {
					remove := removals[[]string{"Invalidate", "InvalidateTags"}[key%2]]
					f.calls.Go(func() { f.wantErr(remove(f.nodes[2].Cache, maps[2], key), nil) })
				}
				f.calls.Wait()
				time.Sleep(away + 5*time.Second)
				for key := range keys {
					for _, m := range maps {
						f.equal(fmt.Sprint("key ", key), f.read(m, key, db), want)
					}
				}
			})
		})
	}
}

func TestIsolatedNodeObeysItsOwnInvalidations(t *testing.T) {
	run(t, 3, func(f *fixture) {
		m := f.open(tagged)[1]
		f.cluster.Isolate(f.nodes[1].Name)
		time.Sleep(3 * time.Second)
		for key, name := range []string{"Invalidate", "InvalidateTags", "InvalidateAll"} {
			f.Log(name)
			db := newDatabase(slow)
			invalidate := func() {
				db.commit()
				f.must(removals[name](f.nodes[1].Cache, m, key))
			}
			f.equal("first value", f.read(m, key, db), 100)
			invalidate()
			during := f.start(m, key, db.load)
			time.Sleep(slow / 2)
			invalidate()
			during.want(101)
			f.equal("value after the invalidation of a load", f.read(m, key, db), 102)
			f.equal("local value", f.read(m, key, db), 102)
			f.wantQueries(db, 3)
		}
	})
}

// The node cannot know which invalidations it has missed.
func TestValueFromAnOutageIsNotUsedAfterIt(t *testing.T) {
	run(t, 3, func(f *fixture) {
		maps := f.open()
		f.cluster.Isolate(f.nodes[1].Name)
		time.Sleep(3 * time.Second)
		f.start(maps[1], 1, returning(100, 0)).want(100)
		running := f.startWithin(time.Minute, maps[1], 2, returning(100, 10*time.Second))
		f.cluster.Heal()
		running.want(100)
		for key := 1; key <= 2; key++ {
			f.wantStored(maps[0], key, 0)
			f.start(maps[1], key, returning(101, 0)).want(101)
		}
	})
}

// The crashed node may have lost an invalidation of the key. A partition cannot tell, so the loading node must.
func TestLoadThatSpansACrashIsNotStoredInAPartition(t *testing.T) {
	run(t, 3, func(f *fixture) {
		m := f.partitioned(1, "m")
		running := f.startWithin(time.Minute, m, 1, returning(100, 20*time.Second))
		f.crash(0)
		running.want(100)
		f.wantStored(m, 1, 0)
	})
}

// The node's removal of the key waits for the response to an earlier one, so the store could overtake it.
func TestStoreDoesNotOvertakeAPendingInvalidation(t *testing.T) {
	run(t, 3, func(f *fixture) {
		maps := f.warm(0)
		f.cluster.Delay(f.nodes[0].Name, f.nodes[1].Name, 2*writeBackInterval)
		time.Sleep(time.Until(time.Now().Truncate(writeBackInterval).Add(writeBackInterval + ms)))
		f.start(maps[1], 1, returning(100, 0)).want(100)
		for _, key := range []int{2, 1} {
			f.calls.Go(func() { f.wantErr(maps[1].Invalidate(bg, key), nil) })
			time.Sleep(ms)
		}
		for range 100 {
			if _, found := maps[0].Get(1); found {
				f.Fatal("the leader has stored a value after its invalidation was called")
			}
			time.Sleep(10 * ms)
		}
	})
}
