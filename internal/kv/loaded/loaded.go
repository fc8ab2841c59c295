// Package loaded holds loaded values on one node: until the cluster has stored them, or for a while if it does not.
// That happens in an outage, with a full budget, under load, or while another release needs the key's entry.
//
// A value is valid only while neither its key nor its tags have changed since its load started. The cache applies this
// node's own writes and invalidations. Each [Value] carries what its reader needs to check for those of other nodes.
package loaded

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
	// sweepInterval is the interval at which the memory of invalid entries is freed.
	sweepInterval = 10 * time.Second
	// valueOverhead is the memory that a value uses in addition to its key, bytes and tags.
	valueOverhead = 352
)

// Key identifies a value.
type Key struct {
	Map, Key string
}

// A Period identifies a span of time during which a node sees the changes of a Raft group without a gap, or sees none
// of them.
type Period struct {
	DataID     uint64 // changes when the group loses all its entries, or a gap ends for a partition
	Installs   uint64 // changes when the node's replica is replaced, as by a snapshot
	Outage     uint64 // the ID of the current outage, or 0
	HasReplica bool
}

// A Stamp is what a node knew just before a load started.
type Stamp struct {
	Period   Period
	Start    node.Moment
	Version  uint64 // of the Raft group
	Sequence uint64 // like Version, for this node's own loads and invalidations
}

// TagsSince returns the version after which an invalidation of tags affects the load. A new partition has no version
// yet, so its whole history counts.
func (s *Stamp) TagsSince() uint64 {
	if s.Version == UnknownVersion {
		return 0
	}
	return s.Version
}

// UnknownVersion is the version of a partition of which this node has applied nothing. It precedes the first version
// of every cluster, so a write that is conditional on it fails.
const UnknownVersion = 1

// Value is a loaded value. Once it has been added to a cache, only [Value.Advance] may modify it.
type Value struct {
	Bytes     []byte
	Tags      command.Tags
	Signature any           // of the map that loaded the value; comparable
	Period    Period        // in which the load started
	Start     node.Moment   // of the load; both durations count from then
	TTL       time.Duration // after which the cache drops the value
	Trust     time.Duration // for how long it is valid even if an invalidation may have been lost

	// KeyVersion and TagsVersion are versions of the group up to which the key and the tags are known to be unchanged.
	KeyVersion, TagsVersion atomic.Uint64

	sequence uint64 // like TagsVersion, for this node's invalidations; guarded by Cache.mu
}

// NewValue returns an empty value for the load with the given stamp.
func NewValue(s *Stamp) *Value {
	v := &Value{Period: s.Period, Start: s.Start, sequence: s.Sequence}
	v.Advance(s.Version, s.TagsSince())
	return v
}

// Advance records that the key and the tags were unchanged at the given versions. A check from an old version would
// eventually fail, because a group's history is exact only about the recent past.
func (v *Value) Advance(keyVersion, tagsVersion uint64) {
	v.KeyVersion.Store(max(v.KeyVersion.Load(), keyVersion)) // a race can only restore an earlier valid version
	v.TagsVersion.Store(max(v.TagsVersion.Load(), tagsVersion))
}

func (v *Value) cost(k Key) int64 {
	return int64(valueOverhead + len(k.Key) + cap(v.Bytes) + cap(v.Tags))
}

// Engine is the owner of a Cache.
type Engine interface {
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

// Cache is an LRU cache whose size is limited to [Engine.MaxLocalBytes]. That limit shrinks as the
// replicated entries grow. A Cache is safe for concurrent use.
type Cache struct {
	engine Engine
	node   Node
	memory Memory
	bytes  atomic.Int64 // memory used by the entries; written with mu held

	mu      sync.Mutex // guards the fields below
	entries *simplelru.LRU[Key, *Value]
	peakLen int         // the most entries that the current LRU has held; see compact
	sweeper *time.Timer // calls sweep periodically while there are entries

	invalidations fsm.TagHistory // the tag invalidations that this node has issued, by sequence number
	sequence      uint64         // sequence number of the latest of them
}

// New returns an empty cache.
func New(s Engine, n Node, m Memory) *Cache {
	c := &Cache{engine: s, node: n, memory: m}
	c.entries = c.newLRU()
	c.sweeper = panics.AfterFunc(s.Fail, sweepInterval, c.sweep)
	c.sweeper.Stop()
	m.OnShrink(c.shrink)
	return c
}

func (c *Cache) newLRU() *simplelru.LRU[Key, *Value] {
	lru, _ := simplelru.NewLRU(math.MaxInt, func(k Key, v *Value) { c.account(-v.cost(k)) }) // fails only if size <= 0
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

func (c *Cache) overLimit() bool { return c.bytes.Load() > c.engine.MaxLocalBytes() }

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
		v, _ := old.Peek(k)
		c.entries.Add(k, v)
	}
}

// sweep removes the values that have expired.
func (c *Cache) sweep() {
	stopped := c.engine.Err() != nil
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, k := range c.entries.Keys() {
		v, _ := c.entries.Peek(k)
		if stopped || c.expired(v) {
			c.entries.Remove(k)
		}
	}
	c.compact()
	if c.entries.Len() > 0 {
		c.sweeper.Reset(sweepInterval)
	}
}

func (c *Cache) expired(v *Value) bool { return c.node.Since(v.Start) >= v.TTL }

func (c *Cache) account(bytes int64) {
	c.bytes.Add(bytes)
	c.memory.Reserve(bytes)
}

// isEmpty reports whether the cache holds no values. It takes no lock.
func (c *Cache) isEmpty() bool { return c.bytes.Load() == 0 }

// Get returns the unexpired value under k that a map with the given signature has loaded, or nil. The caller must check
// that no other node has changed its key or tags.
func (c *Cache) Get(k Key, signature any) *Value {
	if c.isEmpty() {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	v, ok := c.entries.Get(k)
	if !ok || v.Signature != signature {
		return nil
	}
	if c.expired(v) || c.invalidations.First(v.Tags, v.sequence) != 0 {
		return nil
	}
	v.sequence = max(v.sequence, c.sequence) // the history is bounded, so an old sequence number would drop out of it
	return v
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

// Add adds a value, and reports whether it did. It does not if the value is larger than the cache, or if the key has
// one whose load started later.
func (c *Cache) Add(k Key, v *Value) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	old, ok := c.entries.Peek(k)
	if ok && old.Start.At.After(v.Start.At) {
		return false
	}
	if v.cost(k) > c.engine.MaxLocalBytes() {
		c.entries.Remove(k)
		return false
	}
	if c.entries.Len() == 0 {
		c.sweeper.Reset(sweepInterval)
	}
	c.account(v.cost(k)) // first, so that the cache does not seem empty while a value is replaced
	c.entries.Remove(k)
	c.entries.Add(k, v)
	c.peakLen = max(c.peakLen, c.entries.Len())
	c.evict()
	return true
}

// Remove removes the entry under k, if any.
func (c *Cache) Remove(k Key) {
	if c.isEmpty() {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries.Remove(k)
}

// RemoveValue removes the entry under k if it is v.
func (c *Cache) RemoveValue(k Key, v *Value) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old, _ := c.entries.Peek(k)
	if old == v {
		c.entries.Remove(k)
	}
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
