package kv

import (
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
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

// findTaggedSessions looks for a map without eviction that may hold tagged entries. The registry does not record tags,
// so a map counts unless this process has opened it without them.
func (eng *Engine) findTaggedSessions() invalidation.Sessions {
	if eng.hasTaggedSessions.Load() {
		return invalidation.HasSessions
	}
	return eng.searchRegistry(func() bool {
		for id, r := range eng.node.MetadataState().Registry.Registrations() {
			_, isUntagged := eng.untaggedMaps.Load(id.Name)
			if hasNoEviction(r) && !isUntagged {
				return true
			}
		}
		return false
	})
}

// findSessions tells whether any process has opened m without eviction.
func (m *Map) findSessions() invalidation.Sessions {
	if m.noEviction {
		return invalidation.HasSessions
	}
	return m.Engine.searchRegistry(func() bool { return hasNoEviction(m.registration()) })
}

// searchRegistry trusts a negative result of search only if the node was caught up all along. The registry lacks maps
// while the node joins, replays its log, or has dropped its state for a snapshot.
func (eng *Engine) searchRegistry(search func() bool) invalidation.Sessions {
	resets := eng.node.Reads.Resets()
	wasCaughtUp := eng.node.IsCaughtUp()
	if search() {
		return invalidation.HasSessions
	}
	if !wasCaughtUp || eng.node.Reads.Resets() != resets {
		return invalidation.UnknownSessions
	}
	return invalidation.NoSessions
}

func hasNoEviction(r fsm.Registration) bool {
	policy := r.Declared[command.FieldPolicy]
	return policy.Valid && policy.Value == uint64(command.NoEviction)
}
