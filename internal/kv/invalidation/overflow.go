package invalidation

import (
	"fmt"
	"iter"

	"github.com/inelpandzic/imdgo/internal/errs"
)

// This file limits the memory of the groups that are failing. On overflow, it replaces the keys of a map with a
// removal of the whole map, or the tags with a removal of all tagged entries. The wider removal takes the place of each
// one that it replaces, so the order holds. Removing too much is safe for values that can be reloaded.
//
// Sessions can have tags too, and must not be removed for those of others. Unless [Config.Sessions] rules out such
// entries, the tags get a limit of their own instead, beyond which the queue refuses new ones.

// Sessions tells whether there are entries that nothing can reload.
type Sessions int

const (
	// NoSessions means that all entries can be reloaded.
	NoSessions Sessions = iota
	// HasSessions means that a map may hold such entries.
	HasSessions
	// UnknownSessions means that the node can tell only once it has caught up.
	UnknownSessions
)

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
	limit := q.cfg.Memory.Limit()
	u := measure(q.batches, failing, false)
	keepsTags := u.exceeds(limit) && q.cfg.Sessions() != NoSessions
	if keepsTags {
		u = measure(q.batches, failing, true)
	}
	for u.exceeds(limit) {
		q.widen(q.batches, failing, largestShare(q.batches, failing, keepsTags))
		q.compact(0)
		u = measure(q.batches, failing, keepsTags)
	}
	q.refusesTags = u.keptTags > limit
	total := u.widenable + u.keptTags
	previous := q.reservedBytes.Swap(total)
	if total != previous {
		q.cfg.Memory.Reserve(total - previous)
	}
}

// A usage is the memory that some groups retain in some batches.
type usage struct {
	widenable int64 // of the removals that may be widened
	keptTags  int64 // of the tags that must stay exact
}

func (u usage) exceeds(limit int64) bool { return u.widenable > max(limit, 0) }

// measure returns the usage of the groups in the batches. Every invalidation in an outage calls it, so it must not
// allocate.
func measure(batches []*batch, cursors []*cursor, keepsTags bool) (u usage) {
	if len(cursors) == 0 {
		return u
	}
	for m, bytes := range shares(batches, cursors) {
		if keepsTags && m == (Map{}) {
			u.keptTags += bytes
		} else {
			u.widenable += bytes
		}
	}
	return u
}

// largestShare returns the map that has the largest part of the widenable usage. The zero value stands for the tags.
func largestShare(batches []*batch, cursors []*cursor, keepsTags bool) (largest Map) {
	totals := make(map[Map]int64)
	for m, bytes := range shares(batches, cursors) {
		if keepsTags && m == (Map{}) {
			continue
		}
		totals[m] += bytes
		if totals[m] > totals[largest] {
			largest = m
		}
	}
	return largest
}

// shares yields the memory of each list of keys that the groups retain in the batches, with its map, and that of each
// list of tags, with the zero value.
func shares(batches []*batch, cursors []*cursor) iter.Seq2[Map, int64] {
	return func(yield func(Map, int64) bool) {
		for _, b := range batches {
			retainsTags := false
			for _, c := range cursors {
				p := b.parts[c.slot()]
				if p == nil {
					continue
				}
				retainsTags = retainsTags || p.scope == listedTags
				for _, l := range p.lists {
					if !yield(l.m, l.memory()) {
						return
					}
				}
			}
			if retainsTags && !yield(Map{}, b.tags.memory()) {
				return
			}
		}
	}
}

// widenAttempt widens the largest removals of an attempt that was too large. If only tags that must stay exact are
// left, it drops them. While that is unknown, they stay for the next attempt.
func (q *Queue) widenAttempt(a *attempt) {
	cursors := []*cursor{a.cursor}
	sessions := q.cfg.Sessions()
	keepsTags := sessions != NoSessions
	u := measure(a.batches, cursors, keepsTags)
	switch {
	case u.widenable > 0:
		q.widen(a.batches, cursors, largestShare(a.batches, cursors, keepsTags))
	case u.keptTags > 0 && sessions == HasSessions:
		q.dropTags(a)
	case u.keptTags > 0:
		a.cursor.failing = true // limits the memory of the removals behind them
	}
}

// dropTags drops the tags of an attempt. GetOrLoad then reloads all values, as after a crash.
func (q *Queue) dropTags(a *attempt) {
	for _, b := range a.batches {
		if p := b.parts[a.cursor.slot()]; p.tagScope() == listedTags {
			b.setScope(p, noTags)
			b.trim()
		}
	}
	err := fmt.Errorf("%w: the pending tags exceed the memory budget of another member", errs.ErrFull)
	q.failWaiters(a, Map{}, err)
	q.dropped.Add(1)
	q.cfg.Log.Error("dropped invalidations of tags", "event", "invalidations_dropped", "error", err)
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
