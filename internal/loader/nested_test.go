package loader

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/lease"
)

// getNested makes a call from within the load function that runs q.
func (f *fixture) getNested(q *query, key string) *caller { return f.start(q.ctx, false, key) }

func TestNestedCallKeepsScheduleOfOuterCaller(t *testing.T) {
	for name, tt := range map[string]struct {
		lease leaseState
		at    time.Duration
	}{
		"hedge":    {loadingElsewhere, 2 * quarter},
		"takeover": {hedgedElsewhere, 3 * quarter},
	} {
		t.Run(name, func(t *testing.T) {
			for _, opts := range [][]option{nil, {refreshing}} { // the latter passes no values to the function
				runBothKinds(t, func(f *fixture) {
					f.shard.setLease("price", tt.lease)
					f.getWithin(4*quarter, "page")
					page := f.wantQuery("page")
					sleep(quarter)
					f.getNested(page, "item")
					c := f.getNested(f.wantQuery("item"), "price")
					f.wantQueryAfter(tt.at-quarter, "price").reply("v")
					c.want("v")
				}, opts...)
			}
		})
	}
}

func TestLaterOuterCallerHurriesNestedCalls(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setLease("price", loadingElsewhere)
		f.getWithin(time.Hour, "page")
		f.getNested(f.wantQuery("page"), "item")
		f.getNested(f.wantQuery("item"), "price")
		sleep(time.Second)
		f.getWithin(quarter, "page")
		f.wantQueryAfter(quarter/2, "price")
	})
}

func TestOuterCallerThatHasLeftHurriesNoNestedCall(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setLease("price", loadingElsewhere)
		hurried := f.getWithin(quarter, "page")
		f.getWithin(time.Minute, "page")
		f.getNested(f.wantQuery("page"), "price")
		hurried.cancel()
		f.wantQueryAfter(time.Minute/2, "price")
	})
}

func TestLateNestedCallWaitsForNoOtherFunction(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setLease("elsewhere", hedgedElsewhere)
		f.shard.remove("elsewhere")
		f.get("here")
		f.wantQuery("here")
		f.getWithin(4*quarter, "page")
		page := f.wantQuery("page")
		sleep(3 * quarter)
		for _, key := range []string{"here", "elsewhere"} {
			f.getNested(page, key)
			f.wantQuery(key).reply("v")
			f.wantStored(key, "v")
		}
	})
}

func TestNestedCallLastsAsLongAsMostPatientOuterCaller(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.getWithin(time.Second, "page")
		f.getNested(f.wantQuery("page"), "item")
		c := f.getNested(f.wantQuery("item"), "price")
		sleep(2 * time.Second) // without callers, the loads continue
		f.getWithin(time.Minute, "page")
		sleep(4 * cacheTimeout)
		f.wantQuery("price").reply("v")
		c.want("v")
	})
}

func TestNestedCallWaitsForClusterAThirdOfOuterCallersTime(t *testing.T) {
	const third = 20 * time.Millisecond
	runBothKinds(t, func(f *fixture) {
		f.getWithin(3*third, "page")
		f.shard.inject(faults{unresponsive: true})
		f.getNested(f.wantQuery("page"), "price")
		f.wantQueryAfter(third, "price")
	})
}

func TestNestedCallsShareTheThirdOfOuterCaller(t *testing.T) {
	const total = 450 * time.Millisecond
	run(t, func(f *fixture) {
		f.shard.inject(faults{unresponsive: true, storeDelay: time.Second})
		start := time.Now()
		outer := f.getWithin(total, "page")
		page := f.wantQueryAfter(lease.Timeout, "page")
		item := f.getNested(page, "item")
		q := f.wantQueryAfter(total/3-lease.Timeout, "item")
		for _, key := range []string{"a", "b", "c"} {
			c := f.getNested(q, key)
			f.wantQueryAfter((total-time.Since(start))/100, key).reply("v")
			c.want("v")
		}
		q.reply("v")
		item.want("v")
		page.reply("v")
		outer.want("v")
	})
}

func TestConcurrentNestedCallsSpendTheirWaitOnce(t *testing.T) {
	run(t, func(f *fixture) {
		f.getWithin(4*quarter, "page")
		page := f.wantQuery("page")
		f.shard.inject(faults{unresponsive: true})
		for _, key := range []string{"a", "b", "c", "d"} {
			f.getNested(page, key)
		}
		sleep(lease.Timeout)
		for range 4 {
			<-f.queries
		}
		f.getNested(page, "e")
		f.wantQueryAfter(lease.Timeout, "e")
	})
}

func TestNestedCallDoesNotWaitForStoreUntilOuterDeadline(t *testing.T) {
	const left = 30 * time.Millisecond
	runBothKinds(t, func(f *fixture) {
		f.shard.inject(faults{storeDelay: time.Second})
		f.getWithin(4*quarter, "page")
		c := f.getNested(f.wantQuery("page"), "price")
		sleep(4*quarter - left)
		f.wantQuery("price").reply("v")
		sleep(left / 3)
		c.want("v")
	})
}

// The function that has made the nested call keeps running, but without a caller.
func TestNestedLoadIsReplacedOnceOuterCallerHasLeft(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.get("price")
		first := f.wantQuery("price")
		outer := f.getWithin(4*quarter, "page")
		f.getNested(f.wantQuery("page"), "item")
		nested := f.getNested(f.wantQuery("item"), "price")
		second := f.wantQueryAfter(3*quarter, "price")

		c := f.getWithin(quarter/2, "price")
		sleep(quarter/2 - 1)
		f.wantNoQuery()
		outer.cancel()
		f.wantRunning(first)
		f.wantCanceled(second)
		f.wantQuery("price").reply("v")
		c.want("v")
		nested.want("v")
	})
}

func TestContextThatOutlivesItsLoadIsNotNested(t *testing.T) {
	run(t, func(f *fixture) {
		f.shard.setLease("k", loadingElsewhere)
		f.getWithin(quarter, "page")
		page := f.wantQuery("page")
		page.reply("v")
		f.start(context.WithoutCancel(page.ctx), false, "k")
		f.wantQueryAfter(cacheTimeout/2, "k")
	})
}

// A cycle is a load function that needs "b" to load "a", and the reverse.
type cycle struct {
	f       *fixture
	many    bool
	timeout time.Duration // of each nested call; 0 for none
}

func (c cycle) isMany() bool { return c.many }
func (c cycle) isNil() bool  { return false }

func (c cycle) load(ctx context.Context, keys []string, _ table, _ kv.WriteOptions) ([]result, error) {
	if c.timeout != 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.timeout)
		defer cancel()
	}
	other := map[string]string{"a": "b", "b": "a"}[keys[0]]
	return nil, c.f.getOrLoadInto(ctx, make(map[string]result), []string{other}, c)
}

func TestCycleOfLoadsEnds(t *testing.T) {
	for name, source := range map[string]cycle{
		"GetOrLoad":                   {},
		"GetOrLoadMany":               {many: true},
		"GetOrLoad with timeouts":     {timeout: 3 * time.Second},
		"GetOrLoadMany with timeouts": {many: true, timeout: 3 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			runBothKinds(t, func(f *fixture) {
				source.f = f
				for _, key := range []string{"a", "a", "b", "a"} { // the later callers replace loads
					ctx, cancel := context.WithTimeout(context.Background(), time.Second)
					err := f.getOrLoadInto(ctx, nil, []string{key}, source)
					cancel()
					if !errors.Is(err, errs.ErrTimeout) {
						f.t.Errorf("got error %v, want a timeout", err)
					}
				}
				sleep(cacheTimeout)
				f.group.mu.Lock()
				defer f.group.mu.Unlock()
				if n := len(f.group.loading); n > 0 {
					f.t.Errorf("%d loads are still running", n)
				}
			})
		})
	}
}
