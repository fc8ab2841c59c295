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

// migrate moves the next entries to the map's policy.
func (s *mapState) migrate() {
	m := &s.migration
	scratch := s.worklist.scratch
	for moved := 0; moved < migrationStep && m.isRunning(); moved += len(scratch) {
		var reached uint64
		var more bool
		scratch, reached, more = s.entries.After(m.cursor, scratch)
		last := m.spans[len(m.spans)-1].last
		for _, e := range scratch {
			if e.Number() <= last {
				s.moveToPolicy(e)
			}
		}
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
	s.migrate()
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
