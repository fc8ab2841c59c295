package local

import (
	"context"
	"time"

	"github.com/Yiling-J/theine-go"
	"github.com/dgraph-io/ristretto/v2"
	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/maypok86/otter/v2"
)

// headroom is the ratio of a cache's size limit to the number of entries written. The spare capacity prevents
// evictions while the cache is filled.
const headroom = 1.25

func withHeadroom(capacity int) int { return int(float64(capacity) * headroom) }

type otterCache[V any] struct {
	c     *otter.Cache[string, V]
	clock *otter.CoarseClock // nil if the cache uses the default clock
}

func newOtter[V any](capacity int) (Cache[V], error) {
	c, err := otter.New(otterOptions[V](capacity))
	return &otterCache[V]{c: c}, err
}

func newOtterCoarse[V any](capacity int) (Cache[V], error) {
	o := otterOptions[V](capacity)
	clock := otter.NewCoarseClock(10 * time.Millisecond)
	o.Clock = clock
	c, err := otter.New(o)
	return &otterCache[V]{c: c, clock: clock}, err
}

func otterOptions[V any](capacity int) *otter.Options[string, V] {
	return &otter.Options[string, V]{
		MaximumSize:      withHeadroom(capacity),
		ExpiryCalculator: otter.ExpiryWriting[string, V](TTL),
	}
}

func (c *otterCache[V]) Set(key string, value V) error {
	c.c.Set(key, value)
	return nil
}
func (c *otterCache[V]) Flush() { c.c.CleanUp() }

func (c *otterCache[V]) Close() error {
	c.c.StopAllGoroutines()
	if c.clock != nil {
		c.clock.Stop()
	}
	return nil
}

func (c *otterCache[V]) Read(keys []string, use func(V) bool) (found int) {
	for _, key := range keys {
		v, ok := c.c.GetIfPresent(key)
		if ok && use(v) {
			found++
		}
	}
	return found
}

func (c *otterCache[V]) Load(keys []string, loaded V, use func(V) bool) (found int) {
	loader := otter.LoaderFunc[string, V](func(context.Context, string) (V, error) { return loaded, nil })
	for _, key := range keys {
		v, err := c.c.Get(context.Background(), key, loader)
		if err == nil && use(v) {
			found++
		}
	}
	return found
}

func (c *otterCache[V]) Write(keys []string, value V) (stored int) {
	for _, key := range keys {
		c.c.Set(key, value)
	}
	return len(keys)
}

type ristrettoCache[V any] struct{ c *ristretto.Cache[string, V] }

func newRistretto[V any](capacity int) (Cache[V], error) {
	// Like the other caches, do not count per-entry bookkeeping against the limit.
	c, err := ristretto.NewCache(&ristretto.Config[string, V]{
		NumCounters:        int64(10 * capacity),
		MaxCost:            int64(withHeadroom(capacity)),
		BufferItems:        64,
		IgnoreInternalCost: true,
	})
	return &ristrettoCache[V]{c}, err
}

// Set retries after a flush, because ristretto drops writes while its buffer is full.
func (c *ristrettoCache[V]) Set(key string, value V) error {
	for !c.c.SetWithTTL(key, value, 1, TTL) {
		c.c.Wait()
	}
	return nil
}

func (c *ristrettoCache[V]) Flush() { c.c.Wait() }
func (c *ristrettoCache[V]) Close() error {
	c.c.Close()
	return nil
}

func (c *ristrettoCache[V]) Read(keys []string, use func(V) bool) (found int) {
	for _, key := range keys {
		v, ok := c.c.Get(key)
		if ok && use(v) {
			found++
		}
	}
	return found
}

type theineCache[V any] struct{ c *theine.Cache[string, V] }

func newTheine[V any](capacity int) (Cache[V], error) {
	c, err := theine.NewBuilder[string, V](int64(withHeadroom(capacity))).Build()
	return &theineCache[V]{c}, err
}

func (c *theineCache[V]) Set(key string, value V) error {
	c.c.SetWithTTL(key, value, 1, TTL)
	return nil
}

func (c *theineCache[V]) Flush() { c.c.Wait() }
func (c *theineCache[V]) Close() error {
	c.c.Close()
	return nil
}

func (c *theineCache[V]) Read(keys []string, use func(V) bool) (found int) {
	for _, key := range keys {
		v, ok := c.c.Get(key)
		if ok && use(v) {
			found++
		}
	}
	return found
}

type lruCache[V any] struct{ c *lru.Cache[string, V] }

func newLRU[V any](capacity int) (Cache[V], error) {
	c, err := lru.New[string, V](withHeadroom(capacity))
	return &lruCache[V]{c}, err
}

func (c *lruCache[V]) Set(key string, value V) error {
	c.c.Add(key, value)
	return nil
}
func (c *lruCache[V]) Flush()       {}
func (c *lruCache[V]) Close() error { return nil }

func (c *lruCache[V]) Read(keys []string, use func(V) bool) (found int) {
	for _, key := range keys {
		v, ok := c.c.Get(key)
		if ok && use(v) {
			found++
		}
	}
	return found
}
