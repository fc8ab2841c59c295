package local

import (
	"context"
	"time"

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
