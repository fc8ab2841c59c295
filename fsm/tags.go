package fsm

import (
	"encoding/binary"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
)

// deleteTagged removes every entry, in any map, that carries one of the operation's tags.
func (x *executor) deleteTagged(op *command.Op) command.Result {
	version := x.state.nextVersion().Version
	op.Keys(func(tag []byte) { x.state.tagHistory.Add(version, binary.BigEndian.Uint64(tag), x.state.target) })
	for _, s := range x.state.maps {
		if s.entries.FirstTagged() != nil {
			op.Keys(func(key []byte) {
				tag := binary.BigEndian.Uint64(key)
				for e := s.entries.FirstWithTag(tag); e != nil; e = s.entries.FirstWithTag(tag) {
					x.invalidate(s, e, version)
				}
			})
		}
	}
	return command.Result{Code: command.Applied}
}

// clearTagged removes every tagged entry, in any map.
func (x *executor) clearTagged() command.Result {
	version := x.state.nextVersion().Version
	x.state.tagHistory.addAll(version)
	for _, s := range x.state.maps {
		for e := s.entries.FirstTagged(); e != nil; e = s.entries.FirstTagged() {
			x.invalidate(s, e, version)
		}
	}
	return command.Result{Code: command.Applied}
}

// invalidate removes an entry and records the removal as a Delete of its key would, so that a reload of the
// key that is already running cannot store the entry again.
func (x *executor) invalidate(s *mapState, e *store.Entry, version uint64) {
	x.history.recordRemoval(s.nameHash, e.Hash(), version)
	s.remove(e)
	x.invalidations.Add(1)
	for _, l := range s.table.logs {
		l.resyncIfTooLarge() // one invalidation can remove any number of entries
	}
}

// Invalidations returns the number of entries removed by tag. It takes no lock, so it shows the progress of
// a long [Machine.Apply].
func (m *Machine) Invalidations() uint64 { return m.executor.invalidations.Load() }

// FirstInvalidation is [History.FirstInvalidation] for the machine that holds this map.
func (t *Table) FirstInvalidation(tags command.Tags, since uint64) (first, now uint64) {
	return t.history.FirstInvalidation(tags, since)
}
