package integration

// This file tests GetOrLoad when a load or its store is late.

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// loadAtOnce returns a load function that takes no time.
func loadAtOnce(v int) func(context.Context, string) (int, error) {
	return func(context.Context, string) (int, error) { return v, nil }
}

// withQuickLoads runs test on a follower of three nodes, whose loads of the map m take no lease.
func withQuickLoads(t *testing.T, name string, test func(t *testing.T, s *fixture, node string, m mapOf[int]),
	opts ...imdgo.MapOption) {
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			s := &fixture{name: "m", log: new(lockedBuffer)}
			s.start(t)
			defer s.Heal()
			node := s.Followers()[0].Name
			m := openOn[int](t, s, node, opts...)
			for _, key := range manyKeys("warm-up", 20) {
				wantLoad(t, m, key, loadAtOnce(0), 0)
			}
			time.Sleep(time.Second)
			test(t, s, node, m)
		})
	})
}

func TestTTLCountsFromTheLoad(t *testing.T) {
	t.Parallel()
	// A token is its own expiry time, in milliseconds since the start of a synctest bubble.
	start := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)
	remaining := func(_ string, token int) time.Duration {
		return time.Duration(token)*time.Millisecond - time.Since(start)
	}
	issue := func(context.Context, string) (int, error) { return int(time.Since(start).Milliseconds()) + 20_000, nil }
	for name, delayStore := range map[string]func(s *fixture, node string){
		"the leader is lost": func(s *fixture, _ string) { s.Isolate(s.Leader().Name) },
		"the node is cut off": func(s *fixture, node string) {
			s.Isolate(node)
			time.AfterFunc(5*time.Second, s.Heal)
		},
	} {
		withQuickLoads(t, name, func(t *testing.T, s *fixture, node string, m mapOf[int]) {
			delayStore(s, node)
			token, err := m.GetOrLoad(ctx, "k", issue)
			ok(t, err)
			time.Sleep(remaining("k", token) - time.Second)
			wantLoad(t, m, "k", issue, token)
			time.Sleep(time.Second + 2*maxLateExpiry)
			wantLoad(t, m, "k", loadAtOnce(token+20_000), token+20_000)
		}, imdgo.TTLFunc(remaining))
	}
	withQuickLoads(t, "it ends before the store", func(t *testing.T, s *fixture, node string, m mapOf[int]) {
		s.Isolate(node)
		wantLoad(t, m, "k", loadAtOnce(1), 1)
		time.Sleep(3 * time.Second)
		s.Heal()
		for range 80 {
			wantLoad(t, m, "k", loadAtOnce(2), 2)
			time.Sleep(100 * time.Millisecond)
		}
	}, imdgo.TTL(2*time.Second))
}

// A query that an invalidation has overtaken ends while the store of its successor is pending.
func TestOvertakenLoadDoesNotHideThePendingValue(t *testing.T) {
	withQuickLoads(t, "", func(t *testing.T, _ *fixture, _ string, m mapOf[int]) {
		time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second + time.Millisecond))) // stores have left
		release := make(chan struct{})
		var overtaken sync.WaitGroup
		overtaken.Go(func() {
			_, _ = m.GetOrLoad(ctx, "k", func(context.Context, string) (int, error) {
				<-release
				return 100, nil
			})
		})
		synctest.Wait()
		ok(t, m.Invalidate(ctx, "k"))
		wantLoad(t, m, "k", loadAtOnce(200), 200)
		close(release)
		overtaken.Wait()
		time.Sleep(time.Millisecond)
		wantResults(t,
			result(m.(*imdgo.Map[string, int]).Get("k")), result(200, true),
			result(m.Increment(ctx, "k", 1)), result(201, nil))
	})
}

// One hot key is read 200 times a second on each node, while its query is slower than the callers' deadline.
func TestSlowQueryIsNotMultiplied(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		nodes           int
		query, deadline time.Duration
	}{
		{1, 2 * time.Second, 100 * time.Millisecond},
		{3, 2 * time.Second, 100 * time.Millisecond},
		{3, 5 * time.Second, time.Second},
	} {
		forEachKind(t, fmt.Sprint(tt), func(t *testing.T, s *fixture) {
			if tt.nodes > 1 {
				testtier.Long(t)
			}
			s.Cluster = imdgotest.NewCluster(t, tt.nodes)
			var maps []mapOf[int]
			for _, n := range s.Nodes() {
				m := openOn[int](t, s, n.Name)
				ok(t, m.Delete(ctx, "other"))
				maps = append(maps, m)
			}
			var queries atomic.Int32
			query := func(context.Context, string) (int, error) { // the database does not stop a canceled query
				queries.Add(1)
				time.Sleep(tt.query)
				return 1, nil
			}
			var callers sync.WaitGroup
			for start := time.Now(); time.Since(start) < tt.query*3/2; time.Sleep(5 * time.Millisecond) {
				for _, m := range maps {
					callers.Go(func() { _, _ = m.GetOrLoad(ctxWithin(tt.deadline), "k", query) })
				}
			}
			callers.Wait()
			time.Sleep(tt.query)
			atMost(t, "queries", int(queries.Load()), 8*tt.nodes)
			wantLoad(t, maps[0], "k", loadAtOnce(2), 1)
		})
	}
}

// Three queries in a row hang on dead connections. The next caller has a working one.
func TestCallerLoadsAfterThreeHungQueries(t *testing.T) {
	withQuickLoads(t, "", func(t *testing.T, _ *fixture, _ string, m mapOf[int]) {
		const deadline = 200 * time.Millisecond
		for range 3 {
			hang(t, m, deadline)
		}
		wantResults(t, result(m.GetOrLoad(ctxWithin(deadline), "k", loadAtOnce(1))), result(1, nil))
	})
}

// hang starts a call whose function ignores its context until the test ends. It returns at the call's deadline.
func hang(t *testing.T, m mapOf[int], deadline time.Duration) {
	go m.GetOrLoad(ctxWithin(deadline), "k", func(context.Context, string) (int, error) {
		<-t.Context().Done()
		return 0, nil
	})
	time.Sleep(deadline)
}

// The missing row is never cached, so each caller needs a query of its own beside the hung one.
func TestQuickRetriesDoNotBackOff(t *testing.T) {
	withQuickLoads(t, "", func(t *testing.T, _ *fixture, _ string, m mapOf[int]) {
		const deadline = 200 * time.Millisecond
		hang(t, m, deadline)
		noRow := func(context.Context, string) (int, error) { return 0, imdgo.ErrNotFound }
		for range 10 {
			_, err := m.GetOrLoad(ctxWithin(deadline), "k", noRow)
			wantErr(t, err, imdgo.ErrNotFound)
		}
	})
}

// The fourth query starts after 3.5 s, so the back-off ends after 7 s. The last caller is late by then.
func TestWaitingCallerLoadsWhenTheBackOffEnds(t *testing.T) {
	withQuickLoads(t, "", func(t *testing.T, _ *fixture, _ string, m mapOf[int]) {
		start := time.Now()
		go m.GetOrLoad(ctxWithin(time.Minute), "k", new(hangingSource).load)
		time.Sleep(time.Second)
		for range 3 {
			hang(t, m, time.Second)
		}
		wantResults(t,
			result(m.GetOrLoad(ctxWithin(5*time.Second), "k", loadAtOnce(1))), result(1, nil),
			time.Since(start).String(), "7s")
	})
}
