// Package ratestore keeps the counters of github.com/ulule/limiter in imdgo, so that a limit holds
// for all instances of a service together. Copy this file into your program.
//
//	store, err := ratestore.New(cache, "logins", 100_000)
//	logins := limiter.New(store, limiter.Rate{Limit: 10, Period: time.Minute})
//
// The middlewares of limiter panic if their store fails. Pass them WithErrorHandler, and decide
// there whether the request may pass.
package ratestore

import (
	"context"
	"errors"
	"time"

	"github.com/ulule/limiter/v3"
	"github.com/ulule/limiter/v3/drivers/store/common"

	"github.com/inelpandzic/imdgo"
)

// Store implements [limiter.Store]. While the cluster has no majority, its methods wait until their
// context ends or the time of [imdgo.WithTimeout] has passed, and fail.
type Store struct {
	counters *imdgo.Map[string, int64]
}

var _ limiter.Store = (*Store)(nil)

// New opens the map with this name. Give each limiter a name of its own. If maxKeys keys have
// counters, further keys fail with [imdgo.ErrFull], so a flood of keys resets nobody's counter.
func New(cache *imdgo.Cache, name string, maxKeys int) (*Store, error) {
	counters, err := imdgo.OpenMap[string, int64](cache, name, imdgo.NoEviction, imdgo.MaxEntries(maxKeys))
	if err != nil {
		return nil, err
	}
	return &Store{counters}, nil
}

// Get counts one request.
func (s *Store) Get(ctx context.Context, key string, rate limiter.Rate) (limiter.Context, error) {
	return s.Increment(ctx, key, 1, rate)
}

// Increment counts n requests. The first request of a key begins its window, because a counter
// keeps its deadline.
func (s *Store) Increment(ctx context.Context, key string, n int64, rate limiter.Rate) (limiter.Context, error) {
	count, err := s.counters.Increment(ctx, key, n, imdgo.TTL(rate.Period))
	if err != nil {
		return limiter.Context{}, err
	}
	left, _ := s.counters.TTL(key) // 0 if the window has just ended
	return state(rate, count, time.Now().Add(left)), nil
}

// Peek returns the state of a key, with the requests of all instances, and counts nothing.
func (s *Store) Peek(ctx context.Context, key string, rate limiter.Rate) (limiter.Context, error) {
	counter, err := s.counters.GetEntry(ctx, key, imdgo.Linearizable)
	if errors.Is(err, imdgo.ErrNotFound) {
		return state(rate, 0, time.Now().Add(rate.Period)), nil
	} else if err != nil {
		return limiter.Context{}, err
	}
	return state(rate, counter.Value, counter.ExpiresAt), nil
}

// Reset forgets the requests of a key.
func (s *Store) Reset(ctx context.Context, key string, rate limiter.Rate) (limiter.Context, error) {
	if err := s.counters.Delete(ctx, key); err != nil {
		return limiter.Context{}, err
	}
	return state(rate, 0, time.Now().Add(rate.Period)), nil
}

func state(rate limiter.Rate, count int64, end time.Time) limiter.Context {
	return common.GetContextFromState(time.Now(), rate, end, count)
}
