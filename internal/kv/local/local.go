// Package local holds loaded values that are not replicated, so that a node without a leader still
// protects its source as a local cache would.
package local

import (
	"math"
	"reflect"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/panics"
)

const (
	// MaxTTL limits how long a value is served without the invalidations of other nodes.
	MaxTTL = 10 * time.Second
	// entryCost is the memory of an entry beyond its key and its value.
	entryCost = 256
)

// Key identifies an entry.
type Key struct {
	Map, Key string
}

// Entry is a loaded value.
type Entry struct {
	Bytes  []byte
	Type   reflect.Type // only maps with this value type find the entry
	Outage uint64       // the entry is valid only during this outage
	Start  node.Moment  // of the load
	TTL    time.Duration
}

func (e Entry) cost(k Key) int64 { return int64(entryCost + len(k.Key) + cap(e.Bytes)) }

// Cache is an LRU that borrows its memory from the node's decoded values. It is safe for concurrent use.
type Cache struct {
	node *node.Node

	mu      sync.Mutex // guards the fields below
	entries *simplelru.LRU[Key, Entry]
	bytes   int64
	purge   *time.Timer // frees the memory once all entries have expired
}

// New returns an empty cache.
func New(n *node.Node) *Cache {
	c := &Cache{node: n}
	c.reset()
	c.purge = panics.AfterFunc(n.Fail, MaxTTL, c.reset)
	c.purge.Stop()
	return c
}

// reset replaces the LRU, because its map never shrinks.
func (c *Cache) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.account(-c.bytes)
	c.entries, _ = simplelru.NewLRU(math.MaxInt, func(k Key, e Entry) { c.account(-e.cost(k)) }) // the size is valid
}

func (c *Cache) account(bytes int64) {
	c.bytes += bytes
	c.node.ReserveMemory(bytes)
}

// Get returns the value under k, if it was loaded for this type, during this outage, and less than
// maxAge ago. The caller must not modify it.
func (c *Cache) Get(k Key, t reflect.Type, outage uint64, maxAge time.Duration) ([]byte, bool) {
	if outage == 0 {
		return nil, false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.entries.Get(k)
	return e.Bytes, ok && e.Type == t && e.Outage == outage && c.node.Since(e.Start) < min(e.TTL, maxAge)
}

// Add adds an entry, unless it is larger than the cache. A TTL of 0 means [MaxTTL].
func (c *Cache) Add(k Key, e Entry) {
	if e.TTL == 0 || e.TTL > MaxTTL {
		e.TTL = MaxTTL
	}
	limit := c.node.MaxReserved() / 4 * 3 // hits in the replica still need their decoded values
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries.Remove(k); e.cost(k) > limit {
		return
	}
	for c.bytes+e.cost(k) > limit {
		c.entries.RemoveOldest()
	}
	c.entries.Add(k, e)
	c.account(e.cost(k))
	c.purge.Reset(MaxTTL)
}

// Remove removes the entry under k, if any.
func (c *Cache) Remove(k Key) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries.Remove(k)
}

// Clear removes all entries of a map.
func (c *Cache) Clear(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, k := range c.entries.Keys() {
		if k.Map == name {
			c.entries.Remove(k)
		}
	}
}
