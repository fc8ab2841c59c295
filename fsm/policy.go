package fsm

import (
	"math"

	"github.com/inelpandzic/imdgo/eviction"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
)

// Suppose that a release changes the eviction policy of a map with a million entries. Moving them to the new policy
// takes a second, for which all writes would wait. So each log entry moves only the next few, oldest first. The queues
// of a policy are local to a node, so the replicas need not agree on the progress.

// migrationStep is the number of entries that a log entry moves to a new policy, in about a millisecond.
const migrationStep = 2048

// A migration tracks the entries that have yet to move to the map's policy: those whose Entry.Number is above cursor,
// and at most last. They cannot be victims until then.
type migration struct {
	from         eviction.Policy[*store.Entry] // nil if they were never evicted
	cursor, last uint64
}

func (m *migration) isRunning() bool { return m.cursor < m.last }

// policyOf returns the policy that holds e, or nil.
func (s *mapState) policyOf(e *store.Entry) eviction.Policy[*store.Entry] {
	m := &s.migration
	if m.isRunning() && m.cursor < e.Number() && e.Number() <= m.last {
		return m.from
	}
	return s.policy
}

// migrate moves at least n entries to the map's policy, or all that are left.
func (s *mapState) migrate(n int) {
	m := &s.migration
	scratch := s.worklist.scratch
	for n > 0 && m.isRunning() {
		var reached uint64
		var more bool
		scratch, reached, more = s.entries.After(m.cursor, scratch)
		for _, e := range scratch {
			if e.Number() > m.last {
				break
			}
			if m.from != nil {
				m.from.Remove(e)
			}
			if s.policy != nil {
				s.policy.Restore(e)
			}
		}
		n -= len(scratch)
		clear(scratch)
		m.cursor = reached
		if !more || !m.isRunning() {
			*m = migration{}
		}
	}
	s.worklist.scratch = scratch[:0]
}

// setPolicy changes the eviction policy. The new policy receives all entries in insertion order, as after a
// restore. If it costs more, the map may exceed its own limits and the budget until the leader has evicted the excess.
func (s *mapState) setPolicy(p command.Policy) {
	if p == s.limits.policy {
		return
	}
	s.migrate(math.MaxInt) // an earlier change may be incomplete
	s.migration = migration{from: s.policy, last: s.entries.LastNumber()}
	cost := s.cost + s.entries.Len()*(policyCost(p)-policyCost(s.limits.policy))
	s.addCost(-s.cost) // subtract and re-add the cost, since the entries may become pinned or evictable
	s.limits.policy = p
	s.policy = s.newPolicy()
	s.migrate(migrationStep)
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
