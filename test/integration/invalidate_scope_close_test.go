package integration

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// writeSlowly starts a write on n1 that commits the value 1 after d, in a nested scope.
func (s *rowService) writeSlowly(d time.Duration) <-chan error {
	done := make(chan error, 1)
	go func() {
		done <- s.cache.AroundCommit(ctx, func(ctx context.Context) error {
			time.Sleep(d)
			s.committed.Store(1)
			return s.cache.AroundCommit(ctx, func(ctx context.Context) error { return s.rows.Invalidate(ctx, "k") })
		})
	}()
	synctest.Wait()
	return done
}

func TestCloseLetsAShortWriteFinish(t *testing.T) {
	runRows(t, func(t *testing.T, s *rowService) {
		done := s.writeSlowly(time.Second)
		ok(t, s.cache.Close())
		ok(t, <-done)
		s.maps = s.maps[1:]
		s.want("k", 1)
		wantErr(t, s.cache.AroundCommit(ctx, func(context.Context) error { return errRolledBack }), imdgo.ErrClosed)
		time.Sleep(testtier.Pick(time.Second, 2*time.Minute))
		s.wantCached(1) // a crash would cause a reload
	})
}

// The drain has failed, the cache stops anyway, and the statement commits afterwards.
func TestStopDuringAWriteCountsAsACrash(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(*imdgo.Cache) error{
		"Close": (*imdgo.Cache).Close,
		"Leave": func(c *imdgo.Cache) error { return c.Leave(ctx) },
	} {
		t.Run(name, func(t *testing.T) {
			if name == "Leave" {
				testtier.Long(t)
			}
			runRows(t, func(t *testing.T, s *rowService) {
				done := s.writeSlowly(8 * time.Second)
				wantFasterThan(t, 4*time.Second, func() { wantErr(t, stop(s.cache), imdgo.ErrTimeout) })
				s.Kill("n1")
				s.maps = s.maps[1:]
				time.Sleep(2 * time.Second)
				s.want("loaded after the exit", 0)
				wantErr(t, <-done, imdgo.ErrClosed)
				time.Sleep(time.Minute)
				s.want("k", 1)
				s.want("loaded after the exit", 1)
			})
		})
	}
}

// Each write either is refused, or has its invalidation applied, whenever Close starts. Some fail or panic.
func TestCloseDuringManyScopes(t *testing.T) {
	runRows(t, func(t *testing.T, s *rowService) {
		const n = 100
		reader := s.maps[1].(*imdgo.Map[string, int])
		ok(t, reader.SetMany(ctx, valuesFor(manyKeys("", n), 1)))
		var writers sync.WaitGroup
		var hasRun [n]bool
		for i := range n {
			writers.Go(func() {
				defer func() { _ = recover() }()
				time.Sleep(time.Duration(i%4) * time.Millisecond)
				err := s.cache.AroundCommit(ctx, func(ctx context.Context) error {
					hasRun[i] = true
					time.Sleep(time.Duration(i%5) * time.Millisecond)
					err := s.rows.Invalidate(ctx, strconv.Itoa(i))
					if i%7 == 0 {
						panic("boom")
					}
					return errors.Join(err, []error{nil, errRolledBack}[i%2])
				})
				if errors.Is(err, imdgo.ErrClosed) == hasRun[i] {
					t.Errorf("write %d returned %v; it has run: %v", i, err, hasRun[i])
				}
			})
		}
		time.Sleep(2 * time.Millisecond)
		ok(t, s.cache.Close())
		writers.Wait()
		settle()
		for i := range n {
			if _, found := reader.Get(strconv.Itoa(i)); found == hasRun[i] {
				t.Errorf("write %d has run: %v; its entry is found: %v", i, hasRun[i], found)
			}
		}
	})
}

// The scope belongs to one cache, and the map to another, which closes first.
func TestCloseSendsTheRepeatsOfAnotherCachesScope(t *testing.T) {
	runRows(t, func(t *testing.T, s *rowService) {
		wantErr(t, newSingleNode(t).AroundCommit(ctx, func(ctx context.Context) error {
			return errors.Join(errRolledBack, s.rows.Invalidate(ctx, "k"))
		}), errRolledBack)
		s.want("k", 0)
		s.committed.Store(1)
		ok(t, s.cache.Close())
		s.maps = s.maps[1:]
		s.want("k", 1)
	})
}
