package kv

import (
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// This file tells whether there are entries that nothing can reload, such as sessions.

// noteNoEvictionMap records that this process has opened a map with the policy NoEviction.
func (s *Engine) noteNoEvictionMap(name string, hasTags bool) {
	s.hasNoEvictionMap.Store(true)
	if hasTags {
		s.hasTaggedSessions.Store(true)
	} else {
		s.untaggedMaps.Store(name, nil)
	}
}

// HasNoEvictionMap reports whether this process has opened a map with the policy NoEviction.
func (s *Engine) HasNoEvictionMap() bool { return s.hasNoEvictionMap.Load() }

// mayHaveTaggedSessions reports whether a map without eviction may hold tagged entries. The registry does not record
// tags, so a map counts unless this process has opened it without them.
func (s *Engine) mayHaveTaggedSessions() bool {
	if s.hasTaggedSessions.Load() {
		return true
	}
	registrations := s.node.MetadataState().Registry.Registrations()
	if len(registrations) == 0 && !s.node.IsServing() { // it has yet to learn the maps of its cluster
		return true
	}
	for id, r := range registrations {
		_, isUntagged := s.untaggedMaps.Load(id.Name)
		if hasNoEviction(r) && !isUntagged {
			return true
		}
	}
	return false
}

func hasNoEviction(r fsm.Registration) bool {
	policy := r.Declared[command.FieldPolicy]
	return policy.Valid && policy.Value == uint64(command.NoEviction)
}
