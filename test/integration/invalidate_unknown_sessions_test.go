package integration

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// This file tests an instance that has not opened the sessions, and whose registry lacks them.

// runSmallCluster runs test on a cluster with little memory, which removes no member.
func runSmallCluster(t *testing.T, test func(*testing.T, *fixture), opts ...imdgotest.Option) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &fixture{name: "sessions", log: new(lockedBuffer)}
		small := imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(4<<20), imdgo.WithDeadMemberTimeout(time.Hour))
		s.start(t, append(opts, small)...)
		test(t, s)
	})
}

func restartCutOff(_ *testing.T, s *fixture, follower string) {
	s.Kill(follower)
	s.Isolate(follower)
	s.Start(follower)
	time.Sleep(2 * time.Second)
}

// writeBallast writes the given number of bytes to a map that holds up to 3 MB.
func writeBallast(t *testing.T, s *fixture, bytes int) {
	p := pageWriter{keys: 60, size: 50_000}
	ok(t, p.write(open[string, []byte](t, s.Leader().Cache, "ballast", imdgo.LRU).Set, bytes))
}

// cutOffDuringSnapshot isolates the follower once it has dropped its state to make room for a snapshot.
func cutOffDuringSnapshot(t *testing.T, s *fixture, follower string) {
	writeBallast(t, s, 3<<20)
	s.Isolate(follower)
	writeBallast(t, s, 6<<20)
	time.Sleep(6 * time.Second) // the leader abandons the appends in flight
	s.Heal()
	s.Net().LimitBandwidth(follower, 0, 1<<20)
	imdgotest.Eventually(t, 30*time.Second, func() error {
		if s.log.count("event=state_dropped") == 0 {
			return errors.New("the follower has not dropped its state")
		}
		return nil
	})
	s.Isolate(follower)
	s.Net().LimitBandwidth(follower, 0, 0)
	time.Sleep(2 * time.Second)
}

func failWriteOn(t *testing.T, n *imdgotest.Node, invalidate func(context.Context) error) {
	t.Helper()
	wantErr(t, n.Cache.AroundCommit(ctx, func(ctx context.Context) error {
		ok(t, invalidate(ctx))
		return errRolledBack
	}), errRolledBack)
}

func TestOverflowOfTagsSparesUnknownSessions(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, c := range []struct {
		name        string
		cutOff      func(t *testing.T, s *fixture, follower string)
		partitioned bool
		opts        []imdgotest.Option
	}{
		{"join", restartCutOff, false, nil},
		{"join with partitions", restartCutOff, true, nil},
		{"restart from disk", restartCutOff, false, []imdgotest.Option{imdgotest.WithDataDirs(t.TempDir())}},
		{"snapshot", cutOffDuringSnapshot, false, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			runSmallCluster(t, func(t *testing.T, s *fixture) {
				writeBallast(t, s, 6<<20) // a snapshot on disk then has a registry without the sessions
				time.Sleep(time.Minute)
				s.partitioned = c.partitioned
				sessions := openOn[int](t, s, s.Leader().Name, imdgo.Authoritative(), tagsFromKey)
				ok(t, sessions.Set(ctx, "ada/token", 1))
				follower := s.Followers()[0].Name
				c.cutOff(t, s, follower)
				n := s.Node(follower)
				var err error
				for i := 0; i < 12 && err == nil; i++ {
					err = n.Cache.InvalidateTags(ctx, manyKeys(fmt.Sprint(i, "-"), 10_000)...)
				}
				wantErr(t, err, imdgo.ErrFull)
				s.Heal()
				imdgotest.Eventually(t, 30*time.Second, func() error { return wantNonePending(n) })
				wantResults(t, readLatest(sessions, "ada/token"), "1")
			}, c.opts...)
		})
	}
}

func TestRepeatsWaitUntilTheInstanceKnowsTheMaps(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, c := range []struct {
		name   string
		policy imdgo.MapOption
		want   string
	}{
		{"sessions", imdgo.NoEviction, "1"},
		{"no sessions", imdgo.LRU, "nothing"},
	} {
		t.Run(c.name, func(t *testing.T) {
			runSmallCluster(t, func(t *testing.T, s *fixture) {
				carts := open[string, int](t, s.Leader().Cache, "carts", c.policy, tagsFromKey)
				ok(t, carts.Set(ctx, "ada/cart", 0))
				n := s.Followers()[0]
				withoutOptions := open[string, int](t, n.Cache, "carts")
				failWriteOn(t, n, func(ctx context.Context) error {
					return errors.Join(withoutOptions.Invalidate(ctx, "ada/cart"), n.Cache.InvalidateTags(ctx, "bob"))
				})
				cutOffDuringSnapshot(t, s, n.Name)
				ok(t, carts.SetMany(ctx, map[string]int{"ada/cart": 1, "bob/cart": 1, "eve/cart": 1}))
				time.Sleep(time.Minute)
				s.Heal()
				time.Sleep(30 * time.Second)
				wantResults(t,
					readLatest(carts, "ada/cart"), c.want,
					readLatest(carts, "bob/cart"), c.want,
					readLatest(carts, "eve/cart"), "1")
			})
		})
	}
}

func TestRepeatOfALoadedKeyDoesNotWaitForTheJoin(t *testing.T) {
	runSmallCluster(t, func(t *testing.T, s *fixture) {
		restartCutOff(t, s, "n1")
		n := s.Node("n1")
		prices := open[string, int](t, n.Cache, "prices")
		failWriteOn(t, n, func(ctx context.Context) error { return n.Cache.InvalidateTags(ctx, "other") })
		failWriteOn(t, n, func(ctx context.Context) error { return prices.Invalidate(ctx, "tea") })
		time.Sleep(50 * time.Second)
		wantLoad(t, prices, "tea", loadValue(3), 3)
		time.Sleep(11 * time.Second)
		wantLoad(t, prices, "tea", loadValue(4), 4)
		s.Kill("n1")
	})
}

func TestCloseWaitsForTheRepeatsOfAnInstanceThatIsCatchingUp(t *testing.T) {
	testtier.Long(t)
	runSmallCluster(t, func(t *testing.T, s *fixture) {
		pages := open[string, int](t, s.Leader().Cache, "pages", tagsFromKey)
		n := s.Followers()[0]
		failWriteOn(t, n, func(ctx context.Context) error { return n.Cache.InvalidateTags(ctx, "tea") })
		cutOffDuringSnapshot(t, s, n.Name)
		ok(t, pages.Set(ctx, "tea/page", 1))
		time.AfterFunc(time.Second/2, s.Heal)
		ok(t, n.Cache.Close())
		wantResults(t, readLatest(pages, "tea/page"), "nothing")
	})
}

func TestInstanceThatStopsBeforeItsJoinReportsItsRepeats(t *testing.T) {
	runSmallCluster(t, func(t *testing.T, s *fixture) {
		restartCutOff(t, s, "n1")
		n := s.Node("n1")
		failWriteOn(t, n, func(ctx context.Context) error { return n.Cache.InvalidateTags(ctx, "tea") })
		time.Sleep(61 * time.Second)
		wantResults(t, result(s.log.count("invalidations_not_repeated")), "0")
		s.Kill("n1")
		time.Sleep(time.Second / 2) // a crash does not wait for the timeout
		wantResults(t, result(s.log.count("invalidations_not_repeated")), "1")
	})
}
