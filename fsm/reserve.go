package fsm

import (
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
)

// reserve frees enough memory for an operation. It first removes expired entries, earliest first, and then
// evicts as many as necessary of the victims that the leader listed in the log entry. It never removes the
// entries in overwritten, which are the unexpired entries that the operation replaces, sorted by entry
// number.
//
// The result depends only on the state and the log. If it is not command.Applied, the operation must not be
// performed, but removed entries stay removed.
func (m *Machine) reserve(s *mapState, g growth, overwritten []*store.Entry) command.Code {
	m.byteGrowth.actualGrowth += max(g.bytes, 0)
	s.byteGrowth.actualGrowth += max(g.bytes, 0)
	s.entryGrowth.actualGrowth += g.entries
	if m.fitsAllLimits(s, g) {
		return command.Applied
	}
	essential := s.limits.policy == command.Essential
	if g.writtenBytes > m.limit && !essential && m.deferral&command.DeferRejection == 0 ||
		g.writtenBytes > s.limits.bytes || g.writtenEntries > s.limits.entries {
		return command.TooLarge // it would not fit even if all other entries were removed
	}
	entries, bytes := s.entries.Len(), s.cost
	for !s.fits(g) && (s.policy == nil || !s.hasShrunkBy(g, entries, bytes)) && m.expireNext(s) > 0 {
	}
	for !(m.fits(g) && m.fitsPinnedLimit(s, g)) && m.expireNext(nil) > 0 {
	}
	if !essential && m.deferIfNeeded(s, g) { // never defer an Essential map: its write may raise the limit
		return command.Deferred
	}
	if m.isFull(s, g) {
		if essential && s.fits(g) {
			m.limit = m.used + g.bytes // raised until other entries are evicted; see adjustLimit
			return command.Applied
		}
		s.rejected = rejectedWrite{g, m.clock.Load()}
		return command.OutOfMemory
	}
	for !s.fits(g) && !s.hasShrunkBy(g, entries, bytes) {
		if !m.victims.evictNext(m, s, overwritten) {
			m.byteGrowth.underestimated, s.byteGrowth.underestimated, s.entryGrowth.underestimated = true, true, true
			return command.Retry
		}
	}
	for !m.fits(g) {
		if !m.victims.evictNext(m, nil, overwritten) {
			m.byteGrowth.underestimated = true
			return command.Retry
		}
	}
	return command.Applied
}

// fitsAllLimits reports whether an operation fits without removing any entry.
func (m *Machine) fitsAllLimits(s *mapState, g growth) bool {
	return s.fits(g) && m.fits(g) && m.fitsPinnedLimit(s, g)
}

// isFull reports whether an operation cannot succeed even if every evictable entry is evicted.
func (m *Machine) isFull(s *mapState, g growth) bool {
	if s.policy == nil {
		return !s.fits(g) || !m.fitsPinnedLimit(s, g) || g.bytes > 0 && m.pinned+g.bytes > m.limit
	}
	return g.bytes > 0 && m.pinned+g.writtenBytes > m.limit
}

// rejectedWrite is the last write to a map that returned command.OutOfMemory. It is used only for diagnostics,
// and is not replicated.
type rejectedWrite struct {
	growth
	at int64 // cluster time of the rejection
}

// FullMaps returns the names of the maps that rejected a write with [command.OutOfMemory] at or after
// the cluster time since, and would still reject it.
func (m *Machine) FullMaps(since int64) (names []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, t := range m.existingTables {
		s := t.current.Load()
		if s.rejected.at >= since && m.isFull(s, s.rejected.growth) && !command.IsInternal(t.name) {
			names = append(names, t.name)
		}
	}
	return names
}

// fits reports whether the memory budget allows the growth.
func (m *Machine) fits(g growth) bool {
	return g.bytes <= 0 || m.used+g.bytes <= m.limit
}

// fitsPinnedLimit reports whether the limit on pinned (never evicted) entries allows the growth. That limit
// is the budget's PinnedLimit, and does not apply to Essential maps.
func (m *Machine) fitsPinnedLimit(s *mapState, g growth) bool {
	return g.bytes <= 0 || m.budget.PinnedLimit == 0 || s.policy != nil || s.limits.policy == command.Essential ||
		m.pinned+g.bytes <= m.budget.PinnedLimit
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
func (v *victims) read(m *Machine, encoded *command.Victims) error {
	v.runs, v.next = v.runs[:0], 0
	return encoded.Runs(func(name []byte, list command.VictimList) {
		t := m.tables[string(name)]
		if t == nil {
			return
		}
		s := t.current.Load()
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
func (v *victims) evictNext(m *Machine, s *mapState, overwritten []*store.Entry) bool {
	if s == nil {
		for ; v.next < len(v.runs); v.next++ {
			if v.runs[v.next].evictNext(m, overwritten) {
				return true
			}
		}
		return false
	}
	for s.victimRuns.first != 0 {
		r := &v.runs[s.victimRuns.first-1]
		if r.evictNext(m, overwritten) {
			s.table.removalCounts.evictedByMapLimits.Add(1)
			return true
		}
		s.victimRuns.first = r.next
	}
	return false
}

func (r *victimRun) evictNext(m *Machine, overwritten []*store.Entry) bool {
	for {
		key, version, ok := r.list.Next()
		if !ok {
			return false
		}
		if r.owner.evict(key, version, overwritten) {
			m.evictions.Add(1)
			r.owner.table.removalCounts.evicted.Add(1)
			return true
		}
	}
}

// expireNext removes the earliest expired entries of s, or of all maps if s is nil. It returns the number
// removed, which is 0 if none has expired.
func (m *Machine) expireNext(s *mapState) (n int) {
	if s == nil {
		n = m.expiryQueue.ExpireNext(m.appliedTime)
	} else {
		n = s.entries.ExpireNext(m.appliedTime)
	}
	m.expirations.Add(uint64(n))
	return n
}

// shrink removes expired entries, and then victims, until s is within its limits or, if s is nil, the
// machine is within its target. It stops after about maxShrinkEntries; later log entries remove the rest.
func (v *victims) shrink(m *Machine, s *mapState) {
	for n := 0; n < maxShrinkEntries && (s == nil && m.used > m.target || s != nil && s.needsShrinking()); n++ {
		if expired := m.expireNext(s); expired > 0 {
			n += expired - 1
		} else if !v.evictNext(m, s, nil) {
			return
		}
	}
}

// finish removes entries that exceed lowered limits, and discards the unused victims.
func (v *victims) finish(m *Machine) {
	v.shrink(m, nil)
	m.adjustLimit()
	for _, s := range m.busy {
		v.shrink(m, s)
	}
	for i := range v.runs {
		v.runs[i].owner.victimRuns = runRange{}
	}
	clear(v.runs) // the runs point into the log entry
	v.runs = v.runs[:0]
}
