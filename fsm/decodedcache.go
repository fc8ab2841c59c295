package fsm

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
)

const (
	// decodedOverhead is the size of a DecodedValue in bytes.
	decodedOverhead = 64
	// maxSecondChances limits the number of recently read values that one call of evictFor requeues instead
	// of evicting.
	maxSecondChances = 64
	// decodesPerAdmission is the number of times that an entry is decoded before a full cache admits its
	// value. It must divide 256, because the entry's decode counter has 8 bits and wraps around.
	decodesPerAdmission = 16
)

// decodedCache caches the decoded forms of values. It is local to a node and not part of the replicated
// state.
//
// While there is free memory, the cache admits every value. A full cache admits only those that are decoded
// repeatedly: an admission costs more than decoding, and most values would be evicted unread.
//
// Eviction is FIFO, with a second chance for values that were read since they were cached. Each map has its
// own queue, which is dropped when the map is cleared, because a single remaining value would keep all of
// the cleared map's entries in memory.
type decodedCache struct {
	// These fields are written with mu held.
	limit    atomic.Int64
	maxBytes atomic.Int64 // limit minus reserved
	used     atomic.Int64 // estimated size of the cached values; never exceeds maxBytes

	mu         sync.Mutex
	reserved   int64 // bytes reserved for other node-local data; see Machine.ReserveDecoded
	lastNumber uint64
	queues     []*decodedQueue // the queues that are not empty
}

// decodedQueue holds the decoded values of one map. The mutex of decodedCache guards it.
type decodedQueue struct {
	oldest, newest *DecodedValue
	used           int64
	cleared        bool

	lastCost atomic.Int64 // cost of the last added value, which predicts the next; read without the mutex
}

// fits reports whether a value fits without evicting another.
func (c *decodedCache) fits(cost int64) bool { return c.used.Load()+cost <= c.maxBytes.Load() }

// admits reports whether a reader that is decoding the value of e should add the result to the cache. It
// takes no lock.
func (c *decodedCache) admits(q *decodedQueue, e *Entry) bool {
	return c.fits(max(q.lastCost.Load(), decodedOverhead)) || e.increment(decodeCounter)%decodesPerAdmission == 0
}

// add caches the decoded form of v for later readers. If the cache is full, add evicts other
// values, unless it would have to wait for the mutex.
func (c *decodedCache) add(q *decodedQueue, e *Entry, v *Value, d *DecodedValue, value any, cost int64) {
	if c.fits(cost) {
		c.mu.Lock()
		defer c.mu.Unlock()
	} else if c.mu.TryLock() {
		defer c.mu.Unlock()
	} else {
		return
	}
	old := e.decoded.Load()
	if cost > min(c.maxBytes.Load(), math.MaxUint32) || q.cleared || old != nil && old.source.Load() == v {
		return
	}
	if old != nil {
		c.remove(q, old)
	}
	c.evictFor(cost)
	q.lastCost.Store(cost)
	d.value, d.cost, d.entry = value, uint32(cost), e
	d.source.Store(v)
	c.push(q, d)
	e.decoded.Store(d)
	if e.value.Load() != v { // e changed, and the writer's invalidate may have missed d
		c.remove(q, d)
	}
}

// invalidate removes the decoded value of an entry that was overwritten or removed. The caller must modify
// the entry first, so that either invalidate sees a value added by a concurrent reader, or that reader sees
// the modification.
func (c *decodedCache) invalidate(q *decodedQueue, e *Entry) {
	if e.decoded.Load() == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if d := e.decoded.Load(); d != nil {
		c.remove(q, d)
		if d.read.Load() { // the key is popular, so admit its next value immediately
			e.localBits.Or(math.MaxUint8 << decodeCounter)
		}
	}
}

// transfer reassigns the cached decoded form of from, if there is one, to the value to. Both values
// must contain the same bytes. A form that may point into from is dropped instead, because it would keep from in
// memory, outside the budget.
func (c *decodedCache) transfer(q *decodedQueue, e *Entry, from, to *Value) {
	if value.MayShare(from.Bytes()) {
		c.invalidate(q, e)
	} else if d := e.decoded.Load(); d != nil {
		d.source.CompareAndSwap(from, to)
	}
}

// clear empties q and makes it reject new values. The caller sets retained if an open view still refers to
// the map's entries. Those entries would keep their decoded values in memory, so clear then also detaches
// each value from its entry.
func (c *decodedCache) clear(q *decodedQueue, retained bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	q.cleared = true
	for retained && q.oldest != nil {
		c.remove(q, q.oldest)
	}
	if q.oldest != nil {
		c.used.Add(-q.used)
		q.oldest, q.newest = nil, nil
		c.removeQueue(q)
	}
}

// setLimit sets the limit, evicts values that exceed it, and reports whether it was lowered.
func (c *decodedCache) setLimit(bytes int64) (lowered bool) {
	if c.limit.Load() == bytes {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	lowered = c.limit.Swap(bytes) > bytes
	c.resize()
	return lowered
}

// resize evicts values until they fit in the unreserved memory. The caller holds mu.
func (c *decodedCache) resize() {
	c.maxBytes.Store(max(c.limit.Load()-c.reserved, 0))
	c.evictFor(0)
}

// evictFor evicts values until another value of this cost fits.
func (c *decodedCache) evictFor(cost int64) {
	for spared := 0; !c.fits(cost); {
		q := c.oldestQueue()
		if d := q.oldest; spared < maxSecondChances && d.read.Swap(false) {
			spared++
			c.unlink(q, d)
			c.push(q, d)
		} else {
			c.remove(q, d)
		}
	}
}

// oldestQueue returns the queue that holds the oldest value of all maps.
func (c *decodedCache) oldestQueue() *decodedQueue {
	return slices.MinFunc(c.queues, func(a, b *decodedQueue) int {
		return cmp.Compare(a.oldest.number, b.oldest.number)
	})
}

// push appends d to a queue as its newest value.
func (c *decodedCache) push(q *decodedQueue, d *DecodedValue) {
	c.lastNumber++
	d.number, d.older = c.lastNumber, q.newest
	if q.newest == nil {
		q.oldest = d
		c.queues = append(c.queues, q)
	} else {
		q.newest.newer = d
	}
	q.newest = d
	q.used += int64(d.cost)
	c.used.Add(int64(d.cost))
}

// remove removes d from its queue and its entry.
func (c *decodedCache) remove(q *decodedQueue, d *DecodedValue) {
	c.unlink(q, d)
	d.entry.decoded.Store(nil)
}

// unlink removes d from its queue.
func (c *decodedCache) unlink(q *decodedQueue, d *DecodedValue) {
	if d.older == nil {
		q.oldest = d.newer
	} else {
		d.older.newer = d.newer
	}
	if d.newer == nil {
		q.newest = d.older
	} else {
		d.newer.older = d.older
	}
	d.older, d.newer = nil, nil
	q.used -= int64(d.cost)
	c.used.Add(-int64(d.cost))
	if q.oldest == nil {
		c.removeQueue(q)
	}
}

// removeQueue removes an empty queue from the list of queues.
func (c *decodedCache) removeQueue(q *decodedQueue) {
	at := slices.Index(c.queues, q)
	c.queues = slices.Delete(c.queues, at, at+1)
}

// Decoded returns the decoded form of v cached by [Table.CacheDecoded], or nil if there is none.
func (e *Entry) Decoded(v *Value) any {
	if d := e.decoded.Load(); d != nil && d.source.Load() == v {
		if !d.read.Load() {
			d.read.Store(true)
		}
		return d.value
	}
	return nil
}
