package fsm

import (
	"container/heap"
	"iter"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
)

const (
	// victimsPerTurn is the number of consecutive victims taken from one map when several maps are
	// evictable.
	victimsPerTurn = 64
	// maxShrinkEntries is the approximate number of cache entries that one log entry evicts after a limit
	// was lowered. It is bounded because writes wait while entries are evicted.
	maxShrinkEntries = 2048
)

// rerank reorders the evictable maps by their ages (see mapState.age) at the given version. The order
// changes over time, because a map with an eviction penalty ages faster than the others. With n maps,
// rerank does its work at most once every n writes, so the amortized cost per write is constant.
func (w *worklist) rerank(version uint64) {
	if version-w.rankedAt >= uint64(len(w.evictable)) {
		w.rankedAt = version
		heap.Init(&w.evictable)
	}
}

// oldestMap returns the evictable map with the highest age, or nil. It refreshes ages lazily, at the top of
// the heap, so those of other maps may be overestimates.
func (w *worklist) oldestMap() *mapState {
	for len(w.evictable) > 0 {
		s := w.evictable[0]
		if s.policy == nil || s.policy.Len() == 0 {
			w.evictable.Remove(s)
			continue
		}
		s.oldest, _ = s.policy.Oldest()
		s.penalty = s.policy.Penalty()
		if w.evictable.Update(s); w.evictable[0] == s {
			return s
		}
	}
	return nil
}

// addOldestVictims adds victims with a total cost of need, always taking them from the map with the highest age.
func (w *worklist) addOldestVictims(v *command.Victims, need int64) {
	for need > 0 && !v.Full() {
		s := w.oldestMap()
		if s == nil {
			return
		}
		if len(w.evictable) == 1 && s.proposed.next == nil {
			s.addVictimsUntil(v, need, 0)
			return
		}
		before := s.proposed.cost
		if !s.addTurn(v, need) {
			w.evictable.Remove(s) // it has no victims left; resetProposals adds it back
		}
		need -= s.proposed.cost - before
	}
}

// addTurn adds up to victimsPerTurn victims from the map, and returns false if it has none left. Taking one
// victim at a time would make maps of equal age alternate, and the log entry would then repeat a map name
// before each victim.
func (s *mapState) addTurn(v *command.Victims, need int64) bool {
	p := &s.proposed
	if p.next == nil {
		p.next, p.stop = iter.Pull(s.policy.Victims)
		s.worklist.proposing = append(s.worklist.proposing, s)
	}
	for limit := p.cost + need; p.cost < limit && !v.Full(); {
		e, ok := p.next()
		if !ok {
			return false
		}
		s.addVictim(v, e)
		if p.count%victimsPerTurn == 0 {
			break
		}
	}
	return true
}

// addVictimsForLimits adds the victims that the map's own limits require, beyond those already proposed.
func (s *mapState) addVictimsForLimits(v *command.Victims, bytes int64) {
	if s.limits.unlimited() || s.policy == nil || s.policy.Len() == 0 {
		return
	}
	entries, cost := s.entries.Len()-s.limits.entries, s.cost-s.limits.bytes
	if s.overLimits() {
		avgCost := s.cost/s.entries.Len() + 1
		entries, cost = min(entries, maxShrinkEntries), min(cost, maxShrinkEntries*avgCost)
	}
	if newEntries, newBytes := s.entryGrowth.estimate(bytes), s.byteGrowth.estimate(bytes); bytes > 0 &&
		!s.byteGrowth.idle() {
		entries += newEntries
		cost += newBytes
	}
	s.addVictimsUntil(v, cost-s.proposed.cost, entries-s.proposed.count)
}

// addVictimsUntil adds victims until they amount to at least the given cost and number of entries.
func (s *mapState) addVictimsUntil(v *command.Victims, cost, entries int64) {
	p := &s.proposed
	cost += p.cost
	entries += p.count
	skip := p.count
	needMore := func() bool { return (p.cost < cost || p.count < entries) && !v.Full() }
	for needMore() {
		if p.next == nil {
			s.worklist.proposing = append(s.worklist.proposing, s)
			s.policy.Victims(func(e *store.Entry) bool {
				if skip > 0 { // already added
					skip--
					return true
				}
				s.addVictim(v, e)
				return needMore()
			})
			return
		}
		e, ok := p.next()
		if !ok {
			return
		}
		s.addVictim(v, e)
	}
}

func (s *mapState) addVictim(v *command.Victims, e *store.Entry) {
	v.Add(s.name, e.Key(), e.Value().Version())
	s.proposed.count++
	s.proposed.cost += s.costOf(e)
}

// resetProposals clears the proposals of all maps.
func (w *worklist) resetProposals() {
	for _, s := range w.proposing {
		if s.proposed.stop != nil {
			s.proposed.stop()
		}
		s.proposed = proposal{}
		w.evictable.Update(s)
	}
	clear(w.proposing)
	w.proposing = w.proposing[:0]
}
