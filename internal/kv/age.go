package kv

import (
	"math/bits"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// RefreshTTL returns the TTL of a refreshed value. It does not follow an operator's change of the map's
// TTL, because the age of an entry is inferred from it.
func (m *Map) RefreshTTL(opts WriteOptions) command.TTL {
	if opts.TTL.Explicit {
		return opts.TTL
	}
	return command.TTL{Nanoseconds: int64(m.MapTTL), Explicit: true}
}

// IsDue reports whether an entry should be refreshed. It becomes due in the last tenth of RefreshAfter,
// so that keys that were loaded together drift apart. All reads and nodes agree on that point.
func (m *Map) IsDue(h *Hit, opts WriteOptions) bool {
	lead, window := m.RefreshTTL(opts).Nanoseconds-int64(m.RefreshAfter), int64(m.RefreshAfter/10)
	if m.RefreshAfter == 0 || opts.Err != nil || lead <= 0 || h.Deadline == 0 ||
		!m.Store.Node.Passed(h.Deadline-lead-window) {
		return false
	}
	jitter, _ := bits.Mul64((xxhash.Sum64String(h.Key)^h.Version)*0x9e3779b97f4a7c15, uint64(window))
	return m.Store.Node.Passed(h.Deadline - lead - int64(jitter))
}
