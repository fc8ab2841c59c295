package fsm

import "github.com/inelpandzic/imdgo/internal/encoding/command"

// watermark identifies the newest state that readers on this node may have seen before a Reset: version is
// the state's version, and firstVersion, the version at which its cluster started, identifies that cluster.
type watermark struct{ firstVersion, version uint64 }

// HideUntilCaughtUp hides all entries from readers after the next [Machine.Reset], until the state has
// again reached the version that it has now. Call it before a Reset after which the node may replay its
// cluster's log. Readers would otherwise see each key step through its past values.
func (m *Machine) HideUntilCaughtUp() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.belowWatermark && m.version > 0 {
		m.watermark = watermark{m.removals.firstVersion, m.version}
	}
}

// updateHidden hides all entries while the state is older than the watermark, and reveals them once it has
// caught up. Versions of different clusters are not comparable. The caller holds mu.
func (m *Machine) updateHidden() {
	behind := m.version < m.watermark.version && (m.version == 0 || m.removals.firstVersion == m.watermark.firstVersion)
	if behind == m.belowWatermark {
		return
	}
	if m.belowWatermark = behind; !behind {
		m.watermark = watermark{}
	}
	m.publishHidden()
}

// HideDuringReplay hides all entries from readers until [Machine.FinishReplay]. Call it before a snapshot and a
// log are read from disk: the snapshot holds entries that the log, or the cluster, has since deleted.
func (m *Machine) HideDuringReplay() { m.setReplaying(true) }

// FinishReplay ends [Machine.HideDuringReplay]. Call it on any proof that the state includes all writes that were
// acknowledged before this process started. Repeated calls take no lock.
func (m *Machine) FinishReplay() {
	if !m.replayed.Load() {
		m.setReplaying(false)
	}
}

func (m *Machine) setReplaying(replaying bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.replaying != replaying {
		m.replaying = replaying
		m.publishHidden()
		m.logs.publish()
	}
	m.replayed.Store(!replaying)
}

// publishHidden hides or reveals all tables. The caller holds mu.
func (m *Machine) publishHidden() {
	for _, t := range m.tables {
		t.updateHidden()
		t.resyncLogs(nil) // watchers may have read a map while it was hidden
	}
}

// updateHidden copies the machine's hidden state to the table. Each table has its own copy of the flag, so
// that Get does not have to load a cache line of the Machine, which writes modify.
func (t *Table) updateHidden() {
	behind := t.machine.belowWatermark || t.machine.replaying
	t.hidden.Store(behind && !command.IsInternal(t.name))
}
