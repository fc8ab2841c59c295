package loader

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/lease"
)

func TestCanceledCallerLeavesLoadToOthers(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		first := f.get("k")
		second := f.getWithin(time.Hour, "k")
		first.cancel()
		first.wantErr(context.Canceled)
		sleep(2 * cacheTimeout)
		f.wantQuery("k").reply("v")
		second.want("v")
	})
}

func TestCanceledCallerLeavesWaitForLeaseToOthers(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setLease("k", loadingElsewhere)
		first := f.get("k")
		second := f.get("k")
		first.cancel()
		sleep(time.Second)
		f.shard.set("k", "theirs")
		second.want("theirs")
	})
}

func TestCallerWithoutDeadlineGetsTimeoutOfCache(t *testing.T) {
	run(t, func(f *fixture) {
		c := f.get("k")
		f.wantQuery("k")
		sleep(cacheTimeout - 1)
		c.wantWaiting()
		sleep(1)
		c.wantErr(errs.ErrTimeout)
	})
}

func TestLoadOutlivesItsCallers(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		c := f.getWithin(time.Second, "k")
		sleep(cacheTimeout - 1)
		c.wantErr(errs.ErrTimeout)
		f.wantQuery("k").reply("v")
		f.wantStored("k", "v")
	})
}

func TestLoadWithoutCallersIsCanceledAfterTimeoutOfCache(t *testing.T) {
	run(t, func(f *fixture) {
		f.getWithin(time.Second, "k")
		sleep(cacheTimeout)
		if !f.wantQuery("k").isCanceled() {
			f.t.Error("the load is still running")
		}
	})
}

func TestNewCallerAdoptsLoadWithoutCallers(t *testing.T) {
	run(t, func(f *fixture) {
		f.get("k").cancel()
		c := f.getWithin(time.Hour, "k")
		sleep(2 * cacheTimeout)
		f.wantQuery("k").reply("v")
		c.want("v")
	})
}

func TestLoadsWithoutCallersAreLimited(t *testing.T) {
	run(t, func(f *fixture) {
		for i := range maxDetachedLoads + 1 {
			key := strconv.Itoa(i)
			f.get(key).cancel()
			if got, want := f.wantQuery(key).isCanceled(), i == maxDetachedLoads; got != want {
				f.t.Fatalf("load %d: canceled = %v, want %v", i, got, want)
			}
		}
	})
}

func TestCallWithoutCallersStartsNoLoad(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setLease("k", loadingElsewhere)
		f.get("k").cancel()
		f.shard.setLease("k", leaseState{}) // the running poll gets the lease, and must release it
		sleep(lease.PollInterval)
		f.wantNoQuery()
	})
}

func TestCloseFailsAllCallers(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setLease("waiting", loadingElsewhere)
		waiting := f.get("waiting")
		loading := f.getWithin(time.Hour, "loading")
		f.wantQuery("loading")
		start := time.Now()
		f.node.close()
		if took := time.Since(start); took > 0 {
			f.t.Errorf("Close waited for %v", took)
		}
		later := f.get("later")
		for _, c := range []*caller{waiting, loading, later} {
			c.wantErr(errs.ErrClosed)
		}
	})
}
