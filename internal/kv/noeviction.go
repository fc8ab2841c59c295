package kv

import (
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// This file tells whether there are entries that nothing can reload, such as sessions.

// noteNoEvictionMap records that this process has opened a map with the policy NoEviction.
func (eng *Engine) noteNoEvictionMap(name string, hasTags bool) {
	eng.hasNoEvictionMap.Store(true)
	if hasTags {
		eng.hasTaggedSessions.Store(true)
	} else {
		eng.untaggedMaps.Store(name, nil)
	}
}

// HasNoEvictionMap reports whether this process has opened a map with the policy NoEviction.
func (eng *Engine) HasNoEvictionMap() bool { return eng.hasNoEvictionMap.Load() }

// mayHaveTaggedSessions reports whether a map without eviction may hold tagged entries. The registry does not record
// tags, so a map counts unless this process has opened it without them.
func (eng *Engine) mayHaveTaggedSessions() bool {
	if eng.hasTaggedSessions.Load() {
		return true
	}
	if !eng.node.IsServing() { // until it has caught up, its registry can lack any map of its cluster
		return true
	}
	for id, r := range eng.node.MetadataState().Registry.Registrations() {
		_, isUntagged := eng.untaggedMaps.Load(id.Name)
		if hasNoEviction(r) && !isUntagged {
			return true
		}
	}
	return !eng.node.IsServing() // a rejoin may have emptied the registry meanwhile
}

func hasNoEviction(r fsm.Registration) bool {
	policy := r.Declared[command.FieldPolicy]
	return policy.Valid && policy.Value == uint64(command.NoEviction)
}
