package kv

import (
	"context"
	"strings"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// This file lets the other calls on a node see a value that GetOrLoad has returned, but not yet stored.

// HasPendingStores reports whether this node is storing a loaded value of any map.
func (s *Store) HasPendingStores() bool {
	for _, r := range s.Counters.records.sweep() {
		if r.shared.PendingStores.Load() != 0 {
			return true
		}
	}
	return false
}

// awaitStore waits briefly for a pending store of key.
func (m *Map) awaitStore(ctx context.Context, key Key) {
	if m.Shared.PendingStores.Load() != 0 {
		m.Store.Observer.AwaitStore(ctx, m.Name, key.Encoded)
	}
}

// findPending follows a miss in a replicated map. It returns the value of a pending store of key, or else the entry,
// because such a store may have ended since the miss. The key does not escape.
func (m *Map) findPending(key string) (_ command.Format, data []byte, found bool) {
	if m.Shared.PendingStores.Load() != 0 {
		data, found = m.Store.Observer.FindPending(m.local, m.Signature(), strings.Clone(key))
	}
	if found {
		return m.Target.Format, data, true
	}
	e, found := m.local.Peek(key)
	return e.Format, e.Bytes, found
}
