package kv

import (
	"cmp"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
)

// Shared is the node-local state that all handles of a map share.
type Shared struct {
	pending  invalidation.Set
	observed atomic.Bool   // writes are reported to the Observer; see Observe
	encoding atomic.Uint32 // the value.Encoding with which the map was last opened, or 0
}

// An Observer is notified of the keys and tags that this node is about to write or invalidate, even if the
// operation then fails.
type Observer interface {
	Forget(name, key string)
	ForgetAll(name string)
	ForgetTags(command.Tags)
}

// Observe starts reporting the map's writes to the store's Observer. It is opt-in, so that maps that never
// use GetOrLoad do not pay for the notifications.
func (m *Shared) Observe() {
	if !m.observed.Load() {
		m.observed.Store(true)
	}
}

// sharedOf returns the shared state of the named map.
func (s *Store) sharedOf(name string) *Shared {
	m, ok := s.shared.Load(name)
	if !ok {
		m, _ = s.shared.LoadOrStore(name, new(Shared))
	}
	return m.(*Shared)
}

// ForgetAll tells the observer that this node is about to remove all entries of the named map.
func (s *Store) ForgetAll(name string) {
	if m, ok := s.shared.Load(name); ok && m.(*Shared).observed.Load() {
		s.Observer.ForgetAll(name)
	}
}

// forget tells the observer that this node is about to write or remove keys.
func (m *Map) forget(keys ...Key) {
	if m.Shared.observed.Load() {
		for _, key := range keys {
			m.Store.Observer.Forget(m.Name, key.Encoded)
		}
	}
}

// Lifetime returns the TTL that an entry written with ttl would get, or 0 if it would not expire.
func (m *Map) Lifetime(ttl command.TTL) time.Duration {
	if ttl.Capped {
		own := time.Duration(ttl.Nanoseconds)
		return min(own, cmp.Or(m.Lifetime(command.TTL{}), own))
	}
	if ttl.Explicit {
		return time.Duration(ttl.Nanoseconds)
	}
	info, _ := m.Store.node.Table(m.Name).Info()
	switch declared := time.Duration(info.TTL); {
	case m.MapTTL != 0 && (declared == 0 || m.MapTTL < declared): // the handle's TTL may not be registered yet
		return m.MapTTL
	case info.HasTTL:
		return declared
	}
	return time.Duration(ttl.Nanoseconds)
}
