package local

import (
	"context"
	"errors"
	"log/slog"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

type imdgoCache[V any] struct {
	cache   *imdgo.Cache
	entries *imdgo.Map[string, V]
	unsent  map[string]V // entries that Set has buffered for the next SetMany
}

func newImdgo[V any](int) (Cache[V], error) { return openImdgo[V]() }

// newImdgoMember returns the only member of a cluster that other nodes could join. Unlike a cache without
// members, it has to check on each hit of GetOrLoad whether it may have missed an invalidation.
func newImdgoMember[V any](int) (Cache[V], error) {
	addrs, err := subprocess.FreeAddrs(1)
	if err != nil {
		return nil, err
	}
	c, err := openImdgo[V](imdgo.WithMembers(addrs[0]), imdgo.WithBindAddr(addrs[0]), imdgo.WithInsecure())
	if err != nil {
		return nil, err
	}
	if err := c.cache.WaitReady(context.Background()); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func openImdgo[V any](opts ...imdgo.Option) (*imdgoCache[V], error) {
	cache, err := imdgo.New(append(opts, imdgo.WithLogger(slog.New(slog.DiscardHandler)))...)
	if err != nil {
		return nil, err
	}
	entries, err := imdgo.OpenMap[string, V](cache, "bench", imdgo.TTL(TTL))
	if err != nil {
		return nil, errors.Join(err, cache.Close())
	}
	return &imdgoCache[V]{cache: cache, entries: entries}, nil
}

// Set batches 100 entries, because each write waits for a Raft commit.
func (c *imdgoCache[V]) Set(key string, value V) error {
	if c.unsent == nil {
		c.unsent = make(map[string]V)
	}
	c.unsent[key] = value
	if len(c.unsent) < 100 {
		return nil
	}
	return c.send()
}

func (c *imdgoCache[V]) send() error {
	err := c.entries.SetMany(context.Background(), c.unsent)
	clear(c.unsent)
	return err
}

func (c *imdgoCache[V]) Flush() {
	if len(c.unsent) > 0 {
		_ = c.send() // a failure shows up as read misses
	}
	c.unsent = nil
}

func (c *imdgoCache[V]) Read(keys []string, use func(V) bool) (found int) {
	for _, key := range keys {
		v, ok := c.entries.Get(key)
		if ok && use(v) {
			found++
		}
	}
	return found
}

func (c *imdgoCache[V]) Load(keys []string, loaded V, use func(V) bool) (found int) {
	loader := func(context.Context, string) (V, error) { return loaded, nil }
	for _, key := range keys {
		v, err := c.entries.GetOrLoad(context.Background(), key, loader)
		if err == nil && use(v) {
			found++
		}
	}
	return found
}

func (c *imdgoCache[V]) Write(keys []string, value V) (stored int) {
	for _, key := range keys {
		if err := c.entries.Set(context.Background(), key, value); err == nil {
			stored++
		}
	}
	return stored
}

func (c *imdgoCache[V]) Close() error { return c.cache.Close() }

// LogBytes returns the size of the Raft log.
func (c *imdgoCache[V]) LogBytes() int64 { return c.cache.Stats().LogBytes }
