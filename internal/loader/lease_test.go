package loader_test

import (
	"context"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// Rule 2: on a miss, the caller joins its node's load of the key, or starts one. A load takes the leader's lease,
// unless the map's loads are quick, and waits if another node has it.

func TestMissWaitsOnlyForItsLease(t *testing.T) {
	run(t, 3, func(f *fixture) {
		f.start(f.warm(slow)[1], 1, returning(100, slow)).want(100).after(slow, 1)
	})
}

func TestQuickMissWaitsForNoOtherNode(t *testing.T) {
	run(t, 3, func(f *fixture) {
		db := newDatabase(quick)
		m := f.open()[1]
		for key := range warmLoads {
			f.start(m, key, db.load).want(100).after(quick+roundTrip, 0)
			time.Sleep(settle)
		}
		f.start(m, -1, db.load).want(100).after(quick, 0)

		f.start(m, -2, returning(100, time.Second)).want(100) // the loads are no longer quick
		f.start(m, -3, db.load).want(100).after(quick+roundTrip, 0)
	})
}

func TestLoadsAreSlowFrom50Milliseconds(t *testing.T) {
	for query, roundTrips := range map[time.Duration]time.Duration{49 * ms: 0, 50 * ms: 1} {
		run(t, 3, func(f *fixture) {
			f.start(f.warm(query)[1], 1, returning(100, query)).want(100).after(query+roundTrips*roundTrip, 0)
		})
	}
}

func TestUsualLoadRunsOncePerCluster(t *testing.T) {
	for _, query := range []time.Duration{50 * ms, 400 * ms} {
		t.Run(query.String(), func(t *testing.T) {
			run(t, 5, func(f *fixture) {
				db := newDatabase(query)
				f.equal("timeouts", f.storm(f.warm(query), db, 150, query/100), 0)
				f.wantQueries(db, 1)
			})
		})
	}
}

func TestNodeLoadsIfTheLeaseHolderDoesNot(t *testing.T) {
	run(t, 3, func(f *fixture) {
		maps := f.open()
		f.start(maps[2], 1, failing(slow, errDown).load)
		time.Sleep(roundTrip)
		f.start(maps[1], 1, returning(100, 0)).want(100).after(slow, 3)

		// A lease lasts for as long as its load, and then for at most a second.
		f.start(maps[2], 2, returning(1, 3*time.Second))
		time.Sleep(roundTrip)
		c := f.startWithin(time.Minute, maps[0], 2, returning(100, 0))
		f.cluster.Kill(f.nodes[2].Name)
		atMost(f, "wait for a dead node", c.want(100).took, time.Second)
	})
}

// The leader serves its own polls without the network, which would otherwise report their cancellation. If it kept
// polling, virtual time would stand still.
func TestLeaderStopsPollingWhenItsCallerLeaves(t *testing.T) {
	run(t, 3, func(f *fixture) {
		maps := f.open()
		holder := f.start(maps[1], 1, returning(100, time.Second))
		time.Sleep(roundTrip)
		ctx, cancel := context.WithCancel(bg)
		waiter := f.startWith(ctx, maps[0], 1, returning(1, 0))
		cancel()
		waiter.wantErr(context.Canceled)
		holder.want(100)
	})
}

func TestLeaseIsRenewedDuringALongLoad(t *testing.T) {
	run(t, 3, func(f *fixture) {
		db := newDatabase(3 * time.Second)
		maps := f.open()
		f.start(maps[2], 1, db.load)
		time.Sleep(roundTrip)
		f.startWithin(time.Minute, maps[1], 1, db.load).want(100)
		f.wantQueries(db, 1)
	})
}

// A second load on the holder's node is canceled, before or when the first one returns.
func TestCanceledSecondLoadDoesNotReleaseTheLease(t *testing.T) {
	run(t, 3, func(f *fixture) {
		maps := f.warm(100 * ms)
		for key, deadline := range []time.Duration{40 * ms, 150 * ms} {
			second := newDatabase(time.Second)
			f.start(maps[1], key, returning(1, 100*ms))
			time.Sleep(10 * ms)
			f.startWithin(deadline, maps[1], key, second.load)
			f.start(maps[0], key, returning(3, 0)).want(1)
			f.equal("canceled second loads", second.canceled.Load(), 1)
		}
	})
}

// If a failed load still held the lease when its callers look again, the next load would share that, and then lose it.
func TestNextLoadKeepsItsLeaseAfterAPanic(t *testing.T) {
	run(t, 3, func(f *fixture) {
		maps := f.open()
		f.start(maps[1], 1, func(context.Context, int) (int, error) {
			time.Sleep(slow)
			panic("bug")
		}).wait()
		db := newDatabase(10 * slow)
		f.start(maps[1], 1, db.load)
		time.Sleep(slow)
		f.start(maps[2], 1, db.load).want(100)
		f.wantQueries(db, 1)
	})
}

func TestMapsOfDifferentTypesShareNoLoad(t *testing.T) {
	run(t, 3, func(f *fixture) {
		old := f.start(f.replicated(1, "m", imdgo.SchemaVersion(1)), 1, returning(1, 10*slow))
		next := f.replicated(2, "m", imdgo.SchemaVersion(2))
		f.start(next, 1, returning(2, slow)).want(2).after(slow, 1)
		old.want(1)
	})
}

func TestFrequentMissesShareMessages(t *testing.T) {
	run(t, 3, func(f *fixture) {
		messages := func() (n int64) {
			for _, node := range f.nodes {
				n += f.cluster.Net().Traffic(node.Name).Writes
			}
			return n
		}
		misses := testtier.Pick(300, 1000)
		db := newDatabase(quick)
		maps := f.warm(quick)
		before := messages()
		for key := range misses {
			f.start(maps[key%3], key, db.load)
			time.Sleep(ms)
		}
		f.calls.Wait()
		time.Sleep(settle)
		atMost(f, "messages per miss", float64(messages()-before)/float64(misses), 2)
		for _, m := range maps {
			f.equal("entries", m.Len(), 3*warmLoads+misses)
		}
	})
}

func TestBatchLoadsItsMissingKeysInOneQuery(t *testing.T) {
	for kind, open := range kinds {
		t.Run(kind, func(t *testing.T) {
			run(t, 3, func(f *fixture) {
				db := newDatabase(slow)
				m := open(f, 1, "m")
				other := open(f, 2, "m")
				f.start(m, 1, returning(1, 0)).want(1)
				f.start(m, 2, returning(2, 5*slow))
				f.start(other, 3, returning(3, 5*slow))
				time.Sleep(slow)
				start := time.Now()
				got := f.readMany(m, db, 1, 2, 3, 4, 5, 4, 6, noRow)
				f.equal("values", got, map[int]int{1: 1, 2: 2, 3: 3, 4: 100, 5: 100, 6: 100})
				f.wantBatches(db, []int{4, 5, 6, noRow})
				atMost(f, "time, with the query during the wait", time.Since(start), 4*slow+slow/2)
				f.wantStored(other, 5, 100)
				f.wantStored(other, noRow, 0)
			})
		})
	}
}

func TestBatchMayExceedALeaseRequest(t *testing.T) {
	run(t, 3, func(f *fixture) {
		db := newDatabase(slow)
		maps := f.open()
		keys := make([]int, 5000)
		for i := range keys {
			keys[i] = noRow + 1 + i
		}
		f.equal("values", len(f.readMany(maps[1], db, keys...)), len(keys))
		f.wantQueries(db, 1)
		time.Sleep(settle)
		f.equal("entries", maps[2].Len(), len(keys))
	})
}
