package fsm

import (
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
)

// A limiter keeps the entries within the memory limit, and within the limits of their maps. It removes expired
// entries, evicts the victims that the leader has listed, and defers or rejects the writes that still do not fit.
// The machine's mutex guards it.
type limiter struct {
	state    *state
	worklist *worklist

	// The leader's decisions for the current log entry.
	logIndex uint64
	deferral command.Deferral // which operations may be deferred
	victims  victims

	// These fields are local to a node. No result depends on them.
	byteGrowth  *growthEstimate
	demand      Demand // memory that recent operations lacked
	expirations atomic.Uint64
}

// setBudget applies a budget that the leader has logged.
func (l *limiter) setBudget(b command.Budget) {
	if targetOf(b) > l.state.target {
		l.demand.Since = 0
	}
	l.state.setBudget(b)
}

// startLogEntry removes the expired entries that the leader asks for, and keeps its other decisions for the
// operations of the log entry at index.
func (l *limiter) startLogEntry(index uint64, d *command.Decisions) error {
	l.logIndex = index
	l.deferral = d.Defer
	for remaining := d.Expire; remaining > 0; {
		n := l.expireNext(nil)
		if n == 0 {
			break
		}
		remaining -= n
	}
	return l.victims.read(l.state.maps, &d.Victims)
}

// finishLogEntry removes entries that exceed lowered limits, and discards the unused victims.
func (l *limiter) finishLogEntry() {
	l.shrink(nil)
	l.state.adjustLimit()
	for _, s := range l.worklist.busy {
		l.shrink(s)
	}
	l.victims.discard()
	l.byteGrowth.update()
}

// reserve frees enough memory for an operation. It first removes expired entries, earliest first, and then
// evicts as many as necessary of the victims that the leader listed in the log entry. It never removes the
// entries in overwritten, which are the unexpired entries that the operation replaces, sorted by entry
// number.
//
// The result depends only on the state and the log. If it is not command.Applied, the operation must not be
// performed, but removed entries stay removed.
func (l *limiter) reserve(s *mapState, g growth, overwritten []*store.Entry) command.Code {
	l.byteGrowth.actualGrowth += max(g.bytes, 0)
	s.byteGrowth.actualGrowth += max(g.bytes, 0)
	s.entryGrowth.actualGrowth += g.entries
	if l.fitsAllLimits(s, g) {
		return command.Applied
	}
	essential := s.limits.policy == command.Essential
	if g.writtenBytes > l.state.limit && !essential && l.deferral&command.DeferRejection == 0 ||
		g.writtenBytes > s.limits.bytes || g.writtenEntries > s.limits.entries {
		return command.TooLarge // it would not fit even if all other entries were removed
	}
	entries, bytes := s.entries.Len(), s.cost
	for !s.fits(g) && (s.policy == nil || !s.hasShrunkBy(g, entries, bytes)) && l.expireNext(s) > 0 {
	}
	for !(l.fits(g) && l.fitsPinnedLimit(s, g)) && l.expireNext(nil) > 0 {
	}
	if !essential && l.deferIfNeeded(s, g) { // never defer an Essential map: its write may raise the limit
		return command.Deferred
	}
	if l.isFull(s, g) {
		if essential && s.fits(g) {
			l.state.limit = l.state.used + g.bytes // raised until other entries are evicted; see adjustLimit
			return command.Applied
		}
		s.rejected = rejectedWrite{g, l.state.clock}
		return command.OutOfMemory
	}
	for !s.fits(g) && !s.hasShrunkBy(g, entries, bytes) {
		if !l.victims.evictNext(s, overwritten) {
			l.byteGrowth.underestimated, s.byteGrowth.underestimated, s.entryGrowth.underestimated = true, true, true
			return command.Retry
		}
	}
	for !l.fits(g) {
		if !l.victims.evictNext(nil, overwritten) {
			l.byteGrowth.underestimated = true
			return command.Retry
		}
	}
	return command.Applied
}

// fitsAllLimits reports whether an operation fits without removing any entry.
func (l *limiter) fitsAllLimits(s *mapState, g growth) bool {
	return s.fits(g) && l.fits(g) && l.fitsPinnedLimit(s, g)
}

// isFull reports whether an operation cannot succeed even if every evictable entry is evicted.
func (l *limiter) isFull(s *mapState, g growth) bool {
	if s.policy == nil {
		return !s.fits(g) || !l.fitsPinnedLimit(s, g) || g.bytes > 0 && l.state.pinned+g.bytes > l.state.limit
	}
	return g.bytes > 0 && l.state.pinned+g.writtenBytes > l.state.limit
}

// rejectedWrite is the last write to a map that returned command.OutOfMemory. It is used only for diagnostics,
// and is not replicated.
type rejectedWrite struct {
	growth
	at int64 // cluster time of the rejection
}

// fits reports whether the memory budget allows the growth.
func (l *limiter) fits(g growth) bool {
	return g.bytes <= 0 || l.state.used+g.bytes <= l.state.limit
}

// fitsPinnedLimit reports whether the limit on pinned (never evicted) entries allows the growth. That limit
// is the budget's PinnedLimit, and does not apply to Essential maps.
func (l *limiter) fitsPinnedLimit(s *mapState, g growth) bool {
	return g.bytes <= 0 || l.state.budget.PinnedLimit == 0 || s.policy != nil || s.limits.policy == command.Essential ||
		l.state.pinned+g.bytes <= l.state.budget.PinnedLimit
}

// fits reports whether the map's own limits allow the growth.
func (s *mapState) fits(g growth) bool {
	return (g.bytes <= 0 || s.cost+g.bytes <= s.limits.bytes) &&
		(g.entries <= 0 || s.entries.Len()+g.entries <= s.limits.entries)
}

// hasShrunkBy reports whether the map, which held the given entries and bytes before the operation, has
// since shrunk by at least g. If so, the operation may proceed even though the map still exceeds a recently
// lowered limit. Each log entry evicts part of that excess, so no single write has to wait for all of it.
func (s *mapState) hasShrunkBy(g growth, entries, bytes int64) bool {
	return s.entries.Len()+g.entries <= entries && s.cost+g.bytes <= bytes
}

// read decodes the victims that a log entry lists. The decoded lists point into the log entry's buffer.
func (v *victims) read(maps map[string]*mapState, encoded *command.Victims) error {
	v.runs, v.next = v.runs[:0], 0
	return encoded.Runs(func(name []byte, list command.VictimList) {
		s := maps[string(name)]
		if s == nil {
			return
		}
		v.runs = append(v.runs, victimRun{owner: s, list: list})
		if n := len(v.runs); s.victimRuns.first == 0 {
			s.victimRuns = runRange{n, n}
		} else {
			v.runs[s.victimRuns.last-1].next = n
			s.victimRuns.last = n
		}
	})
}

// evictNext evicts the next victim of a map, or of any map if s is nil. It returns false if there
// is none.
func (v *victims) evictNext(s *mapState, overwritten []*store.Entry) bool {
	if s == nil {
		for ; v.next < len(v.runs); v.next++ {
			if v.evictFrom(&v.runs[v.next], overwritten) {
				return true
			}
		}
		return false
	}
	for s.victimRuns.first != 0 {
		r := &v.runs[s.victimRuns.first-1]
		if v.evictFrom(r, overwritten) {
			s.table.removalCounts.evictedByMapLimits.Add(1)
			return true
		}
		s.victimRuns.first = r.next
	}
	return false
}

// evictFrom evicts the next victim of a run. It returns false if there is none.
func (v *victims) evictFrom(r *victimRun, overwritten []*store.Entry) bool {
	for {
		key, version, ok := r.list.Next()
		if !ok {
			return false
		}
		if r.owner.evict(key, version, overwritten) {
			v.evictions.Add(1)
			r.owner.table.removalCounts.evicted.Add(1)
			return true
		}
	}
}

// expireNext removes the earliest expired entries of s, or of all maps if s is nil. It returns the number
// removed, which is 0 if none has expired.
func (l *limiter) expireNext(s *mapState) (n int) {
	if s == nil {
		n = l.worklist.expiries.ExpireNext(l.state.clock)
	} else {
		n = s.entries.ExpireNext(l.state.clock)
	}
	l.expirations.Add(uint64(n))
	return n
}

// shrink removes expired entries, and then victims, until s is within its limits or, if s is nil, the
// machine is within its target. It stops after about maxShrinkEntries; later log entries remove the rest.
func (l *limiter) shrink(s *mapState) {
	for n := 0; n < maxShrinkEntries && l.needsShrinking(s); n++ {
		if expired := l.expireNext(s); expired > 0 {
			n += expired - 1
		} else if !l.victims.evictNext(s, nil) {
			return
		}
	}
}

// discard discards the unused victims.
func (v *victims) discard() {
	for i := range v.runs {
		v.runs[i].owner.victimRuns = runRange{}
	}
	clear(v.runs) // the runs point into the log entry
	v.runs = v.runs[:0]
}

// needsShrinking reports whether s exceeds a lowered limit or, if s is nil, the state exceeds its target.
func (l *limiter) needsShrinking(s *mapState) bool {
	if s == nil {
		return l.state.used > l.state.target
	}
	return s.needsShrinking()
}
