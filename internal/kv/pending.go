package kv

import (
	"context"
	"strings"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// This file lets the other calls on a node see a value that GetOrLoad has returned, but not yet stored.

// HasWriteBacks reports whether this node is storing a loaded value of any map.
func (s *Engine) HasWriteBacks() bool {
	for _, r := range s.Counters.records.sweep() {
		if r.shared.WriteBacks.Load() != 0 {
			return true
		}
	}
	return false
}

// awaitWriteBack waits briefly for a write-back of key.
func (m *Map) awaitWriteBack(ctx context.Context, key Key) {
	if m.Shared.WriteBacks.Load() != 0 {
		m.Engine.Observer.AwaitWriteBack(ctx, m.Name, key.Encoded)
	}
}

// findWriteBack follows a miss in a replicated map. It returns the value of a write-back of key, or else the entry,
// because such a write may have ended since the miss. The key does not escape.
func (m *Map) findWriteBack(key string) (_ command.Format, data []byte, found bool) {
	if m.Shared.WriteBacks.Load() != 0 {
		data, found = m.Engine.Observer.FindWriteBack(m.local, m.Signature(), strings.Clone(key))
	}
	if found {
		return m.Target.Format, data, true
	}
	e, found := m.local.Peek(key)
	return e.Format, e.Bytes, found
}
