package fsm

import "github.com/inelpandzic/imdgo/internal/command"

// shown is the newest state that readers on this node may have seen before a Reset.
type shown struct{ founded, version uint64 }

// HideOlder must come before a Reset after which the node may receive the history of its cluster
// again. Until the new state is as new as the present one, readers find no entries. Otherwise they
// would see the former values of each key, one after the other.
func (m *Machine) HideOlder() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.behind.Load() && m.version > 0 {
		m.shown = shown{m.removals.founded, m.version}
	}
}

// compareWithShown hides or shows the entries. The versions of another cluster say nothing about
// the age of the state. The caller holds the mutex.
func (m *Machine) compareWithShown() {
	if m.shown.version == 0 {
		return
	}
	if m.version < m.shown.version && (m.version == 0 || m.removals.founded == m.shown.founded) {
		m.behind.Store(true)
	} else if m.behind.Swap(false) {
		m.shown = shown{}
		for _, t := range m.tables {
			t.loseChanges(nil) // watchers may have read a map while it was hidden
		}
	}
}

// isHidden reports whether readers must find no entries, see [Machine.HideOlder].
func (t *Table) isHidden() bool { return t.machine.behind.Load() && !command.IsInternal(t.name) }
