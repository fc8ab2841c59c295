// Package ratestore is an imdgo-backed store for github.com/ulule/limiter, which enforces a rate
// limit across all instances of a service. It is an example, meant to be copied into your program.
//
//	store, err := ratestore.New(cache, "logins", 100_000)
//	logins := limiter.New(store, limiter.Rate{Limit: 10, Period: time.Minute})
//
// By default, limiter's middleware panics when its store returns an error. Use the middleware's
// WithErrorHandler option to decide whether such requests are allowed or denied.
package ratestore

import (
	"context"
	"crypto/sha256"
	"errors"
	"time"

	"github.com/ulule/limiter/v3"
	"github.com/ulule/limiter/v3/drivers/store/common"

	"github.com/inelpandzic/imdgo"
)

// Store implements [limiter.Store]. While the cluster has no quorum, its methods return errors.
type Store struct {
	counters *imdgo.Map[[sha256.Size]byte, int64]
}

var _ limiter.Store = (*Store)(nil)

// New returns a Store that keeps its counters in the named map. Each limiter needs its own map.
//
// Counters are never evicted, so a flood of new keys cannot reset existing limits. Once the map
// holds maxKeys counters, requests for new keys fail with [imdgo.ErrFull]. So count addresses or
// authenticated users, and not names that a stranger can invent.
func New(cache *imdgo.Cache, name string, maxKeys int) (*Store, error) {
	counters, err := imdgo.OpenMap[[sha256.Size]byte, int64](cache, name,
		imdgo.SchemaVersion(1), imdgo.NoEviction, imdgo.MaxEntries(maxKeys))
	if err != nil {
		return nil, err
	}
	return &Store{counters}, nil
}

// Get counts one request for key and returns the resulting state of its limit.
func (s *Store) Get(ctx context.Context, key string, rate limiter.Rate) (limiter.Context, error) {
	return s.Increment(ctx, key, 1, rate)
}

// Increment counts n requests for key and returns the resulting state of its limit. The window is
// fixed: it starts with the key's first request, and later increments do not extend the counter's
// TTL. A canceled request is counted too, or a client could evade the limit by half-closing its connection.
func (s *Store) Increment(ctx context.Context, key string, n int64, rate limiter.Rate) (limiter.Context, error) {
	count, err := s.counters.Increment(context.WithoutCancel(ctx), hash(key), n, imdgo.TTL(rate.Period))
	if err != nil {
		return limiter.Context{}, err
	}
	left, _ := s.counters.TTL(hash(key)) // 0 if the window has just expired
	return state(rate, count, time.Now().Add(left)), nil
}

// Peek returns the state of key's limit without counting a request. The read is linearizable, so it
// reflects the requests counted by all instances.
func (s *Store) Peek(ctx context.Context, key string, rate limiter.Rate) (limiter.Context, error) {
	counter, err := s.counters.GetEntry(ctx, hash(key), imdgo.Linearizable)
	if errors.Is(err, imdgo.ErrNotFound) {
		return state(rate, 0, time.Now().Add(rate.Period)), nil
	} else if err != nil {
		return limiter.Context{}, err
	}
	return state(rate, counter.Value, counter.ExpiresAt), nil
}

// Reset deletes the counter for key.
func (s *Store) Reset(ctx context.Context, key string, rate limiter.Rate) (limiter.Context, error) {
	if err := s.counters.Delete(context.WithoutCancel(ctx), hash(key)); err != nil {
		return limiter.Context{}, err
	}
	return state(rate, 0, time.Now().Add(rate.Period)), nil
}

// hash gives all keys the same size. A client may choose its key, and long ones would fill the cache.
func hash(key string) [sha256.Size]byte { return sha256.Sum256([]byte(key)) }

func state(rate limiter.Rate, count int64, end time.Time) limiter.Context {
	return common.GetContextFromState(time.Now(), rate, end, count)
}
