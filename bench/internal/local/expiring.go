package local

import (
	"github.com/hashicorp/golang-lru/v2/expirable"
	"github.com/jellydator/ttlcache/v3"
	gocache "github.com/patrickmn/go-cache"
)

type expirableCache[V any] struct{ c *expirable.LRU[string, V] }

func newExpirable[V any](capacity int) (Cache[V], error) {
	return &expirableCache[V]{expirable.NewLRU[string, V](withHeadroom(capacity), nil, TTL)}, nil
}

func (c *expirableCache[V]) Set(key string, value V) error {
	c.c.Add(key, value)
	return nil
}
func (c *expirableCache[V]) Flush()       {}
func (c *expirableCache[V]) Close() error { return nil } // its goroutine cannot be stopped

func (c *expirableCache[V]) Read(keys []string, use func(V) bool) (found int) {
	for _, key := range keys {
		v, ok := c.c.Get(key)
		if ok && use(v) {
			found++
		}
	}
	return found
}

type goCache[V any] struct{ c *gocache.Cache }

func newGoCache[V any](int) (Cache[V], error) { return &goCache[V]{gocache.New(TTL, TTL)}, nil }

func (c *goCache[V]) Set(key string, value V) error {
	c.c.SetDefault(key, value)
	return nil
}
func (c *goCache[V]) Flush()       {}
func (c *goCache[V]) Close() error { return nil }

func (c *goCache[V]) Read(keys []string, use func(V) bool) (found int) {
	for _, key := range keys {
		v, ok := c.c.Get(key)
		if ok && use(v.(V)) {
			found++
		}
	}
	return found
}

type ttlCache[V any] struct {
	c    *ttlcache.Cache[string, V]
	done chan struct{} // closed when the cleanup goroutine has exited
}

func newTTLCache[V any](capacity int) (Cache[V], error) {
	c := &ttlCache[V]{ttlcache.New(ttlcache.WithTTL[string, V](TTL),
		ttlcache.WithCapacity[string, V](uint64(withHeadroom(capacity))),
		ttlcache.WithDisableTouchOnHit[string, V]()), make(chan struct{})}
	go func() {
		defer close(c.done)
		c.c.Start()
	}()
	return c, nil
}

func (c *ttlCache[V]) Set(key string, value V) error {
	c.c.Set(key, value, ttlcache.DefaultTTL)
	return nil
}

func (c *ttlCache[V]) Flush() {}

func (c *ttlCache[V]) Close() error {
	c.c.Stop()
	<-c.done
	return nil
}

func (c *ttlCache[V]) Read(keys []string, use func(V) bool) (found int) {
	for _, key := range keys {
		item := c.c.Get(key)
		if item != nil && use(item.Value()) {
			found++
		}
	}
	return found
}
