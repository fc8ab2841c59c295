package loader_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
)

// Rule 4, for callers without a deadline.

// verySlow is the time of a query that outlasts the cache's timeout.
const verySlow = timeout + time.Second

func TestCallersWithoutADeadlineGetTheValueOfASlowLoad(t *testing.T) {
	for kind, open := range kinds {
		t.Run(kind, func(t *testing.T) {
			run(t, 1, func(f *fixture) {
				m, db := open(f, 0, "m"), newDatabase(verySlow)
				var calls []*call
				for range 10 {
					calls = append(calls, f.start(m, 1, db.load))
					time.Sleep(100 * ms)
				}
				for _, c := range calls {
					atMost(f, "a call", c.want(100).took, verySlow)
				}
				f.wantQueries(db, 3)
			})
		})
	}
}

func TestSlowLoadOutlivesItsCallerWhileOthersWait(t *testing.T) {
	run(t, 1, func(f *fixture) {
		m := f.open()[0]
		for key, othersLeave := range []bool{false, true} {
			db := newDatabase(4 * timeout)
			all, cancelAll := context.WithCancel(bg)
			first, cancelFirst := context.WithCancel(all)
			f.startWith(first, m, key, db.load)
			other := f.startWith(all, m, key, returning(1, time.Hour))
			time.Sleep(2 * timeout)
			cancelFirst()
			time.Sleep(timeout)
			if !othersLeave {
				other.want(100).after(4*timeout, 0)
			}
			cancelAll()
			time.Sleep(2 * time.Second)
			f.equal("the query was canceled", db.canceled.Load() == 1, othersLeave)
		}
	})
}

func TestSlowNestedLoadRunsOnce(t *testing.T) {
	run(t, 1, func(f *fixture) {
		pages, rows, db := f.replicated(0, "pages"), f.replicated(0, "rows"), newDatabase(3*timeout)
		f.start(pages, 1, func(ctx context.Context, key int) (int, error) {
			return rows.GetOrLoad(ctx, key, db.load)
		}).want(100)
		f.wantQueries(db, 1)
	})
}

func TestLockedRowTakesTwoConnections(t *testing.T) {
	run(t, 1, func(f *fixture) {
		m, first, retries := f.open()[0], newDatabase(time.Hour), newDatabase(time.Hour)
		start := time.Now()
		c := f.start(m, 1, first.load)
		for range 8 {
			f.start(m, 1, retries.load)
		}
		for n := range 7 {
			time.Sleep(timeout/2<<n - time.Since(start) - ms)
			f.wantQueries(retries, n)
			time.Sleep(2 * ms)
			f.wantQueries(retries, n+1)
			f.equal("canceled retries", retries.canceled.Load(), n)
			f.equal("canceled first loads", first.canceled.Load(), 0)
		}
		c.wantErr(imdgo.ErrTimeout).wantErr(context.DeadlineExceeded).after(5*time.Minute, 0)
		f.equal("the error names the remedy", strings.Contains(c.err.Error(), "later deadline"), true)
	})
}

// The first query hangs. The others take longer than the hurried callers have, so their retries all fail.
func TestHurriedCallersDoNotPostponeTheRetryOfOneWithoutADeadline(t *testing.T) {
	run(t, 1, func(f *fixture) {
		m, db := f.open()[0], newDatabase(time.Second)
		f.start(m, 1, returning(1, time.Hour))
		c := f.start(m, 1, db.load)
		for range 50 {
			f.startWithin(200*ms, m, 1, db.load).wait()
		}
		atMost(f, "the call", c.want(100).took, timeout)
	})
}

// The callers of the reload leave with the old value, so none waits for it. The map's other loads are quick.
func TestSlowReloadWithRefreshAfterSucceedsAfterACrash(t *testing.T) {
	run(t, 3, func(f *fixture) {
		m := f.replicated(0, "m", imdgo.TTL(2*time.Hour), imdgo.RefreshAfter(time.Hour))
		db := newDatabase(verySlow)
		f.read(m, 0, db)
		f.wantStored(m, 0, 100)
		want := db.commit()
		f.cluster.Kill(f.nodes[2].Name)
		for start, key := time.Now(), 1; f.read(m, 0, db) != want; time.Sleep(time.Second) {
			if time.Since(start) > 80*time.Second {
				f.Fatal("the value is still old")
			}
			for end := key + 5; key < end; key++ {
				f.read(m, key, newDatabase(0))
			}
		}
	})
}

// The innermost query hangs, and its retries are slow. If the retries of all levels doubled in step, each inner one
// would start just as the outer one that runs it is canceled.
func TestSlowRetryOfANestedLoadFinishes(t *testing.T) {
	for depth, limit := range map[int]time.Duration{1: 4 * timeout, 2: 8 * timeout} {
		run(t, 1, func(f *fixture) {
			nest := func(load loadFunc) loadFunc {
				for level := range depth {
					m, inner := f.replicated(0, fmt.Sprint("level", level)), load
					load = func(ctx context.Context, key int) (int, error) {
						time.Sleep(ms)
						return m.GetOrLoad(ctx, key, inner)
					}
				}
				return load
			}
			pages := f.replicated(0, "pages")
			f.startWithin(100*ms, pages, 1, nest(returning(1, time.Hour)))
			var calls []*call
			for range 3 {
				calls = append(calls, f.start(pages, 1, nest(returning(2, verySlow))))
			}
			for _, c := range calls {
				atMost(f, "a call", c.want(2).took, limit)
			}
		})
	}
}
