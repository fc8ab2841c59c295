// Package local caches loaded values on one node, without replicating them. It protects the data source
// from repeated loads in the two cases in which a loaded value cannot be stored in the cluster:
//   - During an outage, that is, while the node has no leader.
//   - During a rolling upgrade, if another version of the application is still running and wrote the key's
//     replicated entry with a different schema. The local value shadows that entry.
package local

import (
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/panics"
)

const (
	// MaxTTL limits how long a value is served during an outage, when other nodes' invalidations do not
	// arrive.
	MaxTTL = 10 * time.Second
	// sweepInterval is the interval at which the memory of invalid entries is freed.
	sweepInterval = MaxTTL
	// entryOverhead is the memory that an entry uses in addition to its key and value, in bytes.
	entryOverhead = 288
	// taggedOverhead is the memory that a Tagged uses in addition to its tags, in bytes.
	taggedOverhead = 48
)

// Key identifies an entry.
type Key struct {
	Map, Key string
}

// Map describes the map that loads or reads a value.
type Map struct {
	Name         string
	Signature    any // comparable; a map finds only the values of maps with an equal one
	MaxStaleness time.Duration
	Schemas      Schemas
}

// Schemas knows which releases of the application are running.
type Schemas interface {
	// SchemaInUse reports whether a running process has the map open with a schema version.
	SchemaInUse(version uint32) bool
}

// Entry is a loaded value. It is valid either during one outage, or for as long as the replicated entry
// that it shadows is unchanged.
type Entry struct {
	Bytes []byte
	Map   *Map          // the map that loaded the value
	Start node.Moment   // when the load started
	TTL   time.Duration // 0 if the entry does not expire

	Outage uint64 // ID of the outage during which the value is valid; 0 for a shadow
	// Version and Schema are those of the shadowed entry before the load started. Every write and
	// invalidation changes the version, whichever release makes it.
	Version uint64
	Schema  uint32

	Tagged *Tagged // nil if the value has no tags
}

// Tagged holds the tags of an entry, and records up to which point they are known to be valid.
type Tagged struct {
	Tags     command.Tags
	Sequence uint64        // last local sequence number at which the tags were known to be valid; guarded by Cache.mu
	Version  atomic.Uint64 // last version of the key's Raft group at which the tags were known to be valid
}

// Value is the result of [Cache.Get]. The caller must not modify Bytes.
type Value struct {
	Found bool
	Bytes []byte
	// Unchecked holds the value's tags if another node may have invalidated one of them, and is nil
	// otherwise. The caller must check these tags before it uses the value.
	Unchecked *Tagged
}

func (e Entry) cost(k Key) int64 {
	bytes := entryOverhead + len(k.Key) + cap(e.Bytes)
	if e.Tagged != nil {
		bytes += taggedOverhead + cap(e.Tagged.Tags)
	}
	return int64(bytes)
}

// Store is the owner of a Cache.
type Store interface {
	// MaxLocalBytes returns the cache's current memory limit.
	MaxLocalBytes() int64
	// Err returns an error if the node has stopped.
	Err() error
	// Fail stops the node after a panic.
	Fail(error)
}

// Node is the node that a Cache runs on.
type Node interface {
	// Since returns the time since a moment, including any time for which the machine was suspended.
	Since(node.Moment) time.Duration
	// MemoryBudget returns the node's whole memory budget in bytes.
	MemoryBudget() int64
}

// Memory accounts for the node's unreplicated data.
type Memory interface {
	// Reserve adds bytes, which may be negative, to the account.
	Reserve(bytes int64)
	// OnShrink registers a function that is called when the limit may have been lowered.
	OnShrink(func())
}

// Cache is an LRU cache whose size is limited to [Store.MaxLocalBytes]. That limit shrinks as the
// replicated entries grow. A Cache is safe for concurrent use.
type Cache struct {
	store  Store
	node   Node
	memory Memory
	bytes  atomic.Int64 // memory used by the entries; written with mu held

	mu      sync.Mutex // guards the fields below
	entries *simplelru.LRU[Key, Entry]
	peakLen int         // the most entries that the current LRU has held; see compact
	sweeper *time.Timer // calls sweep periodically while there are entries

	invalidations fsm.TagHistory // the tag invalidations that this node has issued, by sequence number
	sequence      uint64         // sequence number of the latest of them
}

// New returns an empty cache.
func New(s Store, n Node, m Memory) *Cache {
	c := &Cache{store: s, node: n, memory: m}
	c.entries = c.newLRU()
	c.sweeper = panics.AfterFunc(s.Fail, sweepInterval, c.sweep)
	c.sweeper.Stop()
	m.OnShrink(c.shrink)
	return c
}

func (c *Cache) newLRU() *simplelru.LRU[Key, Entry] {
	lru, _ := simplelru.NewLRU(math.MaxInt, func(k Key, e Entry) { c.account(-e.cost(k)) }) // fails only if size <= 0
	return lru
}

// shrink evicts the entries that exceed a lowered limit.
func (c *Cache) shrink() {
	if c.overLimit() { // checked before locking, so that the state machine rarely waits for a running sweep
		c.mu.Lock()
		defer c.mu.Unlock()
		c.evict()
	}
}

func (c *Cache) overLimit() bool { return c.bytes.Load() > c.store.MaxLocalBytes() }

func (c *Cache) evict() {
	for c.overLimit() {
		c.entries.RemoveOldest()
	}
	c.compact()
}

// compact reallocates the LRU once it has lost a quarter of its entries, because a Go map never shrinks.
func (c *Cache) compact() {
	if c.entries.Len() >= c.peakLen-c.peakLen/4 {
		return
	}
	old := c.entries
	c.entries = c.newLRU()
	c.peakLen = old.Len()
	for _, k := range old.Keys() {
		e, _ := old.Peek(k)
		c.entries.Add(k, e)
	}
}

// sweep removes the entries that have expired, and those that shadow an entry of a release that no longer
// runs.
func (c *Cache) sweep() {
	type mapSchema struct {
		m      *Map
		schema uint32
	}
	running := make(map[mapSchema]bool)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, k := range c.entries.Keys() {
		e, _ := c.entries.Peek(k)
		r := mapSchema{e.Map, e.Schema}
		if _, ok := running[r]; !ok {
			running[r] = c.store.Err() == nil && e.Map.Schemas.SchemaInUse(e.Schema)
		}
		if c.expired(e) || (e.Outage == 0 && !running[r]) {
			c.entries.Remove(k)
		}
	}
	c.compact()
	if c.entries.Len() > 0 {
		c.sweeper.Reset(sweepInterval)
	}
}

func (c *Cache) expired(e Entry) bool { return e.TTL != 0 && c.node.Since(e.Start) >= e.TTL }

func (c *Cache) account(bytes int64) {
	c.bytes.Add(bytes)
	c.memory.Reserve(bytes)
}

// Get returns the locally cached value for a key for which a lookup in m found no usable entry. contested is the
// version of the key's entry if another release that is still running wrote it, and otherwise 0. outage is the ID of
// the current outage of the key's Raft group, or 0 if there is none.
func (c *Cache) Get(m *Map, key string, contested, outage uint64) Value {
	if outage == 0 && contested == 0 {
		return Value{}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.entries.Get(Key{m.Name, key})
	switch {
	case !ok || e.Map.Signature != m.Signature:
		return Value{}
	case c.expired(e) || c.isInvalidated(e.Tagged):
		return Value{}
	case e.Outage != 0:
		return Value{e.Outage == outage && c.node.Since(e.Start) < m.MaxStaleness, e.Bytes, nil}
	case contested != 0 && e.Version == contested:
		return Value{true, e.Bytes, e.Tagged}
	}
	return Value{}
}

// InvalidateTags invalidates the values that carry one of the tags and whose load started before sequence,
// including values that are added later. sequence must increase with each call.
func (c *Cache) InvalidateTags(tags command.Tags, sequence uint64) {
	budget := c.node.MemoryBudget()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sequence = sequence
	for i := range tags.Len() {
		c.invalidations.Add(sequence, tags.Hash(i), budget)
	}
}

// FirstInvalidation returns the sequence number of the first call of InvalidateTags after since that
// affects one of the tags, or 0 if there is none. See [fsm.TagHistory.First].
func (c *Cache) FirstInvalidation(tags command.Tags, since uint64) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.invalidations.First(tags, since)
}

// isInvalidated reports whether this node has invalidated one of the tags. t may be nil.
func (c *Cache) isInvalidated(t *Tagged) bool {
	if t == nil {
		return false
	}
	if c.invalidations.First(t.Tags, t.Sequence) != 0 {
		return true
	}
	t.Sequence = max(t.Sequence, c.sequence) // the history is bounded, so an old sequence number would drop out of it
	return false
}

// Add adds an entry, unless it is larger than the cache. During an outage, the TTL is capped at [MaxTTL].
func (c *Cache) Add(k Key, e Entry) {
	if e.Outage != 0 && (e.TTL == 0 || e.TTL > MaxTTL) {
		e.TTL = MaxTTL
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries.Remove(k)
	if e.cost(k) > c.store.MaxLocalBytes() {
		return
	}
	// During an outage, each Add postpones the sweep, so that a single sweep frees all entries afterwards.
	if e.Outage != 0 || c.entries.Len() == 0 {
		c.sweeper.Reset(sweepInterval)
	}
	c.entries.Add(k, e)
	c.peakLen = max(c.peakLen, c.entries.Len())
	c.account(e.cost(k))
	c.evict()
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
