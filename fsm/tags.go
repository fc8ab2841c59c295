package fsm

import (
	"encoding/binary"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
)

// deleteTagged removes every entry, in any map, that carries one of the operation's tags.
func (m *Machine) deleteTagged(op *command.Op) command.Result {
	version := m.nextVersion().Version
	op.Keys(func(tag []byte) { m.tagHistory.Add(version, binary.BigEndian.Uint64(tag), m.target) })
	for _, t := range m.existingTables {
		if s := t.current.Load(); s.entries.FirstTagged() != nil {
			op.Keys(func(key []byte) {
				tag := binary.BigEndian.Uint64(key)
				for e := s.entries.FirstWithTag(tag); e != nil; e = s.entries.FirstWithTag(tag) {
					m.invalidate(s, e, version)
				}
			})
		}
	}
	return command.Result{Code: command.Applied}
}

// clearTagged removes every tagged entry, in any map.
func (m *Machine) clearTagged() command.Result {
	version := m.nextVersion().Version
	m.tagHistory.addAll(version)
	for _, t := range m.existingTables {
		for s := t.current.Load(); s.entries.FirstTagged() != nil; {
			m.invalidate(s, s.entries.FirstTagged(), version)
		}
	}
	return command.Result{Code: command.Applied}
}

// invalidate removes an entry and records the removal as a Delete of its key would, so that a reload of the
// key that is already running cannot store the entry again.
func (m *Machine) invalidate(s *mapState, e *store.Entry, version uint64) {
	m.recordRemoval(s.nameHash, e.Hash(), version)
	s.remove(e)
	m.invalidations.Add(1)
	for _, l := range s.table.logs {
		// One invalidation can remove any number of entries. Once the change log is too large to publish,
		// discard it and make the watchers reread the map, so that its memory stays bounded.
		if l.bytes/2 > m.local.maxChangeBytes {
			l.resync()
		}
	}
}

// Invalidations returns the number of entries removed by tag. It takes no lock, so it shows the progress of
// a long [Machine.Apply].
func (m *Machine) Invalidations() uint64 { return m.invalidations.Load() }

// FirstInvalidation returns the version of the first invalidation of any of the tags after since, or 0 if
// there was none; see [TagHistory.First]. It also returns the current version.
func (m *Machine) FirstInvalidation(tags command.Tags, since uint64) (first, now uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.firstInvalidation(tags, since), m.version
}

// FirstInvalidation is [Machine.FirstInvalidation] for the machine that holds this map.
func (t *Table) FirstInvalidation(tags command.Tags, since uint64) (first, now uint64) {
	return t.machine.FirstInvalidation(tags, since)
}

func (m *Machine) firstInvalidation(tags command.Tags, since uint64) uint64 {
	if len(tags) > 0 && (since > m.version || since > 0 && since < m.removals.firstVersion) {
		return 1 // since is from another cluster, so assume an invalidation at the earliest version
	}
	return m.tagHistory.First(tags, since)
}
