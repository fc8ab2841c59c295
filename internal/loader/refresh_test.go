package loader

import (
	"strconv"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/local"
	"github.com/inelpandzic/imdgo/internal/lease"
)

const refreshAfter = time.Minute

func refreshing(s *settings) { s.refreshAfter = refreshAfter }

// startRefresh reads an entry with the value "old" that is due, and returns the query of its refresh.
func startRefresh(f *fixture, key string) *query {
	f.t.Helper()
	f.shard.set(key, "old")
	sleep(refreshAfter)
	f.get(key).want("old")
	return f.wantQuery(key)
}

func TestDueEntryIsReturnedAndRefreshedOnce(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		q := startRefresh(f, "k")
		f.get("k").want("old")
		q.reply("new")
		sleep(refreshAfter - 1)
		f.get("k").want("new")
	}, refreshing)
}

func TestFailedRefreshKeepsEntryAndCoolsDown(t *testing.T) {
	for name, outcome := range map[string]func() ([]result, error){
		"error": func() ([]result, error) { return nil, errSource },
		"panic": func() ([]result, error) { panic("bug") },
	} {
		t.Run(name, func(t *testing.T) {
			runBothKinds(t, func(f *fixture) {
				startRefresh(f, "k").finish(outcome)
				sleep(refreshCooldown - 1)
				f.get("k").want("old")
				f.wantNoQuery()
				sleep(1)
				f.get("k").want("old")
				f.wantQuery("k")
			}, refreshing)
		})
	}
}

func TestRefreshRemovesWhatSourceNoLongerHas(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		startRefresh(f, "a").fail(errs.ErrNotFound)
		f.wantNotStored("a")
		startRefresh(f, "b").replyWith(absent)
		f.wantNotStored("b")
	}, refreshing)
}

func TestRefreshDoesNotUndoRemoval(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		q := startRefresh(f, "k")
		f.shard.remove("k")
		q.reply("new")
		f.wantNotStored("k")
	}, refreshing)
}

func TestRefreshNeedsLease(t *testing.T) {
	for name, condition := range map[string]func(*fakeShard){
		"held elsewhere":      func(s *fakeShard) { s.setLease("k", loadingElsewhere) },
		"unresponsive leader": func(s *fakeShard) { s.inject(faults{unresponsive: true}) },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(f *fixture) {
				f.shard.set("k", "old")
				sleep(refreshAfter)
				condition(f.shard)
				f.get("k").want("old")
				sleep(cacheTimeout)
				f.wantNoQuery()
			}, refreshing)
		})
	}
}

func TestMissDoesNotWaitForRefreshWithoutLease(t *testing.T) {
	run(t, func(f *fixture) {
		f.shard.set("k", "old")
		sleep(refreshAfter)
		f.shard.inject(faults{unresponsive: true})
		f.get("k").want("old")
		f.shard.remove("k")
		f.get("k")
		sleep(lease.Timeout)
		f.wantQuery("k")
	}, refreshing)
}

func TestHangingRefreshIsCanceled(t *testing.T) {
	run(t, func(f *fixture) {
		q := startRefresh(f, "k")
		sleep(cacheTimeout)
		if !q.isCanceled() {
			f.t.Error("the refresh is still running")
		}
	}, refreshing)
}

func TestRefreshesAreLimitedPerMap(t *testing.T) {
	run(t, func(f *fixture) {
		for i := range maxRefreshes + 1 {
			f.shard.set(strconv.Itoa(i), "old")
		}
		sleep(refreshAfter)
		for i := range maxRefreshes + 1 {
			key := strconv.Itoa(i)
			f.get(key).want("old")
			if i < maxRefreshes {
				f.wantQuery(key)
			}
		}
		f.wantNoQuery()
		other := f.reopen(func(s *settings) { s.name = "other" })
		other.get("0").want("old")
		other.wantQuery("0")
	}, refreshing)
}

func TestRefreshesContinueDuringOutage(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.inject(faults{outage: 1})
		startRefresh(f, "k").reply("new")
		f.get("k").want("new")
		sleep(local.MaxTTL - time.Second)
		f.get("k").want("new")
		f.wantQuery("k").reply("newer")
		sleep(time.Second)
		f.get("k").want("newer")
		f.wantStored("k", "old")
	}, refreshing)
}

func TestSupersededEntryIsNotReturnedAgain(t *testing.T) {
	for name, tt := range map[string]struct {
		before faults
		event  func(*fixture)
	}{
		"after the value's TTL": {faults{outage: 1}, func(*fixture) { sleep(local.MaxTTL) }},
		"after a failed write":  {faults{outage: 1}, func(f *fixture) { f.group.Forget("m", "k") }},
		"after the outage":      {faults{outage: 1}, func(f *fixture) { f.shard.heal() }},
		"after a snapshot": {faults{storeErr: errs.ErrSkipped},
			func(f *fixture) { f.shard.inject(faults{installs: 1}) }},
	} {
		t.Run(name, func(t *testing.T) {
			runBothKinds(t, func(f *fixture) {
				f.shard.inject(tt.before)
				startRefresh(f, "k").reply("new")
				tt.event(f)
				c := f.get("k")
				f.wantQuery("k").fail(errSource)
				c.wantErr(errSource)

				f.shard.play(func() { f.shard.outage = 0 })
				f.load("k", "newer")
				f.wantStored("k", "newer")
				sleep(refreshAfter)
				f.get("k").want("newer") // the new entry is refreshed in the background again
				f.wantQuery("k")
			}, refreshing)
		})
	}
}

func TestRefreshDuringOutageHidesWhatSourceNoLongerHas(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.inject(faults{outage: 1})
		startRefresh(f, "k").fail(errs.ErrNotFound)
		c := f.get("k")
		f.wantQuery("k").fail(errs.ErrNotFound)
		c.wantErr(errs.ErrNotFound)
	}, refreshing)
}

func TestEntryThatWasMissedDuringOutageIsSuperseded(t *testing.T) {
	run(t, func(f *fixture) {
		f.shard.set("k", "old")
		sleep(refreshAfter)
		f.shard.inject(faults{outage: 1, noReplica: true})
		f.load("k", "new")
		f.shard.inject(faults{noReplica: true})
		f.load("k", "newer")
	}, refreshing, partitioned)
}
