package loader_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

var errRevoked = errors.New("token is revoked")

// overAMinute lets a minute pass, although the mark of a failure holds only whole seconds.
const overAMinute = time.Minute + 2*time.Second

// succeed loads a new key. It waits first, because a success counts only from the second after a failure.
func (f *fixture) succeed(m loadingMap, key int) {
	f.Helper()
	time.Sleep(time.Second)
	f.start(m, key, returning(1, 0)).want(1)
}

// wantFallback fails a reload of key 1, and expects the cached value.
func (f *fixture) wantFallback(m loadingMap, err error) {
	f.Helper()
	f.start(m, 1, failing(quick, err).load).want(1)
}

// wantFallbackInOutage expects the cached value of key 1 for several minutes in which no load succeeds.
func (f *fixture) wantFallbackInOutage(m loadingMap) {
	f.Helper()
	for range 3 {
		f.wantFallback(m, errRefused)
		time.Sleep(overAMinute)
	}
}

// A batchingMap reads each key with GetOrLoadMany.
type batchingMap struct{ intMap }

func (m batchingMap) GetOrLoad(ctx context.Context, key int, load loadFunc, _ ...imdgo.WriteOption) (int, error) {
	values, err := m.GetOrLoadMany(ctx, []int{key}, func(ctx context.Context, _ []int) (map[int]int, error) {
		v, err := load(ctx, key)
		return map[int]int{key: v}, err
	})
	return values[key], err
}

func TestFallbackEndsOnceTheSourceAnswers(t *testing.T) {
	testtier.Long(t)
	run(t, 3, func(f *fixture) {
		tracked, err := imdgo.OpenInvalidationMap[int, int](f.nodes[0].Cache, "tracked")
		f.must(err)
		plain := f.replicated(0, "plain")
		maps := []loadingMap{plain, batchingMap{f.replicated(0, "batching")}, tracked}
		f.makeOverdue(maps...)
		for _, m := range maps {
			f.wantFallback(m, errRevoked)
			f.succeed(m, 99)
			time.Sleep(5 * time.Minute) // the token is rarely tried
			f.wantFallback(m, errRevoked)
			time.Sleep(time.Minute)
			f.wantFallback(m, errRevoked) // no load has succeeded since
			f.succeed(m, 100)
			f.start(m, 1, failing(quick, errRevoked).load).wantErr(errRevoked)

			time.Sleep(2 * time.Minute) // an outage revives no token, and ends no other fallback
			f.start(m, 1, failing(quick, errRefused).load).wantErr(errRefused)
			f.start(m, 2, failing(quick, errRefused).load).want(1)
		}
		f.wantStored(plain, 1, 1)
	})
}

func TestManyFallbacksEndAtOnce(t *testing.T) {
	testtier.Long(t)
	run(t, 3, func(f *fixture) {
		m := f.replicated(0, "m", imdgo.MaxIdle(2*time.Minute)) // renewals keep the marks
		keys := make([]int, 5000)
		for i := range keys {
			keys[i] = 1000 + i
		}
		f.readMany(m, newDatabase(quick), keys...)
		f.makeOverdue()
		revoked := func(context.Context, int) (int, error) { return 0, errRevoked }
		accepted := func() (n int) {
			for _, key := range keys {
				if _, err := m.GetOrLoad(bg, key, revoked); err == nil {
					n++
				}
			}
			return n
		}
		_, err := m.GetOrLoadMany(bg, keys, failing(quick, errRevoked).loadMany)
		f.must(err)
		f.succeed(m, 99)
		time.Sleep(overAMinute)
		_, err = m.GetOrLoadMany(bg, keys, failing(quick, errRevoked).loadMany)
		f.must(err)
		f.equal("fallbacks before a success", accepted(), len(keys))
		f.succeed(m, 100)
		f.equal("fallbacks after it", accepted(), 0)
	})
}

// The source has worked until just before the outage, and the revoked token has been refused since before it.
func TestTotalOutageFailsNoCachedRead(t *testing.T) {
	run(t, 3, func(f *fixture) {
		const revoked, suspect, loadedAfterCrash = 1, 2, 99
		m := f.replicated(0, "m")
		f.makeOverdue(m)
		f.wantFallback(m, errRevoked)
		f.start(m, suspect, failing(quick, errRefused).load).want(1)
		f.succeed(m, loadedAfterCrash)
		time.Sleep(overAMinute)
		f.wantFallback(m, errRevoked)
		f.succeed(m, 100)

		down := failing(quick, errRefused)
		for round := range testtier.Pick(3, 12) {
			f.start(m, revoked, down.load).wantErr(errRefused)
			for _, key := range []int{suspect, 3, loadedAfterCrash} {
				f.start(m, key, down.load).want(1)
				f.start(batchingMap{m}, key, down.load).want(1)
			}
			if round == 1 { // the entries that were loaded after the first crash become overdue too
				f.cluster.Kill(f.nodes[1].Name)
				f.cluster.Start(f.nodes[1].Name)
			}
			time.Sleep(time.Duration(1+round) * overAMinute)
		}
	})
}

func TestMapWithRefreshAfterKeepsItsFallbacks(t *testing.T) {
	testtier.Long(t)
	run(t, 3, func(f *fixture) {
		m := f.replicated(0, "m", imdgo.TTL(2*time.Hour), imdgo.RefreshAfter(time.Hour))
		f.makeOverdue(m)
		for i := range 3 {
			f.wantFallback(m, errRevoked)
			f.succeed(m, 100+i)
			time.Sleep(overAMinute)
		}
	})
}

// The entry is never reloaded while the source works. It meets two long outages.
func TestColdEntryIsAFallbackInALaterOutage(t *testing.T) {
	testtier.Long(t)
	run(t, 3, func(f *fixture) {
		m := f.replicated(0, "m")
		f.makeOverdue(m)
		for outage := range 2 {
			time.Sleep(5 * time.Minute)
			f.succeed(m, 100+outage)
			f.wantFallbackInOutage(m)
		}
	})
}

func TestFallbackSurvivesAnEarlySuccess(t *testing.T) {
	testtier.Long(t)
	run(t, 3, func(f *fixture) {
		m := f.replicated(0, "m")
		f.makeOverdue(m)
		for i := range 5 {
			f.wantFallback(m, errRefused)
			f.succeed(m, 100+i)
			time.Sleep(10 * time.Second)
		}
		time.Sleep(overAMinute)
		f.wantFallbackInOutage(m)
	})
}

// Without a leader, an entry stays in doubt, although the node keeps revalidating it.
func TestFallbackSurvivesItsOwnReloads(t *testing.T) {
	testtier.Long(t)
	run(t, 3, func(f *fixture) {
		m := f.replicated(0, "m")
		f.makeOverdue(m)
		f.cluster.Isolate(f.nodes[0].Name)
		defer f.cluster.Heal()
		for i := range 3 {
			time.Sleep(overAMinute)
			f.wantFallback(m, errRefused)
			f.succeed(m, 100+i)
			time.Sleep(overAMinute)
			f.wantFallback(m, errRefused)
			f.succeed(m, 1)
		}
	})
}

// A doubt for lack of a leader ends without a reload, so the entry keeps its mark.
func TestFailuresOfAnEarlierDoubtDoNotCount(t *testing.T) {
	testtier.Long(t)
	run(t, 3, func(f *fixture) {
		m := f.replicated(0, "m")
		f.succeed(m, 1)
		time.Sleep(settle)
		for _, n := range f.nodes {
			f.cluster.Isolate(n.Name)
		}
		db := failing(quick, errRefused)
		for i := range 2 {
			time.Sleep(overAMinute)
			f.start(m, 1, db.load).want(1)
			f.succeed(m, 200+i)
		}
		f.cluster.Heal()
		time.Sleep(time.Minute)
		f.start(m, 1, db.load).want(1)
		f.wantQueries(db, 2) // that was a hit
		f.succeed(m, 100)
		time.Sleep(settle)
		f.cluster.Restart(f.nodes[2].Name)
		time.Sleep(overAMinute)
		db = failing(quick, errRefused)
		f.start(m, 1, db.load).want(1)
		f.wantQueries(db, 1)
	})
}

func TestLoadsThatMayReachTheSourceEndAFallback(t *testing.T) {
	testtier.Long(t)
	run(t, 3, func(f *fixture) {
		inner := f.replicated(0, "inner")
		db := newDatabase(quick)
		ignoresContext := f.ignoringContext(db)
		missesInner := func(ctx context.Context, key int) (int, error) { return inner.GetOrLoad(ctx, key, db.load) }
		queriesAfterHit := func(ctx context.Context, key int) (int, error) {
			_, err := missesInner(ctx, 100)
			f.wantErr(err, nil)
			return db.load(ctx, key)
		}
		maps := []loadingMap{f.replicated(0, "a"), f.replicated(0, "b"), f.replicated(0, "c")}
		f.makeOverdue(maps...)
		for i, load := range []loadFunc{ignoresContext, missesInner, queriesAfterHit} {
			for round := range 2 {
				f.wantFallback(maps[i], errRevoked)
				time.Sleep(time.Second)
				f.start(maps[i], 100+round, load).want(100)
				time.Sleep(overAMinute)
			}
			f.start(maps[i], 1, failing(quick, errRevoked).load).wantErr(errRevoked)
		}
	})
}
