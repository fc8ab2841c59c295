package loader

import (
	"strconv"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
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
		"outage":              func(s *fakeShard) { s.inject(faults{outage: 1}) },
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

func TestRefreshesAreLimited(t *testing.T) {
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
	}, refreshing)
}
