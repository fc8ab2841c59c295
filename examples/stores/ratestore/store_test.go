package ratestore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ulule/limiter/v3"
	"github.com/ulule/limiter/v3/drivers/store/tests"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

const maxKeys = 10

// splitStore alternates its writes between two nodes, and reads from a third.
type splitStore struct {
	limiter.Store // the first writer
	second        limiter.Store
	reader        limiter.Store
	turn          atomic.Int64
}

func (a *splitStore) Get(ctx context.Context, key string, rate limiter.Rate) (limiter.Context, error) {
	if a.turn.Add(1)%2 == 0 {
		return a.second.Get(ctx, key, rate)
	}
	return a.Store.Get(ctx, key, rate)
}

func (a *splitStore) Peek(ctx context.Context, key string, rate limiter.Rate) (limiter.Context, error) {
	return a.reader.Peek(ctx, key, rate)
}

// forEachTopology runs a test on one node, and on three. With three, the reader's link to the leader is
// slow, so its replica is stale whenever a write returns.
func forEachTopology(t *testing.T, test func(*testing.T, limiter.Store)) {
	open := func(t *testing.T, node *imdgotest.Node) *Store {
		store, err := New(node.Cache, "requests", maxKeys)
		if err != nil {
			t.Fatal(err)
		}
		return store
	}
	t.Run("one node", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, open(t, imdgotest.NewCluster(t, 1).Leader())) })
	})
	t.Run("three nodes", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 3)
			leader, followers := c.Leader(), c.Followers()
			c.Delay(leader.Name, followers[1].Name, 5*time.Millisecond)
			test(t, &splitStore{Store: open(t, leader), second: open(t, followers[0]), reader: open(t, followers[1])})
		})
	})
}

// These two are the tests that limiter runs for its own stores.
func TestSequentialAccess(t *testing.T) { forEachTopology(t, tests.TestStoreSequentialAccess) }
func TestConcurrentAccess(t *testing.T) { forEachTopology(t, tests.TestStoreConcurrentAccess) }

func TestExactlyTheLimitPassesInEachWindow(t *testing.T) {
	forEachTopology(t, func(t *testing.T, store limiter.Store) {
		rate := limiter.Rate{Limit: 100, Period: time.Minute}
		for range 2 {
			end := time.Now().Add(rate.Period).Unix()
			var passed atomic.Int64
			var requests sync.WaitGroup
			for i := range 300 {
				requests.Go(func() {
					time.Sleep(time.Duration(i/10) * time.Second)
					state, err := store.Get(t.Context(), "ada", rate)
					if err != nil || state.Reset < end-1 || state.Reset > end+1 {
						t.Errorf("got %+v, %v, want a window until %d", state, err, end)
					}
					if !state.Reached {
						passed.Add(1)
					}
				})
			}
			requests.Wait()
			if passed.Load() != rate.Limit {
				t.Errorf("%d requests passed, want %d", passed.Load(), rate.Limit)
			}
			time.Sleep(32 * time.Second) // the window started 29 s ago
		}
	})
}

func TestAFloodOfKeysResetsNoCounter(t *testing.T) {
	forEachTopology(t, func(t *testing.T, store limiter.Store) {
		rate := limiter.Rate{Limit: 3, Period: time.Minute}
		_, err := store.Increment(t.Context(), "ada", 4, rate)
		for i := 0; i < 2*maxKeys && err == nil; i++ {
			_, err = store.Get(t.Context(), fmt.Sprint(i), rate)
		}
		if !errors.Is(err, imdgo.ErrFull) {
			t.Errorf("got %v, want ErrFull", err)
		}
		if state, err := store.Get(t.Context(), "ada", rate); err != nil || !state.Reached {
			t.Errorf("got %+v, %v, want a reached limit", state, err)
		}
	})
}

func TestCanceledRequestIsCounted(t *testing.T) {
	forEachTopology(t, func(t *testing.T, store limiter.Store) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		state, err := store.Get(ctx, "ada", limiter.Rate{Limit: 3, Period: time.Minute})
		if state.Remaining != 2 || err != nil {
			t.Errorf("Get = %+v, %v, want 2 remaining", state, err)
		}
	})
}

// Stored as they are, ten of these keys would fill the cache.
func TestLongKeysTakeNoMoreMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cache := imdgotest.NewCluster(t, 1, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(1<<20))).Leader().Cache
		store, err := New(cache, "requests", 100)
		if err != nil {
			t.Fatal(err)
		}
		for i := range 100 {
			key := fmt.Sprintf("%60000d", i)
			if _, err := store.Get(t.Context(), key, limiter.Rate{Period: time.Minute, Limit: 1}); err != nil {
				t.Fatalf("key %d: %v", i, err)
			}
		}
	})
}
