package integration

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

var errRolledBack = errors.New("rolled back")

// rowCache is what the three kinds of map have in common.
type rowCache interface {
	GetOrLoad(context.Context, string, func(context.Context, string) (int, error), ...imdgo.WriteOption) (int, error)
	Invalidate(context.Context, ...string) error
	InvalidateAll(context.Context) error
}

// A rowService is three instances in front of a database that has one value for all rows. All have cached the value 0
// under "k", with the tag "row/k". n1 writes.
type rowService struct {
	*imdgotest.Cluster
	t     *testing.T
	kind  string
	maps  []rowCache
	cache *imdgo.Cache // of n1
	rows  rowCache     // of n1

	committed, queries atomic.Int64
}

type uncommittedKey struct{}

// withUncommitted returns the context of a transaction that has written value.
func withUncommitted(ctx context.Context, value int) context.Context {
	return context.WithValue(ctx, uncommittedKey{}, value)
}

var rowTags = imdgo.TagsFunc(func(key string, _ int) []string { return []string{"row/" + key} })

func openRows(t *testing.T, cache *imdgo.Cache, kind, name string, opts ...imdgo.MapOption) rowCache {
	switch kind {
	case "partitioned":
		return openPartitioned[int](t, cache, name, opts...)
	case "invalidation":
		m, err := imdgo.OpenInvalidationMap[string, int](cache, name, opts...)
		ok(t, err)
		return m
	}
	return open[string, int](t, cache, name, opts...)
}

var rowKinds = []string{"replicated", "partitioned", "invalidation"}

func runRowKind(t *testing.T, kind string, test func(*testing.T, *rowService)) {
	synctest.Test(t, func(t *testing.T) {
		s := &rowService{Cluster: imdgotest.NewCluster(t, 3), t: t, kind: kind}
		for _, name := range threeNodes {
			s.maps = append(s.maps, openRows(t, s.Node(name).Cache, kind, "rows", rowTags))
		}
		s.cache = s.Node("n1").Cache
		s.rows = s.maps[0]
		s.want("k", 0)
		time.Sleep(2 * time.Second)
		s.want("k", 0)
		test(t, s)
	})
}

func runRows(t *testing.T, test func(*testing.T, *rowService)) {
	t.Parallel()
	runRowKind(t, "replicated", test)
}

func runRowKinds(t *testing.T, test func(*testing.T, *rowService)) {
	for _, kind := range rowKinds {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			runRowKind(t, kind, test)
		})
	}
}

func (s *rowService) load(ctx context.Context, _ string) (int, error) {
	s.queries.Add(1)
	if v, found := ctx.Value(uncommittedKey{}).(int); found {
		return v, nil
	}
	return int(s.committed.Load()), nil
}

func (s *rowService) wantOn(ctx context.Context, m rowCache, key string, want int) {
	s.t.Helper()
	if got, err := m.GetOrLoad(ctx, key, s.load); got != want || err != nil {
		s.t.Errorf("GetOrLoad(%q) = %d, %v, want %d", key, got, err, want)
	}
}

// want reads key on all instances.
func (s *rowService) want(key string, want int) {
	s.t.Helper()
	for _, m := range s.maps {
		s.wantOn(ctx, m, key, want)
	}
}

// wantCached is want for "k", without a query.
func (s *rowService) wantCached(want int) {
	s.t.Helper()
	before := s.queries.Load()
	s.want("k", want)
	if n := s.queries.Load() - before; n != 0 {
		s.t.Errorf("%d queries, want none", n)
	}
}

// failWrite runs a write that calls invalidate, and fails with an error that does not look like a timeout.
func (s *rowService) failWrite(invalidate func(context.Context) error) {
	s.t.Helper()
	wantErr(s.t, s.cache.AroundCommit(ctx, func(ctx context.Context) error {
		ok(s.t, invalidate(ctx))
		return errRolledBack
	}), errRolledBack)
}

func TestInvalidationsInAScopeFollowItsCommit(t *testing.T) {
	t.Parallel()
	runRowKinds(t, func(t *testing.T, s *rowService) {
		for old, invalidate := range []func(context.Context) error{
			func(ctx context.Context) error { return s.rows.Invalidate(ctx, "k") },
			s.rows.InvalidateAll,
			func(ctx context.Context) error { return s.cache.InvalidateTags(ctx, "row/k") },
		} {
			ok(t, s.cache.AroundCommit(ctx, func(ctx context.Context) error {
				ok(t, invalidate(ctx))
				awaitStores()
				s.want("k", old) // caches the old row again
				awaitStores()
				s.wantCached(old)
				s.committed.Add(1)
				return nil
			}))
			if _, isPartitioned := s.rows.(*imdgo.PartitionedMap[string, int]); isPartitioned {
				time.Sleep(100 * time.Millisecond) // its replicas may lag
			}
			s.want("k", old+1)
		}
	})
}

func TestUncommittedRowStaysInItsScope(t *testing.T) {
	t.Parallel()
	runRowKinds(t, func(t *testing.T, s *rowService) {
		late := make(chan error, 1)
		s.failWrite(func(scope context.Context) error {
			tx := withUncommitted(context.WithoutCancel(scope), 7)
			s.wantOn(tx, s.rows, "k", 7)
			s.wantOn(tx, s.rows, "new", 7)
			if m, isBatched := s.rows.(mapOf[int]); isBatched {
				load := func(_ context.Context, keys []string) (map[string]int, error) {
					return valuesFor(keys, 7), nil
				}
				values, err := m.GetOrLoadMany(tx, []string{"k"}, load)
				wantResults(t, result(values, err), "map[k:7] <nil>")
			}
			go func() {
				_, err := s.rows.GetOrLoad(tx, "late", loadValue(7))
				late <- err
			}()
			synctest.Wait()
			s.wantOn(ctx, s.rows, "late", 0) // does not share the transaction's load
			return nil
		})
		ok(t, <-late)
		awaitStores()
		for _, key := range []string{"k", "new", "late"} {
			s.want(key, 0)
		}
	})
}

// The entry is due, and the load function has captured the transaction. A refresh would publish its row.
func TestScopeStartsNoRefresh(t *testing.T) {
	testtier.Long(t)
	runRows(t, func(t *testing.T, s *rowService) {
		for _, kind := range rowKinds {
			m := openRows(t, s.cache, kind, kind, imdgo.TTL(time.Hour), imdgo.RefreshAfter(5*time.Second))
			s.wantOn(ctx, m, "k", 0)
			time.Sleep(10 * time.Second)
			s.failWrite(func(ctx context.Context) error {
				_, err := m.GetOrLoad(ctx, "k", loadValue(7))
				return err
			})
			time.Sleep(time.Second)
			s.wantOn(ctx, m, "k", 0)
		}
	})
}

func TestScopeInvalidatesAfterAPanic(t *testing.T) {
	runRows(t, func(t *testing.T, s *rowService) {
		defer func() {
			wantResults(t, result(recover()), "boom")
			s.want("k", 1)
		}()
		ok(t, s.cache.AroundCommit(ctx, func(ctx context.Context) error {
			ok(t, s.rows.Invalidate(ctx, "k"))
			s.committed.Store(1)
			panic("boom")
		}))
	})
}

// Either scope may contain the commit.
func TestEachScopeAroundAnInvalidationSendsIt(t *testing.T) {
	runRows(t, func(t *testing.T, s *rowService) {
		ok(t, s.cache.AroundCommit(ctx, func(ctx context.Context) error {
			ok(t, s.cache.AroundCommit(ctx, func(ctx context.Context) error {
				s.committed.Store(1)
				return s.rows.Invalidate(ctx, "k")
			}))
			s.wantOn(context.Background(), s.rows, "k", 1)
			awaitStores() // only the outermost call waits for the other instances
			s.want("k", 1)
			s.committed.Store(2)
			return nil
		}))
		s.want("k", 2)
	})
}

func TestInvalidationsOfAScopeShareOneWait(t *testing.T) {
	runRows(t, func(t *testing.T, s *rowService) {
		slowLinks(s.Cluster, 5*time.Millisecond)
		invalidate := func(ctx context.Context) error {
			for i := range 10 {
				ok(t, s.rows.Invalidate(ctx, strconv.Itoa(i)))
				ok(t, s.cache.InvalidateTags(ctx, "row/k"))
			}
			return nil
		}
		start := time.Now()
		ok(t, invalidate(ctx))
		apart := time.Since(start)
		s.want("k", 0)
		s.committed.Store(1)
		wantFasterThan(t, apart/10, func() { ok(t, s.cache.AroundCommit(ctx, invalidate)) })
		s.want("k", 1)
	})
}

func TestContextThatOutlivesItsScopeIsOrdinary(t *testing.T) {
	runRows(t, func(t *testing.T, s *rowService) {
		var kept context.Context
		ok(t, s.cache.AroundCommit(ctx, func(ctx context.Context) error {
			kept = ctx
			return nil
		}))
		wantErr(t, kept.Err(), context.Canceled)
		kept = context.WithoutCancel(kept)
		ok(t, s.cache.AroundCommit(ctx, func(context.Context) error { // keeps another scope open
			s.committed.Store(1)
			s.wantOn(kept, s.rows, "k", 0)
			ok(t, s.rows.Invalidate(kept, "k"))
			s.want("k", 1)
			return nil
		}))
	})
}

func TestScopeOutlastsItsRequestByFiveSeconds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cache := newSingleNode(t)
		canceled, cancel := context.WithCancel(within(t, time.Hour))
		time.AfterFunc(time.Second, cancel)
		hang := func(request context.Context) string {
			start := time.Now()
			err := cache.AroundCommit(request, func(ctx context.Context) error {
				<-ctx.Done()
				return ctx.Err()
			})
			return fmt.Sprint(time.Since(start), " ", err)
		}
		wantResults(t,
			hang(canceled), "6s context canceled",
			hang(canceled), "0s starting a database write: imdgo: context canceled",
			hang(within(t, time.Second)), "6s context deadline exceeded")
		hangWithin := func(ctx context.Context) (string, error) {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			return hang(ctx), nil
		}
		ok(t, cache.AroundCommit(ctx, func(ctx context.Context) error {
			wantResults(t, result(hangWithin(ctx)), "1s context deadline exceeded<nil>")
			return nil
		}))
		got, err := open[string, string](t, cache, "m").GetOrLoad(ctx, "k",
			func(ctx context.Context, _ string) (string, error) { return hangWithin(ctx) })
		wantResults(t, result(got, err), "1s context deadline exceeded<nil>")
	})
}

func TestFailedScopeRepeatsTagsUnlessASessionMayHaveThem(t *testing.T) {
	runRows(t, func(t *testing.T, s *rowService) {
		carts := open[string, int](t, s.cache, "carts", imdgo.NoEviction)
		s.failWrite(func(ctx context.Context) error {
			return errors.Join(s.cache.InvalidateTags(ctx, "row/k"), carts.InvalidateAll(ctx))
		})
		ok(t, carts.Set(ctx, "ada", 1))
		s.want("k", 0)
		s.committed.Store(1)
		time.Sleep(61 * time.Second)
		s.want("k", 1)
		wantResults(t, readLatest(carts, "ada"), "1")
	})
}

func TestFailedScopeSparesLaterSessions(t *testing.T) {
	runRows(t, func(t *testing.T, s *rowService) {
		sessions := open[string, int](t, s.cache, "sessions", imdgo.Authoritative(), rowTags)
		ok(t, sessions.SetMany(ctx, map[string]int{"ada": 1, "bob": 1}))
		s.failWrite(func(ctx context.Context) error {
			ok(t, sessions.Invalidate(ctx, "bob"))
			wantResults(t, readLatest(sessions, "bob"), "nothing") // an Authoritative map ignores the scope
			return errors.Join(s.rows.Invalidate(ctx, "k"), s.cache.InvalidateTags(ctx, "row/ada"))
		})
		wantResults(t, readLatest(sessions, "ada"), "nothing")
		ok(t, sessions.SetMany(ctx, map[string]int{"ada": 2, "bob": 2}))
		s.want("k", 0)
		time.Sleep(59 * time.Second)
		s.wantCached(0)
		s.committed.Store(1)
		time.Sleep(2 * time.Second)
		s.want("k", 1)
		wantResults(t, readLatest(sessions, "ada"), "2", readLatest(sessions, "bob"), "2")
	})
}

func TestOnlyAFailedScopeIsRepeatedAndOnlyOnce(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	runRowKinds(t, func(t *testing.T, s *rowService) {
		for late, write := range []func(){
			func() { s.failWrite(s.rows.InvalidateAll) },
			func() {
				defer func() { _ = recover() }()
				s.failWrite(func(ctx context.Context) error { panic(s.rows.Invalidate(ctx, "k")) })
			},
			func() { // the function hides its timeout
				ok(t, s.cache.AroundCommit(within(t, time.Second), func(ctx context.Context) error {
					<-ctx.Done()
					return s.rows.Invalidate(ctx, "k")
				}))
			},
		} {
			write()
			awaitStores()
			s.want("k", late)
			s.committed.Add(1)
			time.Sleep(61 * time.Second)
			s.want("k", late+1)
		}
		ok(t, s.cache.AroundCommit(ctx, func(ctx context.Context) error { return s.rows.Invalidate(ctx, "k") }))
		awaitStores()
		s.want("k", 3)
		time.Sleep(61 * time.Second)
		s.wantCached(3)
	})
}

// While the database is down, every write fails.
func TestRepeatsAreLimitedByTheirMemory(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t)
		m := openOn[int](t, s, "n1")
		fail := func(keys []string) {
			wantErr(t, s.Node("n1").Cache.AroundCommit(ctx, func(ctx context.Context) error {
				return errors.Join(errRolledBack, m.Invalidate(ctx, keys...))
			}), errRolledBack)
		}
		large := manyKeys(fmt.Sprintf("%01000d", 0), 5000)
		for range 3 {
			fail(large)
		}
		wantResults(t, result(s.log.count("invalidations_not_repeated")), "0")
		fail(large)
		wantResults(t, result(s.log.count("invalidations_not_repeated")), "1")
	})
}

// A client has no queue, so it must send the invalidations of a healthy map although those of another have timed out.
func TestScopeOfAClientTimesOutOncePerMap(t *testing.T) {
	runRows(t, func(t *testing.T, s *rowService) {
		client := newClient(t, s.Cluster)
		rows := open[string, int](t, client, "rows", rowTags)
		other := open[string, int](t, client, "other")
		s.Isolate("job")
		time.AfterFunc(11*time.Second, s.Heal)
		wantFasterThan(t, 15*time.Second, func() {
			wantErr(t, client.AroundCommit(ctx, func(ctx context.Context) error {
				s.committed.Store(1)
				return errors.Join(other.Invalidate(ctx, "a"), other.Invalidate(ctx, "b"), rows.Invalidate(ctx, "k"))
			}), context.DeadlineExceeded)
		})
		s.want("k", 1)
	})
}

func TestHitBesideAScopeDoesNotAllocate(t *testing.T) {
	skipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		cache := newSingleNode(t)
		m := open[string, int](t, cache, "m")
		ok(t, m.Set(ctx, "k", 1))
		request := withUncommitted(ctx, 0)
		load := loadValue(2)
		ok(t, cache.AroundCommit(ctx, func(context.Context) error {
			wantNoAllocation := func(ctx context.Context, _ string) (int, error) {
				atMost(t, "allocations", testing.AllocsPerRun(100, func() { _, _ = m.GetOrLoad(ctx, "k", load) }), 0)
				return 0, nil
			}
			_, _ = wantNoAllocation(request, "")
			_, err := m.GetOrLoad(request, "outer", wantNoAllocation) // a nested hit
			return err
		}))
	})
}

// The context has ten layers, as behind a few middlewares. A hit searches it only while a scope is open.
func BenchmarkHitBesideScope(b *testing.B) {
	cache := newSingleNode(b)
	m := open[string, int](b, cache, "m")
	ok(b, m.Set(ctx, "k", 1, imdgo.TTL(time.Hour)))
	type layer int
	request := ctx
	for i := range layer(10) {
		request = context.WithValue(request, i, i)
	}
	load := loadValue(2)
	hit := func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			_, _ = m.GetOrLoad(request, "k", load)
		}
	}
	b.Run("none open", hit)
	ok(b, cache.AroundCommit(ctx, func(context.Context) error {
		b.Run("one open", hit)
		return nil
	}))
}
