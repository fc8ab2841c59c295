package loader

import (
	"testing"
	"time"
)

// refreshingHourly selects RefreshAfter, but no entry is due in these tests.
func refreshingHourly(s *settings) { s.refreshAfter = time.Hour }

func TestFailedReloadFallsBackAndCoolsDown(t *testing.T) {
	runAllKinds(t, func(f *fixture) {
		f.setDoubtful("k")
		first := f.get("k")
		second := f.get("k")
		f.wantQuery("k").fail(errSource)
		first.want("old")
		second.want("old")

		sleep(refreshCooldown - 1)
		f.get("k").want("old")
		f.getMany("k").want("old")
		f.wantNoQuery()
		sleep(1)
		f.load("k", "new")
	}, refreshingHourly)
}

func TestSlowReloadFallsBackAndContinues(t *testing.T) {
	const timeout = 4 * cacheTimeout
	runAllKinds(t, func(f *fixture) {
		f.setDoubtful("k")
		c := f.getWithin(timeout, "k")
		sleep(timeout/2 - 1)
		c.wantWaiting()
		sleep(1)
		c.want("old")

		sleep(timeout/2 - 1)
		f.wantQuery("k").reply("new")
		f.wantStored("k", "new")
	}, refreshingHourly)
}

func TestSlowReloadElsewhereFallsBackWithoutHedge(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.setDoubtful("k")
		f.shard.setLease("k", loadingElsewhere)
		c := f.getWithin(time.Second, "k")
		sleep(time.Second / 2)
		c.want("old")
		sleep(cacheTimeout)
	}, refreshingHourly)
}

func TestBatchFallsBackOnlyForItsCachedKeys(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.setDoubtful("a", "b")
		c := f.getMany("a", "b")
		f.wantQuery("a", "b").fail(errSource)
		c.want("old", "old")

		sleep(refreshCooldown)
		c = f.getMany("a", "missing")
		f.wantQuery("a", "missing").fail(errSource)
		c.wantErr(errSource)
	}, refreshingHourly)
}

func TestShadowIsFallback(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.m.otherReleaseRuns.Store(true)
		f.shard.setWithSchema("k", "foreign", otherSchema)
		f.load("k", "old")
		f.setDoubtful()
		c := f.get("k")
		f.wantQuery("k").fail(errSource)
		c.want("old")
	}, refreshingHourly)
}

func TestValueBuiltFromFallbackIsNotCached(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.set("k", "old")
		f.shard.recordGap()
		c, outer := f.startOuter()
		middle := f.start(outer.ctx, false, "middle")
		q := f.wantQuery("middle")
		inner := f.start(q.ctx, false, "k")
		f.wantQuery("k").fail(errSource)
		inner.want("old")
		q.reply("from old")
		middle.want("from old")
		outer.reply("from old")
		c.want("from old")

		f.load("outer", "from new")
		f.wantStored("outer", "from new")
		f.wantNotStored("middle")
	}, refreshingHourly)
}

// The reload must get its chance, although the outer caller has spent half of its time.
func TestLateNestedReloadGetsHalfOfTimeLeft(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.setDoubtful("k")
		_, outer := f.startOuter()
		sleep(cacheTimeout * 3 / 4)
		nested := f.start(outer.ctx, false, "k")
		sleep(cacheTimeout/8 - 1)
		nested.wantWaiting()
		sleep(1)
		nested.want("old")
		f.wantQuery("k").reply("new")
		f.wantStored("k", "new")
	}, refreshingHourly)
}
