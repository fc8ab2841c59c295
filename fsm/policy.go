package fsm

import (
	"slices"

	"github.com/inelpandzic/imdgo/eviction"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
)

// Suppose that a release changes the eviction policy of a map with a million entries. Moving them to the new policy
// takes a second, for which all writes would wait. So each log entry moves only the next few, oldest first. The queues
// of a policy are local to a node, so the replicas need not agree on the progress.

// migrationStep is the number of entries that a log entry moves to a new policy, in about a millisecond.
const migrationStep = 2048

// A migration tracks the entries that have yet to move to the map's policy. They cannot be victims until then.
type migration struct {
	cursor uint64 // the entries up to this Entry.Number have moved
	spans  []span // of the entries that follow, in order; several if the policy has changed again meanwhile
	added  int    // the entries that have joined the last span since the last step
}

// A span is a range of entries that a former policy holds.
type span struct {
	policy eviction.Policy[*store.Entry] // nil if they were never evicted
	last   uint64                        // the highest Entry.Number
}

func (m *migration) isRunning() bool { return len(m.spans) > 0 }

// restart begins to move all entries, up to the given number, away from the map's current policy and any former ones.
func (m *migration) restart(current eviction.Policy[*store.Entry], last uint64) {
	m.spans = slices.Concat([]span{{current, m.cursor}}, m.spans, []span{{current, last}})
	m.cursor = 0
}

// policyOf returns the policy that holds e, or nil.
func (s *mapState) policyOf(e *store.Entry) eviction.Policy[*store.Entry] {
	for _, former := range s.migration.spans {
		if s.migration.cursor < e.Number() && e.Number() <= former.last {
			return former.policy
		}
	}
	return s.policy
}

// addToPolicy adds a new entry. During a migration, it joins the entries that have yet to move, or it would be evicted
// before them.
func (s *mapState) addToPolicy(e *store.Entry) {
	m := &s.migration
	if m.isRunning() {
		m.spans[len(m.spans)-1].last = e.Number()
		m.added++
	}
	if policy := s.policyOf(e); policy != nil {
		policy.Add(e)
	}
}

// migrate takes a step, which moves entries of at least the given cost to the map's policy, or all that are left.
func (s *mapState) migrate(cost int64) {
	m := &s.migration
	scratch := s.worklist.scratch
	count := migrationStep + m.added
	m.added = 0
	for (count > 0 || cost > 0) && m.isRunning() {
		var reached uint64
		var more bool
		scratch, reached, more = s.entries.After(m.cursor, scratch)
		for _, e := range scratch {
			s.moveToPolicy(e)
			cost -= s.costOf(e)
		}
		count -= len(scratch)
		clear(scratch)
		m.cursor = reached
		m.spans = slices.DeleteFunc(m.spans, func(former span) bool { return !more || former.last <= reached })
	}
	if !m.isRunning() {
		*m = migration{}
	}
	s.worklist.scratch = scratch[:0]
}

func (s *mapState) moveToPolicy(e *store.Entry) {
	if former := s.policyOf(e); former != nil {
		former.Remove(e)
	}
	if s.policy != nil {
		s.policy.Restore(e)
	}
}

// migrateForVictims lets each migrating map offer victims of the cost that the group needs, or that a write of the
// given growth needs under the map's own limits. Otherwise other maps would supply them, even those that are evicted
// last.
func (w *worklist) migrateForVictims(need, growth int64) {
	for _, s := range w.busy {
		if !s.migration.isRunning() || s.policy == nil || s.cleared {
			continue
		}
		cost := need
		if s.nearLimits() {
			cost = max(need, growth)
		}
		if cost > 0 {
			s.migrate(cost)
			w.evictable.Update(s)
		}
	}
}

// setPolicy changes the eviction policy. The new policy receives all entries in insertion order, as after a
// restore. If it costs more, the map may exceed its own limits and the budget until the leader has evicted the excess.
func (s *mapState) setPolicy(p command.Policy) {
	if p == s.limits.policy {
		return
	}
	s.migration.restart(s.policy, s.entries.LastNumber())
	cost := s.cost + s.entries.Len()*(policyCost(p)-policyCost(s.limits.policy))
	s.addCost(-s.cost) // subtract and re-add the cost, since the entries may become pinned or evictable
	s.limits.policy = p
	s.policy = s.newPolicy()
	s.migrate(0)
	s.addCost(cost)
	s.state.limit = max(s.state.limit, s.state.used) // raised until the excess is evicted; see adjustLimit
}

func (s *mapState) newPolicy() eviction.Policy[*store.Entry] {
	config := eviction.Config{Clock: func() uint64 { return s.state.version }, Remote: &s.remoteReads}
	switch s.limits.policy {
	case command.NoEviction, command.Essential:
		return nil
	case command.LRU:
		return eviction.NewLRU[*store.Entry](config)
	default:
		return eviction.NewS3FIFO[*store.Entry](config)
	}
}
