package loader

import (
	"context"
	"time"

	"github.com/inelpandzic/imdgo/internal/guard"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/kv/local"
	"github.com/inelpandzic/imdgo/internal/panics"
	entries "github.com/inelpandzic/imdgo/internal/store"
)

// This file decides whether GetOrLoad may return a cached value, or must reload it; see docs/design/staleness.md.

// A doubt holds the reasons not to return a cached value.
type doubt struct {
	isOverdue    bool // it may have missed an invalidation for as long as the map allows
	isSuperseded bool // this node has loaded a newer result
	precedesGap  bool // it may have missed an invalidation that is lost
}

// permits reports whether a caller may have the value. A load function must not build on one that precedes a gap,
// because its result would follow the gap, and never be reloaded.
func (d doubt) permits(isNested bool) bool {
	return !d.isOverdue && !d.isSuperseded && !(isNested && d.precedesGap)
}

// isUsable reports whether h has an entry that a caller with the given context may have.
func (l *loader) isUsable(ctx context.Context, h *hit) bool {
	if !l.isReadable(h) {
		return false
	}
	defer panics.Catch(l.group.store.Fail)
	d := l.doubtOf(h)
	isNested := d.precedesGap && guard.Value(ctx, outerKey{l.group}) != nil // the lookup is slow, and rarely matters
	return d.permits(isNested)
}

func (l *loader) isReadable(h *hit) bool { return h.Found() && !l.schema.IsForeign(h.Format) }

// doubtOf returns the reasons not to return the entry of h. There are none if it is missing or foreign.
func (l *loader) doubtOf(h *hit) doubt {
	if !l.isReadable(h) {
		return doubt{}
	}
	validation := h.shard.Validation(h.Entry)
	age, isRevalidated := l.revalidationAge(h.Key, validation)
	if validation == entries.Superseded || l.isSuperseded(h.Entry, age) {
		return doubt{isSuperseded: true}
	}
	stored := l.table.StoredAt(h.Entry)
	d := doubt{precedesGap: h.shard.PrecedesGap(stored)}
	if isRevalidated {
		d.precedesGap = d.precedesGap && l.loadPrecedesGap(h.shard, age)
	} else {
		d.isOverdue = l.table.InDoubt(h.shard, h.Key, stored)
	}
	return d
}

// doubtOfLocal is doubtOf for the node-local value of a key. Only a shadow lives long enough to become overdue.
func (l *loader) doubtOfLocal(h *hit, v *local.Value) doubt {
	age := l.group.host.Since(v.Start)
	now, _ := l.group.host.Time()
	return doubt{
		isOverdue:   age > local.MaxTTL && l.table.InDoubt(h.shard, h.Key, now-int64(age)),
		precedesGap: l.loadPrecedesGap(h.shard, age),
	}
}

// loadPrecedesGap is [shard.PrecedesGap] for a load that started age ago. A node that has neither a leader nor the
// cluster time knows only the gaps from before it started.
func (l *loader) loadPrecedesGap(s shard, age time.Duration) bool {
	now, isKnown := l.group.host.Time()
	return (isKnown || s.Outage() == 0) && s.PrecedesGap(now-int64(age))
}

// resultOf returns the entry of h as a result. It fails if the map cannot decode the entry.
func (l *loader) resultOf(h *hit, d doubt) (*result, error) {
	data, err := l.schema.Adapt(h.Format, h.Bytes)
	if err == nil {
		err = l.plan.Validate(data)
	}
	if err != nil {
		return nil, err
	}
	return &result{found: true, Value: kv.Value{Bytes: data, Tags: h.Tags}, precedesGap: d.precedesGap}, nil
}

// localResult is resultOf for a node-local value.
func localResult(v *local.Value, d doubt) *result {
	return &result{found: true, Value: kv.Value{Bytes: v.Bytes, Tags: v.Tags}, precedesGap: d.precedesGap}
}
