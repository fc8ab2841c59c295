package integration

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

func TestOverflowOfTagsSparesSessions(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(4<<20)))
		sessions := openOn[int](t, s, s.Leader().Name, imdgo.Authoritative(), tagsFromKey)
		ok(t, sessions.SetMany(ctx, map[string]int{"ada/token": 1, "bob/token": 1}))
		pages := open[string, int](t, s.Leader().Cache, "pages", tagsFromKey)
		s.WaitReady()
		n := isolateFollower(s) // it has not opened the sessions
		invalidateTags(t, n, "bob")
		for i := range 12 {
			err := n.Cache.InvalidateTags(ctx, manyKeys(fmt.Sprint(i, "-"), 10_000)...)
			if !errors.Is(err, imdgo.ErrFull) {
				ok(t, err)
			}
		}
		wantLoad(t, pages, "tea/page", loadValue(3), 3)
		refused := n.Cache.InvalidateTags(ctx, "tea")
		s.Heal()
		imdgotest.Eventually(t, 30*time.Second, func() error { return wantNonePending(n) })
		wantResults(t, readLatest(sessions, "ada/token"), "1", readLatest(sessions, "bob/token"), "nothing")
		wantErr(t, refused, imdgo.ErrFull)
		invalidateTags(t, n, "rice")
		time.Sleep(time.Minute)
		wantLoad(t, pages, "tea/page", loadValue(4), 4)
	})
}

func TestOverflowOfTagsIgnoresUntaggedSessions(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(4<<20)))
		for _, n := range s.Nodes() {
			ok(t, openOn[int](t, s, n.Name, imdgo.NoEviction).Set(ctx, "lock", 1))
		}
		n := isolateFollower(s)
		for i := range 16 {
			ok(t, n.Cache.InvalidateTags(ctx, manyKeys(fmt.Sprint(i, "-"), 10_000)...))
		}
		s.Heal()
	})
}
