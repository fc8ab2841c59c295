package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// hangingSource is a data source whose queries run until they are canceled.
type hangingSource struct{ running atomic.Int32 }

func (s *hangingSource) load(ctx context.Context, _ string) (int, error) {
	s.running.Add(1)
	defer s.running.Add(-1)
	<-ctx.Done()
	return 0, ctx.Err()
}

func TestOneHangingQueryFailsOneCall(t *testing.T) {
	t.Parallel()
	runOnAllNodes(t, "", func(t *testing.T, _ *fixture, m [3]mapOf[int]) {
		_, err := m[0].GetOrLoad(ctxWithin(time.Second), "k", new(hangingSource).load)
		wantErr(t, err, imdgo.ErrTimeout)
		db := countingSource{latency: 5 * time.Millisecond}
		for _, m := range m {
			wantResults(t, result(m.GetOrLoad(ctxWithin(time.Second), "k", db.load)), "1 <nil>")
		}
	})
}

// Two nodes have a hanging source, and one of them takes the lease.
func TestHangingSourcesFailNoCallsOnHealthyNodes(t *testing.T) {
	t.Parallel()
	runOnAllNodes(t, "", func(t *testing.T, _ *fixture, m [3]mapOf[int]) {
		db := countingSource{latency: 10 * time.Millisecond}
		var callers sync.WaitGroup
		for range 10 {
			for _, m := range m[:2] {
				callers.Go(func() { _, _ = m.GetOrLoad(ctxWithin(time.Second), "k", new(hangingSource).load) })
				time.Sleep(50 * time.Millisecond)
			}
			callers.Go(func() {
				wantResults(t, result(m[2].GetOrLoad(ctxWithin(time.Second), "k", db.load)), "1 <nil>")
			})
			time.Sleep(50 * time.Millisecond)
		}
		callers.Wait()
		db.wantQueries(t, 1)
	})
}

func TestHangingQueriesAreCanceled(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	runOnAllNodes(t, "", func(t *testing.T, _ *fixture, m [3]mapOf[int]) {
		var sources [3]hangingSource
		var callers sync.WaitGroup
		for i := range 3 * 150 {
			timeout := time.Duration(1+i%4) * 300 * time.Millisecond
			callers.Go(func() { _, _ = m[i%3].GetOrLoad(ctxWithin(timeout), "k", sources[i%3].load) })
			time.Sleep(time.Second / 30)
		}
		callers.Wait()
		for i := range sources {
			atMost(t, "queries of a node without callers", sources[i].running.Load(), 0)
		}
	})
}

// The source is healthy, and its query takes less than two thirds of the callers' time.
func TestShortDeadlineWhileTheLeaderIsLost(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	runOnAllNodes(t, "", func(t *testing.T, s *fixture, m [3]mapOf[int]) {
		follower := handleOn(m, s.Followers()[0])
		s.Isolate(s.Leader().Name)
		defer s.Heal()
		var callers sync.WaitGroup
		for i := range 50 {
			for _, timeout := range []time.Duration{50 * time.Millisecond, 250 * time.Millisecond, 2 * time.Second} {
				callers.Go(func() {
					db := countingSource{latency: timeout * 6 / 10}
					_, err := follower.GetOrLoad(ctxWithin(timeout), fmt.Sprint(i, "/", timeout), db.load)
					if err != nil {
						t.Errorf("call %d, with a timeout of %v: %v", i, timeout, err)
					}
				})
			}
			time.Sleep(50 * time.Millisecond)
		}
		callers.Wait()
	})
}

// reading returns a load function that returns the value of another key of m.
func reading(m mapOf[int], key string,
	load func(context.Context, string) (int, error)) func(context.Context, string) (int, error) {
	return func(ctx context.Context, _ string) (int, error) { return m.GetOrLoad(ctx, key, load) }
}

func TestNestedCallTakesTheTimesOfItsOuterCaller(t *testing.T) {
	t.Parallel()
	runOnAllNodes(t, "to load for itself", func(t *testing.T, _ *fixture, m [3]mapOf[int]) {
		go m[2].GetOrLoad(ctxWithin(time.Second), "price", new(hangingSource).load)
		settle()
		db := countingSource{latency: 400 * time.Millisecond}
		page := reading(m[0], "price", db.load)
		wantResults(t, result(m[0].GetOrLoad(ctxWithin(time.Second), "page", page)), "1 <nil>")
	})
	runOnAllNodes(t, "to time out", func(t *testing.T, _ *fixture, m [3]mapOf[int]) {
		db := countingSource{latency: 12 * time.Second}
		page := reading(m[0], "price", db.load)
		wantResults(t, result(m[0].GetOrLoad(ctxWithin(time.Minute), "page", page)), "1 <nil>")
	})
}

func TestTwoHangingNestedQueriesFailTwoCalls(t *testing.T) {
	t.Parallel()
	runOnAllNodes(t, "", func(t *testing.T, _ *fixture, m [3]mapOf[int]) {
		for _, page := range []string{"home", "offers"} {
			_, err := m[0].GetOrLoad(ctxWithin(time.Second), page, reading(m[0], "price", new(hangingSource).load))
			wantErr(t, err, imdgo.ErrTimeout)
		}
		page := reading(m[0], "price", new(countingSource).load)
		wantResults(t, result(m[0].GetOrLoad(ctxWithin(time.Second), "offers", page)), "1 <nil>")
	})
}

// The source is healthy, and the ten queries take half of the caller's time.
func TestManyNestedCallsWhileTheLeaderIsLost(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	runOnAllNodes(t, "", func(t *testing.T, s *fixture, m [3]mapOf[int]) {
		follower := handleOn(m, s.Followers()[0])
		s.Isolate(s.Leader().Name)
		defer s.Heal()
		db := countingSource{latency: 20 * time.Millisecond}
		_, err := follower.GetOrLoad(ctxWithin(400*time.Millisecond), "page",
			func(ctx context.Context, _ string) (int, error) {
				for i := range 10 {
					_, err := follower.GetOrLoad(ctx, fmt.Sprint("price", i), db.load)
					if err != nil {
						return 0, err
					}
				}
				return 1, nil
			})
		ok(t, err)
	})
}

// A caller loads for itself after 500 ms, and the callers that have arrived on its node by then rely on that load. So
// each node adds one query to the first.
func TestSlowSourceCausesNoStampede(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	for _, latency := range []time.Duration{600 * time.Millisecond, 900 * time.Millisecond} {
		runOnAllNodes(t, latency.String(), func(t *testing.T, _ *fixture, m [3]mapOf[int]) {
			db := countingSource{latency: latency}
			var callers sync.WaitGroup
			for i := range 150 {
				callers.Go(func() {
					_, err := m[i%3].GetOrLoad(ctxWithin(time.Second), "k", db.load)
					if err != nil {
						t.Errorf("call %d: %v", i, err)
					}
				})
				time.Sleep(10 * time.Millisecond)
			}
			callers.Wait()
			db.wantQueries(t, 1+len(m))
		})
	}
}

func TestKeyWithoutALoadGoesToAWaiter(t *testing.T) {
	t.Parallel()
	// Another node is loading the root, so the function of the batch receives only the child, and looks the root up.
	runOnAllNodes(t, "that the batch itself has nested", func(t *testing.T, _ *fixture, m [3]mapOf[int]) {
		go m[1].GetOrLoad(ctx, "root", func(context.Context, string) (int, error) {
			time.Sleep(queryTime)
			return 0, errors.New("connection reset")
		})
		time.Sleep(queryTime / 2)
		load := func(ctx context.Context, missing []string) (map[string]int, error) {
			if slices.Contains(missing, "root") {
				return valuesFor(missing, 1), nil
			}
			root, err := m[0].GetOrLoad(ctx, "root", new(countingSource).load)
			return valuesFor(missing, root), err
		}
		wantFasterThan(t, queryTime, func() {
			values, err := m[0].GetOrLoadMany(ctx, []string{"root", "child"}, load)
			wantResults(t, result(values, err), "map[child:1 root:1] <nil>")
		})
	})
	runOnAllNodes(t, "while a batch loads other keys", func(t *testing.T, _ *fixture, m [3]mapOf[int]) {
		go m[1].GetOrLoad(ctx, "tea", (&countingSource{latency: queryTime}).load)
		time.Sleep(queryTime / 4)
		go m[0].GetOrLoadMany(ctx, []string{"tea", "milk"}, (&countingSource{latency: 5 * time.Second}).loadMany)
		time.Sleep(queryTime / 4)
		ok(t, m[1].Invalidate(ctx, "tea")) // discards the other node's load
		time.Sleep(queryTime)
		wantFasterThan(t, queryTime/2, func() { wantLoad(t, m[0], "tea", new(countingSource).load, 1) })
	})
}
