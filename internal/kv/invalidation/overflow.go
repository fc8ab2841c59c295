package invalidation

// This file limits the memory of the groups that are failing. On overflow, it replaces the keys of a map with a
// removal of the whole map, or the tags with a removal of all tagged entries. The wider removal takes the place of each
// one that it replaces, so the order holds.
//
// Sessions can have tags too, and must not be removed for those of others. If [Config.KeepsTags] says that there may be
// such entries, the tags get a limit of their own instead, beyond which the queue refuses new ones.

// Memory is the account of the invalidations that wait for a failing group.
type Memory interface {
	// Limit returns the number of bytes that they may hold. Call [Queue.Shrink] after it has been lowered.
	Limit() int64
	// Reserve adds bytes, which may be negative, to the account.
	Reserve(bytes int64)
}

// Shrink enforces the memory limit after it may have been lowered.
func (q *Queue) Shrink() {
	if q.reservedBytes.Load() > q.cfg.Memory.Limit() {
		q.locked(q.enforceMemoryLimit)
	}
}

// markFailing applies the memory limit to groups that have an outage, without waiting for an attempt to fail.
func (q *Queue) markFailing(cursors []*cursor) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, c := range cursors {
		c.failing = c.running
	}
	q.enforceMemoryLimit()
}

// The caller of the methods below holds the queue's mutex.

// enforceMemoryLimit widens the removals of the failing groups until the rest fit, starting with the map that takes
// the most memory. The tags compete like a map.
func (q *Queue) enforceMemoryLimit() {
	var failing []*cursor
	for _, c := range q.cursors {
		if c.failing {
			failing = append(failing, c)
		}
	}
	keepsTags := len(failing) > 0 && q.cfg.KeepsTags != nil && q.cfg.KeepsTags()
	var total, kept int64
	for len(failing) > 0 {
		var largest Map
		largest, total, kept = measure(q.batches, failing, keepsTags)
		if total == 0 || total <= q.cfg.Memory.Limit() {
			break
		}
		q.widen(q.batches, failing, largest)
		q.compact(0)
	}
	q.refusesTags = kept > q.cfg.Memory.Limit()
	total += kept
	previous := q.reservedBytes.Swap(total)
	if total != previous {
		q.cfg.Memory.Reserve(total - previous)
	}
}

// measure returns the memory that the groups retain in the batches, and the map with the largest share of it, which
// is the zero value for the tags. With keepsTags, it returns the memory of the tags separately.
func measure(batches []*batch, cursors []*cursor, keepsTags bool) (largest Map, total, kept int64) {
	shares := make(map[Map]int64)
	count := func(m Map, bytes int64) {
		total += bytes
		shares[m] += bytes
		if shares[m] > shares[largest] {
			largest = m
		}
	}
	for _, b := range batches {
		retainsTags := false
		for _, c := range cursors {
			p := b.parts[c.slot()]
			if p == nil {
				continue
			}
			retainsTags = retainsTags || p.scope == listedTags
			for _, l := range p.lists {
				count(l.m, l.memory())
			}
		}
		if retainsTags && keepsTags {
			kept += b.tags.memory()
		} else if retainsTags {
			count(Map{}, b.tags.memory())
		}
	}
	return largest, total, kept
}

// widenAttempt widens the largest removals of an attempt that was too large.
func (q *Queue) widenAttempt(a *attempt) {
	cursors := []*cursor{a.cursor}
	largest, total, _ := measure(a.batches, cursors, false)
	if total > 0 {
		q.widen(a.batches, cursors, largest)
	}
}

// widen replaces the keys of m, or the tags if m is the zero value, in the groups' parts of the batches.
func (q *Queue) widen(batches []*batch, cursors []*cursor, m Map) {
	for _, b := range batches {
		for _, c := range cursors {
			p := b.parts[c.slot()]
			if m == (Map{}) && p.tagScope() == listedTags {
				b.setScope(p, allTags)
				c.widened++
			}
			if l := p.find(m); l != nil && !l.all {
				l.widen()
				c.widened++
			}
		}
		b.trim()
	}
	if m == (Map{}) {
		q.logOverflow("tags", "all")
	} else {
		q.logOverflow("map", m.Name)
	}
}

func (q *Queue) logOverflow(key, value string) {
	if q.cfg.LogLimiter.Allow("overflow\n" + key + value) {
		q.cfg.Log.Warn("too many pending invalidations; invalidating all potentially affected entries",
			"event", "invalidations_overflowed", key, value)
	}
}
