package fsm

import (
	"slices"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// AddVictims adds to v the entries that a log entry may evict. bytes is the size of the log
// entry's operations. Only the leader calls AddVictims. The eviction policies of the leader choose
// the victims, and other nodes' policies may disagree.
//
// The next call adds unused victims again, before other entries of their map. If v is full and the
// victims do not suffice, the operations return command.Retry and their origin sends them again.
func (m *Machine) AddVictims(v *command.Victims, bytes int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	defer v.Done()
	defer m.endProposals()
	need := m.used - m.target
	if m.used > m.target {
		need = min(need, maxShrinkEntries*m.used/max(m.entries, 1)+1)
	}
	if bytes > 0 {
		need = max(need, m.used+m.byteGrowth.estimate(bytes)-m.limit)
	}
	limit := v.MaxBytes
	v.MaxBytes = limit / 2 // leave space for maps that are at their own limits
	m.addOldest(v, need)
	v.MaxBytes = limit
	for _, s := range m.busy { // after the others, because victims are evicted in this order
		s.addForLimits(v, bytes)
	}
}

// Shrinking reports whether the leader must evict entries although there are no writes, because a
// limit was lowered.
func (m *Machine) Shrinking() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.used > m.target && m.used > m.pinned {
		return true
	}
	return slices.ContainsFunc(m.busy, (*mapState).shrinks)
}
