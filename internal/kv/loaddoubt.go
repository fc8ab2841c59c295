package kv

import (
	"context"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/store"
)

// Suppose that node A crashes before it can invalidate tea. The replicated coverage then tells when an invalidation may
// have been lost; fsm/coverage.go tells that story with times. This file applies it to the entry that a GetOrLoad on B
// has just found, and tells the loader whether to reload. Without it, B would return the old price until its TTL.
//
// All times are cluster times. docs/design/freshness.md has the design.

// partitionGapMargin extends each gap for the entries of partitions. A load that spans a gap may have read an old row,
// and must not be stored. A partition knows of no gaps, so only the loading node can discard it, and that node hears of
// the gap slightly late. An entry from just after the gap is therefore suspect too.
const partitionGapMargin = int64(time.Second)

// BirthTime returns the time at which an entry was stored.
func (eng *Engine) BirthTime(b store.Birth) int64 { return b.PastTime(eng.node.CoarseTime()) }

// Age returns the time since an entry was stored.
func (eng *Engine) Age(b store.Birth) time.Duration {
	return max(-eng.node.Remaining(eng.BirthTime(b)), 0)
}

// mayNeedReload is a cheap test for an entry of a replicated map. If it is false, so are [Map.InDoubt] and
// [Shard.PrecedesGap], and this node has not loaded a newer value than the entry's. Every hit of GetOrLoad runs it, and
// most make no further call.
func (r *reader) mayNeedReload(e *store.Entry, v *store.Value) bool {
	c := r.node.Coverage()
	overdueAt := c.Through + int64(fsm.GracePeriod(fsm.StalenessBound))
	// A Birth holds only the low bits of a time, so restoring the others takes a time near the present. overdueAt is
	// one, and saves reading the clock. If it is long past, stored may be wrong, but the last line then returns true
	// anyway.
	stored := v.Birth().PastTime(overdueAt)
	if stored <= c.GapEnd || e.Validation() == store.Superseded {
		return true
	}
	return !r.node.IsFarOff(overdueAt) && r.node.Expired(overdueAt)
}

// isTrusted reports whether a GetOrLoad with the given context may return an entry although it may need a reload. A nil
// context counts as nested.
//
// Suppose that a service with MaxStaleness of a day is deployed daily. Most of its entries then precede a gap, but are
// not due for hours. Their hits end here, instead of being looked up again by the loader.
func (r *reader) isTrusted(ctx context.Context, key string, found store.Found) bool {
	if ctx == nil || found.Entry.Validation() == store.Superseded {
		return false
	}
	stored := r.m.Engine.BirthTime(found.Value.Birth())
	isYoung := r.node.IsFarOff(fsm.TrustedUntil(stored, r.m.stalenessBound()))
	if !isYoung && r.m.InDoubt(r.m.local, key, stored) {
		return false
	}
	return !r.m.Engine.IsNested(ctx)
}

// InDoubt reports whether GetOrLoad must reload a value of shard s that was stored at the given time.
func (m *Map) InDoubt(s *Shard, key string, stored int64) bool {
	return m.Engine.node.Expired(m.doubtFrom(s, key, stored))
}

// TimeInDoubt returns for how long [Map.InDoubt] has been true. The result is negative if it is false.
func (m *Map) TimeInDoubt(s *Shard, key string, stored int64) time.Duration {
	return -m.Engine.node.Remaining(m.doubtFrom(s, key, stored))
}

// doubtFrom returns the time from which [Map.InDoubt] is true unless further check-ins arrive, or 0 for never.
func (m *Map) doubtFrom(s *Shard, key string, stored int64) int64 {
	if m.Engine.checkIns == nil {
		return 0
	}
	covered := m.Engine.node.Coverage().Covered(stored - s.gapMargin())
	if b, ok := s.backend.(*partitionBackend); ok {
		covered = min(covered, b.watermark.Through())
	}
	return fsm.DoubtFrom(key, stored, covered, m.stalenessBound())
}

func (m *Map) stalenessBound() time.Duration { return max(fsm.StalenessBound, m.guarantee.Staleness) }

// PrecedesGap reports whether a value was stored by the end of a gap. It will then be in doubt, if it is not already.
func (s *Shard) PrecedesGap(stored int64) bool {
	return s.Engine.node.Coverage().PrecedesGap(stored - s.gapMargin())
}

func (s *Shard) gapMargin() int64 {
	if s.at.IsMetadata() {
		return 0
	}
	return partitionGapMargin
}

// DataID identifies the shard's data for a running load, which may store its value only if the ID is still the same. It
// changes when the shard's group loses all its entries, and with them its record of invalidations. For a partition, it
// also changes when a gap ends. It is 0 if it is unknown.
func (s *Shard) DataID() uint64 {
	if s.Engine.checkIns == nil { // the entries last as long as this process, which is their only writer
		return 1
	}
	id := s.Group.DataID()
	if id == 0 || s.at.IsMetadata() {
		return id
	}
	return id + uint64(s.Engine.node.Coverage().GapEnd)
}
