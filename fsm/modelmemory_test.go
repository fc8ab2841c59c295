package fsm

import (
	"fmt"
	"math"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
)

// modelMemory is the part of the model that covers memory limits and evictions.
type modelMemory struct {
	limit      int64
	budget     command.Budget
	candidates []*modelCandidate // victims of the current log entry
}

func newModelMemory() modelMemory {
	return modelMemory{limit: math.MaxInt64, budget: command.Budget{Bytes: math.MaxInt64}}
}

// modelVictim is a victim in a log entry. A malformed victim has a key that is too long.
type modelVictim struct {
	table, key string
	version    uint64
	newRun     bool // starts a new run, even if the previous victim belongs to the same map
}

func (v modelVictim) isMalformed() bool { return len(v.key) > command.MaxKey }

// modelCandidate is a victim together with its map. If the map is cleared, the victim does not
// apply to the new map.
type modelCandidate struct {
	modelVictim
	owner *modelMap
	used  bool // already evicted or skipped
}

func (mm *modelMap) isPinned() bool { return mm.limits.policy >= command.NoEviction }

func (mm *modelMap) costOf(key, value string) int64 {
	return store.Cost(len(key), len(value)) + policyCost(mm.limits.policy)
}

func (mm *modelMap) cost() (sum int64) {
	for keyLen, e := range mm.entries {
		sum += mm.costOf(keyLen, e.value)
	}
	return sum
}

// used returns the cost of all entries, and the cost of those that are never evicted.
func (m *model) used() (used, pinned int64) {
	for _, mm := range m.maps {
		used += mm.cost()
		if mm.isPinned() {
			pinned += mm.cost()
		}
	}
	return used, pinned
}

func (m *model) setBudget(b command.Budget) {
	m.budget = b
	m.adjustLimit()
}

// adjustLimit raises the limit immediately, but lowers it only as far as the current usage allows.
func (m *model) adjustLimit() {
	used, _ := m.used()
	m.limit = max(m.budget.Bytes, min(m.limit, used))
}

func (mm *modelMap) declare(o command.Option) {
	switch o.Field {
	case command.FieldTTL:
		mm.declared, mm.ttl = true, int64(o.Value)
	case command.FieldEntries:
		mm.limits.entries = limitOrMax(o.Value)
	case command.FieldBytes:
		mm.limits.bytes = limitOrMax(o.Value)
	case command.FieldPolicy:
		mm.limits.policy = command.Policy(o.Value)
	}
}

// readVictims reads the victims of a log entry. It ignores victims of missing maps.
func (m *model) readVictims(victims []modelVictim) {
	m.candidates = nil
	broken, before := false, ""
	for _, v := range victims {
		if v.newRun || v.table != before {
			broken, before = false, v.table
		}
		if broken = broken || v.isMalformed(); broken {
			continue // a malformed victim also invalidates the rest of its run
		}
		if mm := m.maps[v.table]; mm != nil {
			m.candidates = append(m.candidates, &modelCandidate{modelVictim: v, owner: mm})
		}
	}
}

// evict evicts the next valid victim of a map, or of any map if from is nil. It skips protected
// keys.
func (m *model) evict(from *modelMap, spared modelProtected) bool {
	for _, v := range m.candidates {
		if v.used || from != nil && v.owner != from {
			continue
		}
		v.used = true
		e, exists := v.owner.entries[v.key]
		if exists && e.version == v.version && !v.owner.cleared && !v.owner.isPinned() &&
			!(v.owner == spared.owner && spared.keys[v.key]) {
			delete(v.owner.entries, v.key)
			m.recordRemoval(v.table, v.key, v.version)
			return true
		}
	}
	return false
}

// modelProtected holds the keys that an operation writes.
type modelProtected struct {
	owner *modelMap
	keys  map[string]bool
}

// reserve evicts entries until the pairs fit into a map. It returns command.Applied if they fit.
func (m *model) reserve(mm *modelMap, pairs ...[2]string) command.Code {
	var total, replacedCost, added int64 // cost of the new and of the replaced entries; number of missing keys
	replaced := map[string]bool{}
	for _, p := range pairs {
		total += mm.costOf(p[0], p[1])
		e, exists := mm.entries[p[0]]
		if !exists {
			added++
		} else if !replaced[p[0]] {
			replaced[p[0]] = true
			replacedCost += mm.costOf(p[0], e.value)
		}
	}
	grows := total - replacedCost
	inMap := func() bool {
		return (grows <= 0 || mm.cost()+grows <= mm.limits.bytes) &&
			(added == 0 || int64(len(mm.entries))+added <= mm.limits.entries)
	}
	inAll := func() bool {
		used, _ := m.used()
		return grows <= 0 || used+grows <= m.limit
	}
	if inMap() && inAll() {
		return command.Applied
	}
	// Expired entries are removed first, starting with those that the operation overwrites.
	for key := range replaced {
		if e := mm.entries[key]; m.isExpired(e) {
			delete(mm.entries, key)
			m.recordRemoval(m.nameOf(mm), key, e.version)
			return m.reserve(mm, pairs...)
		}
	}
	if total > m.limit && mm.limits.policy != command.Essential ||
		total > mm.limits.bytes || int64(len(pairs)) > mm.limits.entries {
		return command.TooLarge
	}
	entries, cost := int64(len(mm.entries)), mm.cost()
	shrunk := func() bool { return int64(len(mm.entries))+added <= entries && mm.cost()+grows <= cost }
	for !inMap() && (mm.isPinned() || !shrunk()) && m.expireNext(mm) > 0 {
	}
	for !inAll() && m.expireNext(nil) > 0 {
	}
	_, pinned := m.used()
	switch {
	case mm.isPinned() && (!inMap() || grows > 0 && pinned+grows > m.limit):
		if used, _ := m.used(); mm.limits.policy == command.Essential && inMap() {
			m.limit = used + grows
			return command.Applied
		}
		return command.OutOfMemory
	case !mm.isPinned() && grows > 0 && pinned+total > m.limit:
		return command.OutOfMemory
	}
	// If a map exceeds its own limits, a write need not bring it below them. It is enough that the
	// map does not grow.
	for !inMap() && !shrunk() {
		if !m.evict(mm, modelProtected{mm, replaced}) {
			return command.Retry
		}
	}
	for !inAll() {
		if !m.evict(nil, modelProtected{mm, replaced}) {
			return command.Retry
		}
	}
	return command.Applied
}

// evictExcess removes entries that exceed lowered limits, the expired ones first.
func (m *model) evictExcess() {
	shrink := func(from *modelMap, exceeds func() bool) {
		for n := 0; n < maxShrinkEntries && exceeds(); {
			expired := m.expireNext(from)
			if expired == 0 && !m.evict(from, modelProtected{}) {
				return
			}
			n += max(expired, 1)
		}
	}
	shrink(nil, func() bool { used, _ := m.used(); return used > m.budget.Bytes })
	m.adjustLimit()
	for _, mm := range m.maps {
		if !mm.isPinned() {
			shrink(mm, func() bool { return int64(len(mm.entries)) > mm.limits.entries || mm.cost() > mm.limits.bytes })
		}
	}
	m.candidates = nil
}

func (m *model) checkMemory(n *Machine) error {
	used, pinned := m.used()
	entries := 0
	for _, mm := range m.maps {
		entries += len(mm.entries)
	}
	if a := n.Account(); a.Entries != entries || a.Used != used || a.Limit != m.limit || a.Target != m.budget.Bytes {
		return fmt.Errorf("account %+v, want %d entries of %d bytes, limit %d, target %d", a, entries, used, m.limit,
			m.budget.Bytes)
	}
	if n.state.pinned != pinned || n.state.budget != m.budget {
		return fmt.Errorf("%d pinned bytes, budget of %v, want %d, %v", n.state.pinned, n.state.budget, pinned,
			m.budget)
	}
	return nil
}
