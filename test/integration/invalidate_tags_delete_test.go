package integration

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

func TestDeleteTagsEndsTheSessionsOfALargeTag(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &fixture{name: "sessions", log: new(lockedBuffer)}
		s.startWithLargeTag(t)
		m := openOn[int](t, s, s.Followers()[0].Name, imdgo.Authoritative(), tagsFromKey)
		ok(t, m.SetMany(ctx, map[string]int{"tenant/phone": 1, "other/phone": 2}))
		ok(t, s.Leader().Cache.DeleteTags(ctx, "tenant", "unused", "tenant"))
		_, err := m.GetEntry(ctx, "tenant/phone", imdgo.Eventual)
		wantErr(t, err, imdgo.ErrNotFound)
		ok(t, m.Set(ctx, "tenant/laptop", 3))
		s.wantLargeTagFreedLater(t)
		wantResults(t, readLatest(m, "other/phone"), "2", readLatest(m, "tenant/laptop"), "3")
	})
}

func TestDeleteTagsIsConfirmedAndNeverRetried(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		leader, isolated := c.Leader(), c.Followers()[0]
		m := open[string, int](t, isolated.Cache, "m", imdgo.Authoritative(), tagsFromKey)
		ok(t, m.SetMany(ctx, valuesFor([]string{"ada/", "bob/", "eve/"}, 1)))
		wantErr(t, leader.Cache.DeleteTags(ctx, "bob", ""), imdgo.ErrInvalid)
		ok(t, leader.Cache.DeleteTags(ctx))
		ok(t, newClient(t, c).DeleteTags(ctx, "eve"))

		c.Isolate(isolated.Name)
		ok(t, leader.Cache.DeleteTags(ctxWithin(100*time.Millisecond), "ada")) // it outwaits its deadline
		_, err := m.GetEntry(ctx, "ada/")
		wantErr(t, err, imdgo.ErrStale)
		wantErr(t, isolated.Cache.DeleteTags(ctx, "bob"), imdgo.ErrNoLeader)

		c.Heal()
		c.WaitReady()
		wantResults(t, result(pendingCount(isolated)), "0", readLatest(m, "bob/"), "1",
			readLatest(m, "ada/"), "nothing", readLatest(m, "eve/"), "nothing")
		c.Stop(isolated.Name)
		wantErr(t, isolated.Cache.DeleteTags(ctx, "bob"), imdgo.ErrClosed)
	})
}

func TestDeleteTagsNeedsEveryPartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(1)))
		cache := c.Leader().Cache
		m := openPartitioned[int](t, cache, "m", imdgo.Authoritative(), tagsFromKey)
		ok(t, m.SetMany(ctx, valuesFor(append(manyKeys("ada/", 50), "bob/"), 1)))
		ok(t, cache.DeleteTags(ctx, "ada"))
		wantResults(t, result(m.Len(ctx)), "1 <nil>")

		c.Isolate(c.Followers()[0].Name)
		defer c.Heal()
		wantErr(t, cache.DeleteTags(ctxWithin(time.Second), "bob"), imdgo.ErrUnknownOutcome, context.DeadlineExceeded)
	})
}
