// Package cachestore is an imdgo-backed replacement for the Redis backend of a service's own cache
// interface. It is an example, meant to be copied into your program, and given the method names of
// your interface. docs/migration/cache-interface.md lists how it differs from Redis.
//
//	store, err := cachestore.New(cache, "cache")
//	tokens, err := cachestore.New(cache, "tokens", imdgo.NoEviction, imdgo.MaxBytes(16<<20))
package cachestore

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo"
)

// timeout limits a call's wait for the cluster. It must exceed the second that WaitForAll can take.
const timeout = 2 * time.Second

// Store holds serialized values of any type. Once a write returns, every connected instance sees it.
// An instance that is cut off, or has not joined, gets an error instead of an old value or a miss.
//
// Writes ignore the cancellation of their request, so that a client cannot skip them. A ttl of 0
// means that the entry does not expire.
//
// In a command with [imdgo.WithClientMode], the removals and GetOrLoad work, and [Store.Set] removes
// its key. The other methods return [errors.ErrUnsupported].
type Store struct {
	values *imdgo.Map[string, []byte]
	evicts bool // callers can reload any value
}

// New returns a Store for the map of the given name. Unless opts include [imdgo.NoEviction], it
// evicts entries when memory is short.
func New(cache *imdgo.Cache, name string, opts ...imdgo.MapOption) (*Store, error) {
	// With WaitForAll, reads can stay local. With MaxStaleness, they fail on an isolated instance after a second.
	defaults := []imdgo.MapOption{imdgo.SchemaVersion(1), imdgo.WaitForAll(), imdgo.MaxStaleness(time.Second)}
	values, err := imdgo.OpenMap[string, []byte](cache, name, append(defaults, opts...)...)
	if err != nil {
		return nil, err
	}
	evicts := !slices.Contains(opts, imdgo.MapOption(imdgo.NoEviction))
	return &Store{values, evicts}, nil
}

// Get returns the value under key, or [imdgo.ErrNotFound]. After any other error, the key may exist.
func (s *Store) Get(ctx context.Context, key string) ([]byte, error) {
	entry, err := s.GetEntry(ctx, key)
	return entry.Value, err
}

// GetEntry is like [Store.Get], but also returns when the value expires.
func (s *Store) GetEntry(ctx context.Context, key string) (imdgo.Entry[[]byte], error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return s.values.GetEntry(ctx, key) // Map.Get would report an outage as a miss
}

// Set stores value under key. As in Redis, the last write wins, even if it has an older row.
//
// If the write fails, Set invalidates key, which is then a miss, even on an instance that is cut off.
// An instance still returns the write's error. A command can never store a value, so there Set succeeds
// if the invalidation does, as if the value had been evicted. With [imdgo.NoEviction], Set only returns
// the error, because the old value may be the only copy.
func (s *Store) Set(ctx context.Context, key string, value []byte, ttl time.Duration) error {
	ctx, cancel := writeContext(ctx)
	defer cancel()
	err := s.values.Set(ctx, key, value, imdgo.TTL(ttl))
	if err == nil || !s.evicts {
		return err
	}
	removalErr := s.values.Invalidate(ctx, key) // an instance queues it even if ctx has expired
	if errors.Is(err, errors.ErrUnsupported) {
		return removalErr
	}
	return errors.Join(err, removalErr)
}

// SetIfAbsent stores value unless key exists, and reports whether it did, like SETNX.
func (s *Store) SetIfAbsent(ctx context.Context, key string, value []byte, ttl time.Duration) (bool, error) {
	ctx, cancel := writeContext(ctx)
	defer cancel()
	_, stored, err := s.values.SetIfAbsent(ctx, key, value, imdgo.TTL(ttl))
	return stored, err
}

// Delete removes keys. A missing key is not an error.
func (s *Store) Delete(ctx context.Context, keys ...string) error {
	ctx, cancel := writeContext(ctx)
	defer cancel()
	return s.values.Delete(ctx, keys...)
}

// Clear removes all keys of this store.
func (s *Store) Clear(ctx context.Context) error {
	ctx, cancel := writeContext(ctx)
	defer cancel()
	return s.values.Clear(ctx)
}

// GetOrLoad replaces a Get, a query and a Set. It stores nothing if the key is written or removed
// during the query, and keeps working without the cluster; see [imdgo.Map.GetOrLoad].
func (s *Store) GetOrLoad(ctx context.Context, key string, ttl time.Duration,
	load func(ctx context.Context, key string) ([]byte, error)) ([]byte, error) {
	return s.values.GetOrLoad(ctx, key, load, imdgo.TTL(ttl))
}

// Invalidate replaces Delete for the keys of [Store.GetOrLoad]. During an outage, an instance retries
// it in the background instead of failing; see [imdgo.Map.Invalidate].
func (s *Store) Invalidate(ctx context.Context, keys ...string) error {
	ctx, cancel := writeContext(ctx)
	defer cancel()
	return s.values.Invalidate(ctx, keys...)
}

func writeContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), timeout)
}
