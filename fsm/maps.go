package fsm

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
)

// removalCounters counts a map's evictions and expirations on this node. It outlives the map's state.
type removalCounters struct {
	evicted, expired   atomic.Uint64
	evictedByMapLimits atomic.Uint64      // portion of evicted caused by the map's own limits
	expiryLag          *metrics.Durations // shared by all maps; see Machine.RecordExpiryLag
}

// expire removes an expired entry.
func (s *mapState) expire(e *store.Entry) {
	s.table.removalCounts.expired.Add(1)
	s.table.removalCounts.expiryLag.Add(time.Duration(s.state.clock-e.Value().Expiry()), 1)
	s.remove(e)
}

// MapInfo describes a map's options and usage at one point in time.
type MapInfo struct {
	Name    string
	Type    command.MapType
	Entries int
	Bytes   int64 // total [store.Cost] of the entries
	// Encoding is the value.Encoding of the latest write or Declare operation. It is a hint for tools that
	// do not know the map's Go type; individual values may have a different encoding.
	Encoding uint8
	// TTL is the default TTL of new entries in nanoseconds, where 0 means no expiry. HasTTL reports
	// whether the map declares a default.
	TTL    int64
	HasTTL bool
	// MaxEntries and MaxBytes are the map's limits. Zero means unlimited.
	MaxEntries, MaxBytes int64
	Policy               command.Policy
	// Evicted and Expired count the entries evicted and expired on this node. Limited is the
	// portion of Evicted caused by the map's own limits.
	Evicted, Expired, Limited uint64
}

// Maps describes all existing maps, in unspecified order.
func (m *Machine) Maps() []MapInfo {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := make([]MapInfo, 0, len(m.state.maps))
	for _, s := range m.state.maps {
		all = append(all, s.table.info())
	}
	return all
}

// Info describes the map. It returns false if the map does not exist.
func (t *Table) Info() (MapInfo, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.current.Load() == nil {
		return MapInfo{}, false
	}
	return t.info(), true
}

// info describes the map, which must exist. The caller holds the machine's mutex.
func (t *Table) info() MapInfo {
	s := t.current.Load()
	return MapInfo{
		Name:       t.name,
		Type:       s.mapType,
		Encoding:   s.encoding,
		Entries:    int(s.entries.Len()),
		Bytes:      s.cost,
		TTL:        s.ttl.nanoseconds,
		HasTTL:     s.ttl.declared,
		MaxEntries: zeroIfUnlimited(s.limits.entries),
		MaxBytes:   zeroIfUnlimited(s.limits.bytes),
		Policy:     s.limits.policy,
		Evicted:    t.removalCounts.evicted.Load(),
		Expired:    t.removalCounts.expired.Load(),
		Limited:    t.removalCounts.evictedByMapLimits.Load(),
	}
}

func zeroIfUnlimited(limit int64) int64 {
	if limit == math.MaxInt64 {
		return 0
	}
	return limit
}

// Find returns the table of the named map, or nil if the map neither exists nor has been opened by
// this process.
//
// The caller should not retain the result. Unless [Machine.Table] has also returned it, a map that
// is dropped and recreated may get a different table.
func (m *Machine) Find(name string) *Table {
	m.mu.Lock()
	defer m.mu.Unlock()
	t := m.tables.byName[name]
	if t == nil || t.current.Load() == nil && !t.opened {
		return nil
	}
	return t
}

// OpenedType returns the map's type or, if the map does not exist, the type that was passed to
// [Table.Open].
func (t *Table) OpenedType() command.MapType {
	if kind, ok := t.Kind(); ok {
		return kind
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.openedType
}
