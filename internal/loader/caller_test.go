package loader_test

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
)

type tenantKey struct{}

// A server reuses its request as soon as the call has returned.
func TestLoadNeverSeesAReusedRequest(t *testing.T) {
	runWithAllKinds(t, 1, func(f *fixture, open opener) {
		m := open(0)
		var tenant atomic.Int64
		tenant.Store(1)
		ctx, cancel := context.WithTimeout(context.WithValue(bg, tenantKey{}, &tenant), slow)
		defer cancel()
		f.startWith(ctx, m, 1, func(ctx context.Context, _ int) (int, error) {
			time.Sleep(time.Second)
			return int(ctx.Value(tenantKey{}).(*atomic.Int64).Load()), nil
		}).want(1)
		tenant.Store(2)
		f.wantCached(m, 1)
	})
}

// The function uses the context of its caller instead of its own.
func TestWaitingCallerDoesNotGetTheCancellationOfAnother(t *testing.T) {
	run(t, 1, func(f *fixture) {
		m, db := f.open()[0], newDatabase(time.Second)
		ctx, cancel := context.WithCancel(bg)
		f.startWith(ctx, m, 1, func(_ context.Context, key int) (int, error) { return db.load(ctx, key) })
		second := f.start(m, 1, db.load)
		cancel()
		second.want(100).after(time.Second, 0)
	})
}

// Ten callers a second arrive, and leave after a second. The query takes 12 s.
func TestPatientCallerAmongHurriedOnes(t *testing.T) {
	for name, hurried := range map[string]func() (context.Context, context.CancelFunc){
		"deadline": func() (context.Context, context.CancelFunc) { return context.WithTimeout(bg, time.Second) },
		"disconnect": func() (context.Context, context.CancelFunc) {
			ctx, cancel := context.WithCancel(bg)
			time.AfterFunc(time.Second, cancel)
			return ctx, cancel
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, func(f *fixture) {
				m, db := f.open()[0], newDatabase(12*time.Second)
				var patient *call
				var running int64
				for i := range 150 {
					ctx, cancel := hurried()
					defer cancel()
					f.startWith(ctx, m, 1, db.load)
					if i == 5 {
						patient = f.start(m, 1, db.load)
					}
					running = max(running, db.queries.Load()-db.canceled.Load())
					time.Sleep(100 * ms)
				}
				atMost(f, "the call", patient.want(100).took, 14*time.Second)
				atMost(f, "queries", db.queries.Load(), 14)
				atMost(f, "queries at a time", running, 4)
			})
		})
	}
}

// A query of 1.5 s is slower than the deadlines of its callers, so it is cached only if it has a timeout of its own.
func TestQueryThatIsSlowerThanItsCallers(t *testing.T) {
	for _, hasOwnTimeout := range []bool{false, true} {
		run(t, 3, func(f *fixture) {
			m, db := f.open()[1], newDatabase(1500*ms)
			load := func(ctx context.Context, key int) (int, error) {
				if hasOwnTimeout {
					var cancel context.CancelFunc
					ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
					defer cancel()
				}
				return db.load(ctx, key)
			}
			failures := func(key int, gap time.Duration) (n int) {
				var calls []*call
				for range 20 {
					calls = append(calls, f.startWithin(time.Second, m, key, load))
					time.Sleep(gap)
				}
				for _, c := range calls {
					if c.wait().err != nil {
						n++
					}
				}
				f.Logf("own timeout %v, gap %v: %d failures, %d queries", hasOwnTimeout, gap, n, db.queries.Swap(0))
				return n
			}
			rare, hot := failures(1, 2*time.Second), failures(2, 100*ms)
			if !hasOwnTimeout {
				f.equal("failures", rare+hot, 40)
				return
			}
			f.equal("failures of a rare key", rare, 0)
			atMost(f, "failures of a hot key", hot, 5)
		})
	}
}

// The function renews a token, so it hides the cancellation. Its caller disconnects, and two others wait.
func TestLoadWithATimeoutOfItsOwnRunsOnce(t *testing.T) {
	run(t, 3, func(f *fixture) {
		maps, db := f.open(), newDatabase(timeout-time.Second)
		renew := func(ctx context.Context, key int) (int, error) { return db.load(context.WithoutCancel(ctx), key) }
		ctx, cancel := context.WithCancel(bg)
		first := f.startWith(ctx, maps[1], 1, renew)
		time.Sleep(slow)
		calls := []*call{first, f.start(maps[1], 1, renew), f.startWithin(time.Minute, maps[2], 1, renew)}
		cancel()
		for _, c := range calls {
			c.want(100)
		}
		f.wantQueries(db, 1)
	})
}

// The batch is the most patient caller of key 1, but its query for key 2 takes a minute.
func TestBusyBatchDoesNotTakeTheTurn(t *testing.T) {
	run(t, 1, func(f *fixture) {
		m, db := f.open()[0], newDatabase(2*time.Second)
		var patient *call
		for i := range 40 {
			f.startWithin(time.Second, m, 1, db.load)
			switch i {
			case 2:
				f.calls.Go(func() { f.readMany(m, newDatabase(time.Minute), 1, 2) })
			case 5:
				patient = f.start(m, 1, db.load)
			}
			time.Sleep(100 * ms)
		}
		atMost(f, "the call", patient.want(100).took, 3*time.Second)
	})
}

func TestOverlappingBatchesDoNotDeadlock(t *testing.T) {
	run(t, 3, func(f *fixture) {
		maps, db := f.open(), newDatabase(slow)
		random := rand.New(rand.NewPCG(1, 2))
		for i := range 300 {
			keys, m := random.Perm(12)[:1+random.IntN(6)], maps[i%len(maps)]
			ctx, cancel := context.WithCancel(bg)
			defer cancel()
			if i%3 == 0 {
				time.AfterFunc(time.Duration(random.Int64N(int64(slow))), cancel)
			}
			f.calls.Go(func() {
				if i%10 == 0 {
					f.wantErr(m.Invalidate(bg, keys...), nil)
				}
				start := time.Now()
				values, err := m.GetOrLoadMany(ctx, keys, db.loadMany)
				if took := time.Since(start); took > time.Second || (ctx.Err() == nil && len(values) != len(keys)) {
					f.Errorf("got %v and the error %v for %v after %v", values, err, keys, took)
				}
			})
			time.Sleep(5 * ms)
		}
		f.calls.Wait()
	})
}

func TestCycleWithoutADeadlineEnds(t *testing.T) {
	for _, hide := range []bool{false, true} {
		run(t, 1, func(f *fixture) {
			m := f.open()[0]
			var load loadFunc
			load = func(ctx context.Context, key int) (int, error) {
				if hide {
					ctx = context.WithoutCancel(ctx)
				}
				return m.GetOrLoad(ctx, 1-key, load)
			}
			f.start(m, 0, load).wantErr(imdgo.ErrTimeout).after(5*time.Minute, 0)
		})
	}
}

// After a crash, the database hangs. Each query has a quarter of its request's time.
func TestReloadWithATimeoutFallsBackInTime(t *testing.T) {
	run(t, 3, func(f *fixture) {
		m, db := f.replicated(0, "m"), newDatabase(time.Hour)
		f.makeOverdue(m)
		var calls []*call
		for range 50 {
			calls = append(calls, f.startWithin(time.Second, m, 1, func(ctx context.Context, key int) (int, error) {
				ctx, cancel := context.WithTimeout(ctx, 250*ms)
				defer cancel()
				return db.load(ctx, key)
			}))
			time.Sleep(slow)
		}
		for _, c := range calls {
			c.want(1)
		}
		atMost(f, "queries", db.queries.Load(), 3)
	})
}
