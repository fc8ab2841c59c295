package loader

import (
	"context"
	"math"
	"time"

	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/panics"
	entries "github.com/inelpandzic/imdgo/internal/store"
)

// This file decides whether GetOrLoad may return an entry, or must reload it; see docs/design/staleness.md.

// A doubt is a reason not to return an entry.
type doubt uint8

const (
	trusted  doubt = iota
	overdue        // it may have missed an invalidation for as long as the map allows
	unusable       // it is not even a fallback
)

func (l *loader) isReadable(h *kv.Hit) bool { return h.Found() && !l.Checker.IsForeign(h.Format) }

// isUsable reports whether h has an entry that a caller with the given context may have.
func (l *loader) isUsable(ctx context.Context, h *kv.Hit) bool {
	defer panics.Catch(l.Store.Fail)
	if !l.isReadable(h) {
		return false
	}
	if l.doubtOf(h, true) == trusted { // looking into the context is slow, and rarely matters
		return true
	}
	return l.doubtOf(h, false) == trusted && l.group.scopeOf(ctx) == nil
}

// doubtOf returns the reason not to return the entry of h. There is none if it is missing or foreign.
func (l *loader) doubtOf(h *kv.Hit, isNested bool) doubt {
	if !l.isReadable(h) {
		return trusted
	}
	validation := h.Shard.Validation(h.Entry)
	stored := l.storedAt(h)
	age, isRevalidated := l.revalidationAge(h.Key, validation)
	// A load function must not build on a value that precedes a gap, because its result would follow the gap, and never
	// be reloaded.
	precedesGap := isNested && h.Shard.PrecedesGap(stored)
	if precedesGap && isRevalidated {
		precedesGap = l.loadPrecedesGap(h.Shard, age)
	}
	switch {
	case validation == entries.Superseded, precedesGap:
		return unusable
	case isRevalidated:
		return trusted
	case l.InDoubt(h.Shard, h.Key, stored), l.mayBeSuperseded(h, stored):
		return overdue
	}
	return trusted
}

// loadPrecedesGap is [kv.Shard.PrecedesGap] for a load that started age ago. A node that has neither a leader nor the
// cluster time knows only the gaps from before it started.
func (l *loader) loadPrecedesGap(s *kv.Shard, age time.Duration) bool {
	now, isKnown := l.group.node.Time()
	return (isKnown || s.Period().Outage == 0) && s.PrecedesGap(now-int64(age))
}

// mayBeSuperseded reports whether an entry is due for a refresh, and older than a value that this node kept during an
// outage. The entry's validation cannot tell: it needs a replica, and is lost with the snapshot that may follow.
func (l *loader) mayBeSuperseded(h *kv.Hit, stored int64) bool {
	kept := time.Duration(l.keptInOutage.Load())
	if kept == 0 || !l.Refresh.IsDue(h.Entry) {
		return false
	}
	hasValidation := l.IsReplicated() && h.Shard.Period().Outage != 0
	return !hasValidation && l.ageOf(stored) > l.group.uptime()-kept
}

// storedAt returns the cluster time at which the entry of h was stored.
func (l *loader) storedAt(h *kv.Hit) int64 { return l.Store.BirthTime(entries.Birth(h.Birth)) }

func (l *loader) ageOf(stored int64) time.Duration {
	now, _ := l.group.node.Time()
	return time.Duration(now - stored)
}

// resultOf returns the entry of h as a result, or nil if it is missing or the map cannot decode it.
func (l *loader) resultOf(h *kv.Hit) *result {
	if !h.Found() {
		return nil
	}
	data, err := l.Checker.Adapt(h.Format, h.Bytes)
	if err != nil || l.Schema.Plan.Validate(data) != nil {
		return nil
	}
	return &result{found: true, Value: kv.Value{Bytes: data}}
}

// revalidationAge returns the time since an entry was revalidated, which is infinite if it never was, and whether that
// revalidation still lasts.
func (l *loader) revalidationAge(key string, v entries.Validation) (age time.Duration, lasts bool) {
	second, ok := v.Second(l.group.lastRevalidation.Load())
	if !ok {
		return math.MaxInt64, false
	}
	age = l.group.uptime() - time.Duration(second)*time.Second
	return age, age < l.trustFor(key, second)
}

// findRevalidated completes a lookup that has missed during an outage, because no leader confirms the map's
// MaxStaleness, or because a partition's replica lags. The data source may have confirmed the entry instead.
func (l *loader) findRevalidated(h *kv.Hit) {
	if h.Found() || h.Shard.Period().Outage == 0 {
		return
	}
	e, found := h.Shard.Peek(h.Key)
	if !found {
		return
	}
	if _, lasts := l.revalidationAge(h.Key, h.Shard.Validation(e)); lasts {
		h.Entry = e
	}
}
