package integration

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// A release adds the locale to the key of a page.
type (
	pathKey   struct{ Path string }
	localeKey struct{ Path, Locale string }
)

var (
	homePath   = pathKey{"/"}
	germanHome = localeKey{"/", "de"}
)

const typeMismatch = "map_type_mismatch"

// keyedMap is a map of either kind. Its values have no schema version, so it declares nothing but its key type.
type keyedMap[K imdgo.Key] interface {
	GetEntry(context.Context, K, ...imdgo.ReadOption) (imdgo.Entry[any], error)
	GetOrLoad(context.Context, K, func(context.Context, K) (any, error), ...imdgo.WriteOption) (any, error)
	Set(context.Context, K, any, ...imdgo.WriteOption) error
	Delete(context.Context, ...K) error
	Invalidate(context.Context, ...K) error
	InvalidateAll(context.Context) error
}

func tryOpenPages[K imdgo.Key](s *fixture, node string) (keyedMap[K], error) {
	if s.partitioned {
		return imdgo.OpenPartitionedMap[K, any](s.Node(node).Cache, s.name)
	}
	return imdgo.OpenMap[K, any](s.Node(node).Cache, s.name)
}

func openPagesOn[K imdgo.Key](t *testing.T, s *fixture, node string) keyedMap[K] {
	t.Helper()
	m, err := tryOpenPages[K](s, node)
	ok(t, err)
	return m
}

// deploy replaces a node with a release whose key type is K. The release opens the map before its node has joined.
func deploy[K imdgo.Key](t *testing.T, s *fixture, node string) keyedMap[K] {
	t.Helper()
	s.Stop(node)
	s.Isolate(node)
	s.Start(node)
	m := openPagesOn[K](t, s, node)
	s.Heal()
	s.WaitReady()
	time.Sleep(5 * time.Second) // the previous process is retired, and the partitions are repaired
	return m
}

// pageRow is the source of germanHome.
type pageRow struct {
	text    atomic.Value
	queries atomic.Int64
}

func newPageRow() *pageRow {
	r := new(pageRow)
	r.text.Store("old")
	return r
}

func (r *pageRow) get(m keyedMap[localeKey]) string {
	return result(m.GetOrLoad(ctx, germanHome, func(context.Context, localeKey) (any, error) {
		r.queries.Add(1)
		return r.text.Load(), nil
	}))
}

// wantQueries checks the number of queries that three calls of GetOrLoad make.
func (r *pageRow) wantQueries(t *testing.T, m keyedMap[localeKey], want int64) {
	t.Helper()
	before := r.queries.Load()
	for range 3 {
		wantResults(t, r.get(m), result(r.text.Load(), nil))
	}
	if got := r.queries.Load() - before; got != want {
		t.Errorf("three calls made %d queries, want %d", got, want)
	}
}

func wantTypeChanged(t *testing.T, s *fixture) {
	t.Helper()
	wantResolved(t, s.Cluster, 5*time.Second+maxStatsAge, typeMismatch)
}

func TestMapTakesNewKeyTypeWhenItsEntriesHaveExpired(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t)
		for _, node := range threeNodes {
			ok(t, openPagesOn[pathKey](t, s, node).Set(ctx, homePath, "v", imdgo.TTL(time.Hour)))
		}
		var all []keyedMap[localeKey]
		for _, node := range threeNodes {
			all = append(all, deploy[localeKey](t, s, node))
		}
		row := newPageRow()
		for i, m := range all {
			wantProblem(t, s.Node(threeNodes[i]), typeMismatch, `"m"`)
			wantProblem(t, s.Node(threeNodes[i]), typeMismatch, "Drop")
			wantErr(t, m.Invalidate(ctx, germanHome), imdgo.ErrMapMismatch)
			wantErr(t, m.InvalidateAll(ctx), imdgo.ErrMapMismatch)
			row.wantQueries(t, m, 3)
		}
		wantResults(t, result(s.log.count("invalidations_dropped")), "0")
		_, err := rawMap(t, s.Node("n1").Cache, s.name).Read(ctx, `["/"]`, true)
		ok(t, err)

		advance(s.Cluster, time.Hour)
		wantTypeChanged(t, s)
		row.wantQueries(t, all[0], 1)
		time.Sleep(time.Second)
		row.wantQueries(t, all[1], 0)
		row.text.Store("new")
		ok(t, all[2].Invalidate(ctx, germanHome))
		row.wantQueries(t, all[2], 1)
		time.Sleep(time.Second)
		ok(t, s.Converged(ctx))
	})
}

// startMismatched returns the old release's map on n1, which is empty, and the new release's on n2.
func startMismatched(t *testing.T, s *fixture) (keyedMap[pathKey], keyedMap[localeKey]) {
	t.Helper()
	s.start(t)
	next := openPagesOn[localeKey](t, s, "n2")
	old := openPagesOn[pathKey](t, s, "n1")
	ok(t, old.Delete(ctx, homePath))
	wantProblem(t, s.Node("n2"), typeMismatch, "")
	return old, next
}

func TestEmptyMapKeepsItsKeyTypeWhileAMemberHasItOpen(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		old, next := startMismatched(t, s)
		wantPersistent(t, s.Node("n2"), typeMismatch)
		wantErr(t, openPagesOn[localeKey](t, s, "n3").Set(ctx, germanHome, "v"), imdgo.ErrMapMismatch)
		ok(t, old.Delete(ctx, homePath))

		s.Kill("n1") // it is still a member
		wantPersistent(t, s.Node("n2"), typeMismatch)
		s.Start("n1")
		s.WaitReady()
		wantTypeChanged(t, s)
		ok(t, next.Set(ctx, germanHome, "v"))
	})
}

func TestRollbackRestoresKeyType(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		_, next := startMismatched(t, s)
		deploy[localeKey](t, s, "n1")
		wantTypeChanged(t, s)
		ok(t, next.Set(ctx, germanHome, "v"))

		old := deploy[pathKey](t, s, "n1")
		deploy[pathKey](t, s, "n2")
		wantPersistent(t, s.Node("n1"), typeMismatch) // the entry never expires
		ok(t, s.Node("n3").Cache.Cluster().Drop(ctx, s.name))
		wantTypeChanged(t, s)
		ok(t, old.Set(ctx, homePath, "v"))
	})
}

func TestMapChangesItsKind(t *testing.T) {
	t.Parallel()
	forEachKind(t, "from", func(t *testing.T, s *fixture) {
		s.start(t)
		ok(t, openPagesOn[pathKey](t, s, "n1").Set(ctx, homePath, "v", imdgo.TTL(time.Hour)))
		s.partitioned = !s.partitioned
		next := deploy[pathKey](t, s, "n1")
		wantErr(t, next.Set(ctx, homePath, "v"), imdgo.ErrMapMismatch)
		advance(s.Cluster, time.Hour)
		wantTypeChanged(t, s)
		ok(t, next.Set(ctx, homePath, "v"))
	})
}

// The node knows the map when the release opens it.
func TestOpenMapChangesKeyTypeOfUnusedMap(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.Cluster = imdgotest.NewCluster(t, 1, imdgotest.WithDataDirs(t.TempDir()))
		restart := func() {
			time.Sleep(time.Second) // the map is registered
			s.Stop("n1")
			s.Start("n1")
			s.WaitReady()
		}
		ok(t, openPagesOn[pathKey](t, s, "n1").Set(ctx, homePath, "v"))
		restart()
		_, err := tryOpenPages[localeKey](s, "n1")
		wantErr(t, err, imdgo.ErrMapMismatch)

		ok(t, openPagesOn[pathKey](t, s, "n1").Delete(ctx, homePath))
		_, err = tryOpenPages[localeKey](s, "n1")
		wantErr(t, err, imdgo.ErrMapMismatch) // this process has it open
		restart()
		time.Sleep(5 * time.Second) // the previous process is retired
		ok(t, openPagesOn[localeKey](t, s, "n1").Set(ctx, germanHome, "v"))
	})
}

// The stopped processes are still registered. If OpenMap failed, the release would exit before it could retire them.
func TestEmptyMapOpensWithNewKeyTypeAfterAllMembersRestart(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.Cluster = imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(t.TempDir()))
		for _, node := range threeNodes {
			ok(t, openPagesOn[pathKey](t, s, node).Delete(ctx, homePath))
		}
		time.Sleep(time.Second) // the map is registered
		for _, node := range threeNodes {
			s.Stop(node)
		}
		for _, node := range threeNodes {
			s.Start(node)
		}
		s.WaitReady()
		row := newPageRow()
		var next keyedMap[localeKey]
		for _, node := range threeNodes {
			next = openPagesOn[localeKey](t, s, node)
			wantErr(t, next.Set(ctx, germanHome, "v"), imdgo.ErrMapMismatch)
			wantErr(t, next.Invalidate(ctx, germanHome), imdgo.ErrMapMismatch)
			row.wantQueries(t, next, 3)
		}
		wantProblem(t, s.Node("n1"), typeMismatch, `"m"`)

		wantTypeChanged(t, s)
		openPagesOn[localeKey](t, s, "n1") // before a write creates the map again
		ok(t, next.Set(ctx, germanHome, "v"))
	})
}

// Until n1 opens the sessions again, only its previous process declares the higher limit.
func TestChangeOfKeyTypeKeepsOptionsOfOtherMaps(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.Cluster = imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(t.TempDir()))
		open[int, string](t, s.Node("n2").Cache, "sessions", imdgo.MaxEntries(10))
		time.Sleep(time.Second) // the lower limit is registered first
		sessions := open[int, string](t, s.Node("n1").Cache, "sessions", imdgo.MaxEntries(100))
		for i := range 20 {
			ok(t, sessions.Set(ctx, i, "v"))
		}
		ok(t, openPagesOn[pathKey](t, s, "n1").Delete(ctx, homePath))
		time.Sleep(time.Second) // the map is registered
		s.Stop("n1")
		s.Start("n1")
		s.WaitReady()

		next := openPagesOn[localeKey](t, s, "n1")
		time.Sleep(time.Second) // the reconciler tries too
		sessions = open[int, string](t, s.Node("n1").Cache, "sessions", imdgo.MaxEntries(100))
		imdgotest.Eventually(t, 10*time.Second, func() error { return next.Set(ctx, germanHome, "v") })
		if n := sessions.Len(); n != 20 {
			t.Errorf("the other map has %d entries, want 20", n)
		}
	})
}

func TestInvalidationOfMismatchedMapWaitsNoLongerThanOthers(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t)
		leader := s.Leader().Name
		follower := s.Followers()[0].Name
		next := openPagesOn[localeKey](t, s, follower)
		ok(t, openPagesOn[pathKey](t, s, leader).Set(ctx, homePath, "v"))
		wantProblem(t, s.Node(follower), typeMismatch, "")
		s.Delay(leader, follower, 2*invalidation.MaxWait)
		defer s.Delay(leader, follower, 0)

		wantMismatchWithin := func(ctx context.Context, limit time.Duration) {
			t.Helper()
			invalidateKey := func(ctx context.Context) error { return next.Invalidate(ctx, germanHome) }
			for _, invalidate := range []func(context.Context) error{invalidateKey, next.InvalidateAll} {
				start := time.Now()
				wantErr(t, invalidate(ctx), imdgo.ErrMapMismatch)
				if took := time.Since(start); took > limit {
					t.Errorf("the call took %v, want at most %v", took, limit)
				}
			}
		}
		canceled, cancel := context.WithCancel(ctx)
		cancel()
		wantMismatchWithin(canceled, 0)
		wantMismatchWithin(ctx, invalidation.MaxWait)
	})
}

// The invalidation of the key was rejected, so the value must not outlive its load.
func TestLoadThatSpansAChangeOfKeyTypeIsNotCached(t *testing.T) {
	t.Parallel()
	for name, startsBeforeMap := range map[string]bool{"map exists": false, "map does not exist": true} {
		forEachKind(t, name, func(t *testing.T, s *fixture) {
			if startsBeforeMap && s.partitioned {
				t.Skip("the load would create the map")
			}
			s.start(t)
			next := openPagesOn[localeKey](t, s, "n2")
			other := openPagesOn[localeKey](t, s, "n3")
			old := openPagesOn[pathKey](t, s, "n1")
			if !startsBeforeMap {
				ok(t, old.Delete(ctx, homePath))
				settle()
			}
			finish := make(chan struct{})
			loaded := make(chan string)
			go func() {
				loaded <- result(next.GetOrLoad(ctxWithin(time.Hour), germanHome,
					func(context.Context, localeKey) (any, error) {
						<-finish
						return "old", nil
					}))
			}()
			settle()
			ok(t, old.Delete(ctx, homePath))
			settle()
			row := newPageRow()
			row.text.Store("new")
			wantErr(t, other.Invalidate(ctx, germanHome), imdgo.ErrMapMismatch)
			deploy[localeKey](t, s, "n1")
			wantTypeChanged(t, s)
			close(finish)
			wantResults(t, <-loaded, result("old", nil))
			time.Sleep(time.Second)
			row.wantQueries(t, next, 1)
		})
	}
}

// The old release creates the map during the load, so the cluster refuses the value.
func TestMismatchedMapKeepsNoRefusedValue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &fixture{name: "m", log: new(lockedBuffer)}
		s.start(t)
		next := openPagesOn[localeKey](t, s, "n2")
		old := openPagesOn[pathKey](t, s, "n1")
		_, err := next.GetOrLoad(ctx, germanHome, func(context.Context, localeKey) (any, error) {
			return "stale", old.Delete(ctx, homePath)
		})
		ok(t, err)
		settle()
		if v, found := next.(*imdgo.Map[localeKey, any]).Get(germanHome); found {
			t.Errorf("Get = %v, want a miss", v)
		}
		newPageRow().wantQueries(t, next, 3)
	})
}

// n2 is cut off while the map takes its key type, and n3 then caches a value.
func TestInvalidationOfNodeThatMissedTheChangeOfKeyTypeIsApplied(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		old, lagging := startMismatched(t, s)
		ok(t, old.Set(ctx, homePath, "v"))
		current := deploy[localeKey](t, s, "n1")
		s.Isolate("n2")
		time.Sleep(5 * time.Second)
		row := newPageRow()
		row.wantQueries(t, lagging, 3) // not even during an outage
		imdgotest.Eventually(t, 30*time.Second, func() error {
			return s.Node("n1").Cache.Cluster().Drop(ctx, s.name)
		})
		ok(t, current.Set(ctx, germanHome, "old"))

		wantErr(t, lagging.Invalidate(ctx, germanHome), imdgo.ErrMapMismatch)
		s.Heal()
		eventually(t, "the removal is applied", func() bool { return pendingCount(s.Node("n2")) == 0 })
		_, err := current.GetEntry(ctx, germanHome, imdgo.Linearizable)
		wantErr(t, err, imdgo.ErrNotFound)
	})
}
