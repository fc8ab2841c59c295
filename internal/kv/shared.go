package kv

import (
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
)

// Shared is the node-local state that all handles of a map share.
type Shared struct {
	pending  invalidation.Set
	observed atomic.Bool   // writes are reported to the Observer; see Observe
	encoding atomic.Uint32 // the value.Encoding with which the map was last opened, or 0

	waitsForAll atomic.Bool // a handle has WaitForAll, which then also applies to Drop and to OpenExisting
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
