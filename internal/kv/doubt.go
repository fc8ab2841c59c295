package kv

import (
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/store"
)

// This file tells the loader which values may have missed an invalidation; see docs/design/staleness.md. All times are
// cluster times.

// partitionGapMargin extends each gap for the entries of partitions. Their state machines know of no gap, so it is the
// loading node that discards a load that spans one, and that node learns of the gap slightly late.
const partitionGapMargin = int64(time.Second)

// BirthTime returns the time at which an entry was stored.
func (s *Store) BirthTime(b store.Birth) int64 { return b.PastTime(s.node.CoarseTime()) }

// mayNeedReload is a cheap test for an entry of a replicated map. If it is false, so are [Map.InDoubt] and
// [Shard.PrecedesGap], and the entry is not superseded. Every hit of GetOrLoad runs it, and most make no further call.
func (r *reader) mayNeedReload(e *store.Entry, v *store.Value) bool {
	c := r.node.Coverage()
	overdueAt := c.Through + int64(fsm.GracePeriod(fsm.StalenessBound))
	stored := v.Birth().PastTime(overdueAt) // this can be wrong only after overdueAt
	if stored <= c.GapEnd || e.Validation() == store.Superseded {
		return true
	}
	return !r.node.IsFarOff(overdueAt) && r.node.Expired(overdueAt)
}

// InDoubt reports whether GetOrLoad must reload a value of shard s that was stored at the given time.
func (m *Map) InDoubt(s *Shard, key string, stored int64) bool {
	return m.Store.node.Expired(m.doubtFrom(s, key, stored))
}

// doubtFrom returns the time from which [Map.InDoubt] is true unless further check-ins arrive, or 0 for never.
func (m *Map) doubtFrom(s *Shard, key string, stored int64) int64 {
	if m.Store.checkIns == nil {
		return 0
	}
	covered := m.Store.node.Coverage().Covered(stored - s.gapMargin())
	if b, ok := s.backend.(*partitionBackend); ok {
		covered = min(covered, b.watermark.Through())
	}
	return fsm.DoubtFrom(key, stored, covered, max(fsm.StalenessBound, m.guarantee.Staleness))
}

// PrecedesGap reports whether a value was stored by the end of a gap. It will then be in doubt, if it is not already.
func (s *Shard) PrecedesGap(stored int64) bool {
	return s.Store.node.Coverage().PrecedesGap(stored - s.gapMargin())
}

func (s *Shard) gapMargin() int64 {
	if s.at.IsMetadata() {
		return 0
	}
	return partitionGapMargin
}

// DataID returns a number that changes when no running load may store its value, or 0 if it is unknown. That is when
// the shard's group loses all its entries, or for a partition, when a gap ends.
func (s *Shard) DataID() uint64 {
	if s.Store.checkIns == nil { // the entries last as long as this process, which is their only writer
		return 1
	}
	id := s.Group.DataID()
	if id == 0 || s.at.IsMetadata() {
		return id
	}
	return id + uint64(s.Store.node.Coverage().GapEnd)
}
