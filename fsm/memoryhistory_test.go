package fsm

import (
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/eviction"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
)

// This file adds budgets, limits and victims to the random histories. The machine under test
// chooses some of the victims, and the others are random.

func (h *history) randomBudget() (b command.Budget) {
	for h.IntN(12) == 0 {
		b = command.Budget{Member: []string{"n1", "n2", "n3"}[h.IntN(3)], Bytes: 500 + h.Int64N(5000)}
		if h.IntN(4) == 0 {
			b.Bytes = math.MaxInt64
		}
	}
	return b
}

func (h *history) randomOptions() (options []command.Option) {
	ttl := command.Option{Field: command.FieldTTL, Value: uint64(h.randomTTL().Nanoseconds)}
	if !h.limited {
		return []command.Option{ttl}
	}
	for _, o := range []command.Option{ttl,
		{Field: command.FieldEntries, Value: h.Uint64N(7)},
		{Field: command.FieldBytes, Value: h.Uint64N(2) * (200 + h.Uint64N(2000))},
		{Field: command.FieldPolicy, Value: h.Uint64N(uint64(command.Essential) + 1)}} {
		if h.IntN(3) == 0 {
			options = append(options, o)
		}
	}
	return options
}

// randomVictims returns the leader's victims, mixed with random ones.
func (h *history) randomVictims() (victims []modelVictim) {
	if h.leader != nil && h.IntN(4) > 0 {
		victims = h.leader.proposedVictims(h.Int64N(1000))
	}
	if h.IntN(3) == 0 {
		return victims
	}
	for range h.IntN(8) {
		victims = slices.Insert(victims, h.IntN(len(victims)+1), h.randomVictim(victims))
	}
	return victims
}

// randomVictim returns a victim that may not exist, may already be in named, or may be written by the same
// log entry.
func (h *history) randomVictim(named []modelVictim) modelVictim {
	if len(named) > 0 && h.IntN(4) == 0 {
		return named[h.IntN(len(named))]
	}
	v := modelVictim{
		table:   []string{"", "a", "b", "c"}[h.IntN(4)],
		key:     h.randomKey(),
		version: h.model.version,
		newRun:  h.IntN(5) == 0,
	}
	if mm := h.model.maps[v.table]; mm != nil {
		v.version = mm.entries[v.key].version
	}
	switch h.IntN(12) {
	case 0:
		v.version += h.Uint64N(5) // a later write may get this version
	case 1:
		v.version -= min(v.version, 1)
	case 2:
		v.key = strings.Repeat("k", command.MaxKey+1)
	}
	return v
}

// proposedVictims returns the victims that a leader would add to the next log entry.
func (m *Machine) proposedVictims(bytes int64) (victims []modelVictim) {
	var v command.Victims
	m.Planner.AddVictims(&v, bytes)
	_ = v.Runs(func(name []byte, list command.VictimList) { // v is well formed
		first := true
		for key, version, ok := list.Next(); ok; key, version, ok = list.Next() {
			victims = append(victims, modelVictim{
				table:   string(name),
				key:     string(key),
				version: version,
				newRun:  first,
			})
			first = false
		}
	})
	return victims
}

// perturbPolicies makes a node's eviction policies differ from those of other nodes, in both data and
// order. No result may depend on them.
func (h *history) perturbPolicies(m *Machine) {
	for _, name := range shuffledKeys(h.Rand, m.tables.byName) {
		s := m.tables.byName[name].current.Load()
		if s == nil || s.policy == nil {
			continue
		}
		s.entries.Each(func(e *store.Entry) {
			for range h.IntN(3) {
				e.Hook().MarkRead()
			}
			if h.IntN(9) == 0 {
				s.remoteReads.Add(e.Hash(), 2)
			}
		})
		if h.IntN(3) > 0 {
			continue
		}
		declared, old := s.limits.policy, s.policy
		s.limits.policy = command.Policy(h.IntN(int(command.NoEviction)))
		s.policy = checkedPolicy{s.newPolicy(), &s.state.memoryAccount, h.t}
		s.limits.policy = declared
		s.entries.Each(func(e *store.Entry) {
			old.Remove(e)
			s.policy.Restore(e)
		})
	}
	m.proposedVictims(math.MaxInt32 * h.Int64N(2))
}

// checkedPolicy checks that memory usage is within the limit whenever an entry changes, even in the middle
// of an operation.
type checkedPolicy struct {
	eviction.Policy[*store.Entry]
	memory *memoryAccount
	t      testing.TB
}

func (w checkedPolicy) Add(e *store.Entry) {
	w.check()
	w.Policy.Add(e)
}

func (w checkedPolicy) Resize(e *store.Entry, delta int64) {
	w.check()
	w.Policy.Resize(e, delta)
}

func (w checkedPolicy) check() {
	if w.memory.used > w.memory.limit {
		w.t.Errorf("in the middle of an operation, %d bytes are used, limit %d", w.memory.used, w.memory.limit)
	}
}
