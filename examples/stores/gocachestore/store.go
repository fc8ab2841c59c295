//go:build ignore

// Package gocachestore makes package cachestore a store for github.com/eko/gocache, in place of its
// Redis store. It is an example: copy both into your program, and remove the build constraint.
//
//	s, err := gocachestore.New(imdgoCache, "cache", []store.Option{store.WithExpiration(time.Hour)})
//	manager := marshaler.New(cache.New[any](s))
package gocachestore

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/eko/gocache/lib/v4/store"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/examples/stores/cachestore"
)

// Store implements [store.StoreInterface]. Like the Redis store, it returns every value as a string.
type Store struct {
	cache    *imdgo.Cache
	name     string
	entries  *cachestore.Store // each is a line of tags, followed by the value
	defaults *store.Options
}

var _ store.StoreInterface = (*Store)(nil)

// New returns a Store for the map of the given name; see [cachestore.New]. defaults apply to each Set.
func New(cache *imdgo.Cache, name string, defaults []store.Option, opts ...imdgo.MapOption) (*Store, error) {
	opts = append([]imdgo.MapOption{imdgo.TagsFunc(tagsOf)}, opts...)
	entries, err := cachestore.New(cache, name, opts...)
	if err != nil {
		return nil, err
	}
	return &Store{cache, name, entries, store.ApplyOptions(defaults...)}, nil
}

// Get returns the value under key, or [store.NotFound]. After any other error, the key may exist.
func (s *Store) Get(ctx context.Context, key any) (any, error) {
	value, _, err := s.GetWithTTL(ctx, key)
	return value, err
}

// GetWithTTL is like [Store.Get], and also returns the remaining TTL, or 0 if the value does not expire.
func (s *Store) GetWithTTL(ctx context.Context, key any) (any, time.Duration, error) {
	entry, err := s.entries.GetEntry(ctx, fmt.Sprint(key))
	if errors.Is(err, imdgo.ErrNotFound) {
		return nil, 0, store.NotFoundWithCause(err)
	}
	if err != nil {
		return nil, 0, err
	}
	var ttl time.Duration
	if !entry.ExpiresAt.IsZero() {
		ttl = max(time.Until(entry.ExpiresAt), time.Millisecond)
	}
	_, value, _ := bytes.Cut(entry.Value, []byte("\n"))
	return string(value), ttl, nil
}

// Set stores a string, a []byte or an [encoding.BinaryMarshaler], and replaces the key's expiration and tags.
func (s *Store) Set(ctx context.Context, key, value any, options ...store.Option) error {
	data, err := marshal(value)
	if err != nil {
		return fmt.Errorf("gocachestore: set: %w", err)
	}
	opts := store.ApplyOptionsWithDefault(s.defaults, options...)
	tags := strings.Join(s.hashTags(opts.Tags), " ")
	entry := append([]byte(tags+"\n"), data...)
	ttl := max(opts.Expiration, 0) // other stores use -1 for no expiry
	return s.entries.Set(ctx, fmt.Sprint(key), entry, ttl)
}

// Delete removes key, if it exists.
func (s *Store) Delete(ctx context.Context, key any) error {
	return s.entries.Delete(ctx, fmt.Sprint(key))
}

// Invalidate removes the entries that have any of the tags. An instance waits for at most a second,
// and then retries in the background; see [imdgo.Cache.InvalidateTags].
func (s *Store) Invalidate(ctx context.Context, options ...store.InvalidateOption) error {
	tags := store.ApplyInvalidateOptions(options...).Tags
	return s.cache.InvalidateTags(context.WithoutCancel(ctx), s.hashTags(tags)...)
}

// Clear removes all keys of this store.
func (s *Store) Clear(ctx context.Context) error { return s.entries.Clear(ctx) }

// GetType returns the name of the store in gocache's metrics.
func (s *Store) GetType() string { return "imdgo" }

// hashTags turns arbitrary tags into short words. It includes the store's name, because imdgo's tags span all maps.
func (s *Store) hashTags(tags []string) []string {
	hashes := make([]string, len(tags))
	for i, tag := range tags {
		sum := sha256.Sum256([]byte(s.name + "\x00" + tag))
		hashes[i] = hex.EncodeToString(sum[:8])
	}
	return hashes
}

func tagsOf(_ string, entry []byte) []string {
	tags, _, _ := bytes.Cut(entry, []byte("\n"))
	return strings.Fields(string(tags))
}

func marshal(value any) ([]byte, error) {
	switch v := value.(type) {
	case []byte:
		return v, nil
	case string:
		return []byte(v), nil
	case encoding.BinaryMarshaler:
		return v.MarshalBinary()
	}
	return nil, fmt.Errorf("%w: serialize the %T first, as gocache's marshaler does", imdgo.ErrInvalid, value)
}
