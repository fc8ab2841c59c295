package kv

import (
	"sync"
	"sync/atomic"
)

// Suppose that a program has a thousand maps, and calls Stats. Adding up all their counters would take half a
// millisecond, and counting each hit twice would slow the hits down. So a map lists itself at its first event after a
// sum, and the next sum visits only the listed maps.

// Totals are the counts that also exist for the whole cache. They do not decrease when a map is dropped.
type Totals struct{ Hits, Misses, Discarded, StoreErrors, Skipped uint64 }

// advance adds the difference between two readings of a map's counters.
func (t *Totals) advance(from, to Totals) {
	t.Hits += to.Hits - from.Hits
	t.Misses += to.Misses - from.Misses
	t.Discarded += to.Discarded - from.Discarded
	t.StoreErrors += to.StoreErrors - from.StoreErrors
	t.Skipped += to.Skipped - from.Skipped
}

// A tally sums the counters of all maps. The zero value is ready to use.
type tally struct {
	mu      sync.Mutex  // guards the fields below, and the changes of each tallyItem
	changed []*Counters // since the last sum
	sum     Totals
}

// tallyItem holds the fields that a [tally] needs in each map.
type tallyItem struct {
	tally    *tally // nil if the map's calls do not count
	isListed atomic.Bool
	summed   Totals
}

// totals returns the sums for all maps that this process has ever opened.
func (t *tally) totals() Totals {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.changed {
		c.item.isListed.Store(false) // first, so that a concurrent event is either read below or listed again
		now := Totals{c.Hits.Total(), c.Misses.Total(), c.Discarded.Load(), c.StoreErrors.Load(), c.Skipped.Load()}
		t.sum.advance(c.item.summed, now)
		c.item.summed = now
	}
	clear(t.changed)
	t.changed = t.changed[:0]
	return t.sum
}

// markChanged must follow each change of a counter that is among the [Totals].
func (c *Counters) markChanged() {
	if !c.item.isListed.Load() {
		c.list()
	}
}

func (c *Counters) list() {
	t := c.item.tally
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !c.item.isListed.Load() {
		c.item.isListed.Store(true)
		t.changed = append(t.changed, c)
	}
}

// CountRead counts a hit or a miss.
func (c *Counters) CountRead(hit bool) {
	if hit {
		c.Hits.add()
	} else {
		c.Misses.add()
	}
	c.markChanged()
}

// CountDiscarded counts loaded values that were not stored because their keys had changed.
func (c *Counters) CountDiscarded(n int) {
	c.Discarded.Add(uint64(n))
	c.markChanged()
}

// CountStoreErrors counts loaded values that were not stored for another reason, and returns the map's total.
func (c *Counters) CountStoreErrors(n int, wereSkipped bool) (total uint64) {
	if wereSkipped {
		c.Skipped.Add(uint64(n))
	}
	total = c.StoreErrors.Add(uint64(n))
	c.markChanged()
	return total
}
