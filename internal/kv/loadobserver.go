package kv

import (
	"context"
	"strings"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// This file tells the loader of this node's writes, and lets the other calls on the node see a value that GetOrLoad has
// returned, but not yet stored.

// HasWriteBacks reports whether this node is storing a loaded value of any map.
func (eng *Engine) HasWriteBacks() bool {
	for _, r := range eng.Counters.records.sweep() {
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

// An Observer holds the values that this node has loaded, but that the cluster does not have.
type Observer interface {
	// Forget, ForgetAll and ForgetTags report that this node is about to write or invalidate entries, even if the
	// operation then fails.
	Forget(name, key string)
	ForgetAll(name string)
	ForgetTags(command.Tags)

	// AwaitWriteBack waits briefly for a write-back of the key.
	AwaitWriteBack(ctx context.Context, name, key string)
	// FindWriteBack returns the value of a write-back of a key in a replicated map, if it is still valid.
	FindWriteBack(s *Shard, signature Signature, key string) ([]byte, bool)
}

// Observe starts reporting the map's writes to the engine's Observer. It is opt-in, so that maps that never
// use GetOrLoad do not pay for the notifications.
func (s *Shared) Observe() {
	if !s.observed.Load() {
		s.observed.Store(true)
	}
}

// forget tells the observer that this node is about to write or remove keys.
func (m *Map) forget(keys ...Key) {
	if m.Shared.observed.Load() {
		for _, key := range keys {
			m.Engine.Observer.Forget(m.Name, key.Encoded)
		}
	}
}

// ForgetAll tells the observer that this node is about to remove all entries of the named map.
func (eng *Engine) ForgetAll(name string) {
	r := eng.Counters.records.find(name)
	if r != nil && r.shared.observed.Load() {
		eng.Observer.ForgetAll(name)
	}
}

// MaxLocalBytes returns the current memory limit of this node's unreplicated cache of loaded values. That
// cache, the pending invalidations and the read tables share one budget; the tables get what the other two leave.
func (eng *Engine) MaxLocalBytes() int64 {
	limit := eng.node.MetadataState().Local.Limit()
	return max(limit-pendingMemory{eng.node}.Limit(), limit/2)
}
