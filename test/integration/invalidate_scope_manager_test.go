package integration

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// These tests use AroundCommit as a transaction manager does: its calls nest, read, and run within load functions.

func TestScopeMissesWhatItHasInvalidated(t *testing.T) {
	runRows(t, func(t *testing.T, s *rowService) {
		rows := s.rows.(*imdgo.Map[string, int])
		for _, invalidate := range []func(context.Context) error{
			func(ctx context.Context) error { return rows.Invalidate(ctx, "k") },
			rows.InvalidateAll,
			func(ctx context.Context) error { return s.cache.InvalidateTags(ctx, "row/k") },
		} {
			ok(t, rows.Set(ctx, "k", 1))
			ok(t, s.cache.AroundCommit(ctx, func(ctx context.Context) error {
				ok(t, invalidate(ctx))
				wantResults(t, result(rows.Get("k")), "0 false")
				_, err := rows.GetEntry(ctx, "k")
				wantErr(t, err, imdgo.ErrNotFound)
				return nil
			}))
		}
	})
}

func TestLastingErrorOfAnInvalidationPrecedesTheCommit(t *testing.T) {
	runRows(t, func(t *testing.T, s *rowService) {
		newRelease := open[int, int](t, s.cache, "bookings")
		ok(t, open[string, int](t, s.Node("n2").Cache, "bookings").Set(ctx, "b14", 1))
		time.Sleep(time.Second)
		wantErr(t, s.cache.AroundCommit(ctx, func(ctx context.Context) error {
			err := newRelease.Invalidate(ctx, 14)
			wantErr(t, err, imdgo.ErrMapMismatch)
			return err
		}), imdgo.ErrMapMismatch)
	})
}

func TestOnlyTheOutermostScopeWaits(t *testing.T) {
	runRows(t, func(t *testing.T, s *rowService) {
		slowLinks(s.Cluster, 5*time.Millisecond)
		start := time.Now()
		ok(t, s.cache.AroundCommit(ctx, func(ctx context.Context) error {
			for range 500 {
				ok(t, s.cache.AroundCommit(ctx, func(ctx context.Context) error { return s.rows.Invalidate(ctx, "k") }))
			}
			wantResults(t, result(time.Since(start)), "0s")
			awaitStores()
			s.committed.Store(1)
			return nil
		}))
		s.want("k", 1)
	})
}

// Only a rate is reported. So the writes continue until the repeats of the first ones are due.
func TestInvalidationInAFailedNestedScopeCountsOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cache := imdgotest.NewCluster(t, 1).Leader().Cache
		rows := open[string, int](t, cache, "rows")
		write := func(ctx context.Context) error {
			return errors.Join(errRolledBack, rows.Invalidate(ctx, "a", "b"), rows.InvalidateAll(ctx),
				cache.InvalidateTags(ctx, "row/k"))
		}
		nested := func(ctx context.Context) error { return cache.AroundCommit(ctx, write) }
		for range 5 * 72 {
			wantErr(t, cache.AroundCommit(ctx, nested), errRolledBack)
			time.Sleep(200 * time.Millisecond)
		}
		rate := 0.0
		for _, series := range manage.Of(cache).History(time.Now().Add(-10*time.Second), time.Now(), time.Second) {
			for _, p := range series.Points {
				if series.Stat == "invalidations" {
					rate += p.Mean / float64(len(series.Points))
				}
			}
		}
		if rate < 17 || rate > 23 {
			t.Errorf("%.1f invalidations a second, want 20", rate)
		}
	})
}

// A long job wraps a transaction of its own.
func TestFailedInnerScopeIsRepeatedWhileTheOuterRuns(t *testing.T) {
	runRows(t, func(t *testing.T, s *rowService) {
		ok(t, s.cache.AroundCommit(ctx, func(ctx context.Context) error {
			wantErr(t, s.cache.AroundCommit(ctx, func(ctx context.Context) error {
				return errors.Join(errRolledBack, s.rows.Invalidate(ctx, "k"))
			}), errRolledBack)
			awaitStores()
			s.want("k", 0)
			s.committed.Store(1)
			time.Sleep(61 * time.Second)
			s.want("k", 1)
			return nil
		}))
	})
}

func TestCloseCancelsARefreshInAScope(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cache := imdgotest.NewCluster(t, 1).Leader().Cache
		reports := open[string, int](t, cache, "reports", imdgo.TTL(time.Hour), imdgo.RefreshAfter(time.Second))
		wantLoad(t, reports, "k", loadValue(1), 1)
		time.Sleep(2 * time.Second)
		wantLoad(t, reports, "k", func(ctx context.Context, _ string) (int, error) {
			return 0, cache.AroundCommit(ctx, func(ctx context.Context) error {
				<-ctx.Done()
				return ctx.Err()
			})
		}, 1)
		awaitStores()
		ok(t, cache.Close())
	})
}

func TestNonTransactionalMapIsCachedButSeesNoTransaction(t *testing.T) {
	runRows(t, func(t *testing.T, s *rowService) {
		for _, kind := range rowKinds {
			m := openRows(t, s.cache, kind, kind, imdgo.NonTransactional())
			before := s.queries.Load()
			s.failWrite(func(ctx context.Context) error {
				s.wantOn(withUncommitted(ctx, 7), m, "k", 0)
				awaitStores()
				s.wantOn(ctx, m, "k", 0)
				return nil
			})
			wantResults(t, result(s.queries.Load()-before), "1")
		}
	})
}

// The load of a row needs a token, and that of the token needs a setting from the database.
func TestNonTransactionalMapIsCachedBetweenTwoOthers(t *testing.T) {
	runRows(t, func(t *testing.T, s *rowService) {
		tokens := openRows(t, s.cache, "invalidation", "tokens", imdgo.NonTransactional())
		issued := 0
		issue := func(ctx context.Context, _ string) (int, error) {
			issued++
			return s.rows.GetOrLoad(ctx, "setting", s.load)
		}
		getToken := func(ctx context.Context, _ string) (int, error) { return tokens.GetOrLoad(ctx, "token", issue) }
		s.failWrite(func(ctx context.Context) error {
			for range 3 {
				token, err := s.rows.GetOrLoad(withUncommitted(ctx, 7), "k", getToken)
				wantResults(t, result(token, err, issued), "0 <nil> 1")
			}
			return nil
		})
		s.want("setting", 0)
	})
}

func TestLateCommitOfAnImportLeavesNoRowStale(t *testing.T) {
	testtier.Long(t)
	runRows(t, func(t *testing.T, s *rowService) {
		const importRows = 60_000
		last := strconv.Itoa(importRows - 1)
		write := func(ctx context.Context) error {
			for id := range importRows {
				ok(t, s.rows.Invalidate(ctx, strconv.Itoa(id)))
			}
			return errRolledBack
		}
		for range 3 { // the error passes through three scopes
			inner := write
			write = func(ctx context.Context) error { return s.cache.AroundCommit(ctx, inner) }
		}
		wantErr(t, write(ctx), errRolledBack)
		s.failWrite(func(ctx context.Context) error { return s.rows.Invalidate(ctx, "k") })
		s.want(last, 0)
		s.want("k", 0)
		s.committed.Store(1)
		time.Sleep(62 * time.Second)
		s.want(last, 1)
		s.want("k", 1)
	})
}

func TestScopeOfAClientCombinesItsInvalidations(t *testing.T) {
	t.Parallel()
	runRowKinds(t, func(t *testing.T, s *rowService) {
		client := newClient(t, s.Cluster)
		rows := openRows(t, client, s.kind, "rows", rowTags)
		for _, name := range threeNodes {
			s.Delay("job", name, time.Millisecond)
		}
		for i, invalidate := range []func(context.Context, string) error{
			func(ctx context.Context, key string) error { return rows.Invalidate(ctx, key) },
			func(ctx context.Context, key string) error { return client.InvalidateTags(ctx, "row/"+key) },
		} {
			wantFasterThan(t, 200*time.Millisecond, func() {
				ok(t, client.AroundCommit(ctx, func(ctx context.Context) error {
					for _, key := range append(manyKeys("other", 2000), "k") {
						ok(t, invalidate(ctx, key))
					}
					s.committed.Add(1)
					return nil
				}))
			})
			awaitStores() // nothing waits for the replicas of a partition
			s.want("k", i+1)
			awaitStores()
		}
	})
}
