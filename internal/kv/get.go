package kv

import (
	"reflect"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/store"
)

// reader is the part of a local read that does not depend on the types of a map.
type reader struct {
	m *Map

	callerCountsMisses, missesDoubtful, missesAging bool // see UseForLoads

	// The fields below are derived from m, which saves a hit several pointer dereferences.
	table          *fsm.Table // nil if m is partitioned
	node           *node.Node
	counters       *Counters
	pending        *invalidation.Set
	pendingTags    *invalidation.Set
	writeBacks     *atomic.Int64
	kind           command.MapType
	format         command.Format
	decodedFormat  command.Format // see [Schema.decodedFormat]
	renewThreshold int64
	guarantee      node.Guarantee
	sharesValues   bool // decoded values are kept in the read table; raw ones need no decoding
	mayBeBytes     bool // a value can be a []byte, which is never shared, because callers may modify it
}

func newReader(m *Map) reader {
	r := reader{m: m, node: m.Engine.node, counters: m.Counters, pending: &m.Shared.pending,
		pendingTags: m.Engine.invalidations.Tags(), kind: m.Target.Type, format: m.Target.Format,
		writeBacks: &m.Shared.WriteBacks, renewThreshold: m.renewer.threshold,
		guarantee: m.guarantee, decodedFormat: m.Schema.decodedFormat(),
		sharesValues: !m.Schema.CopyOnRead && m.Schema.Plan.Encoding() != value.Raw,
		mayBeBytes:   reflect.TypeFor[[]byte]().AssignableTo(m.Schema.ValueType)}
	if m.local != nil {
		r.table = m.local.Table
	}
	return r
}

// forEntries returns the reader of GetEntry, which looks again after a miss. Its table is nil if no local read can
// provide the map's consistency. If it has a bound, that covers [Map.hasContact], which saves reading the clock twice.
func (r reader) forEntries() reader {
	r.callerCountsMisses = true
	if r.guarantee.Linearizable {
		r.table = nil
	}
	if r.m.needsContact {
		r.guarantee.Staleness = min(r.guarantee.Staleness, maxContactAge)
	}
	return r
}

// mayServeEntries reports whether GetEntry may use r, which is a result of forEntries.
func (r *reader) mayServeEntries() bool {
	if r.table == nil || r.m.Engine.Err() != nil {
		return false
	}
	return !r.m.needsContact || r.guarantee.Bounded || r.m.hasContact()
}

// mayRead reports whether a local read may return the entry under key.
func (r *reader) mayRead(key string) bool { return r.m.isWithin(r.guarantee) && !r.m.local.Hides(key) }

// isRestricted reports whether [reader.mayRead] can be false for any key.
func (r *reader) isRestricted() bool {
	return r.guarantee.Bounded || r.pending.IsActive() || !r.node.IsServing()
}

// miss counts a miss, and returns false.
func (r *reader) miss() bool {
	if !r.callerCountsMisses {
		r.counters.CountRead(false)
	}
	return false
}

// recheckExpiry returns found with the result of [unexpired] as its value.
func (r *reader) recheckExpiry(found store.Found) store.Found {
	v := unexpired(r.node, found.Entry, found.Value)
	if v == found.Value {
		return found
	}
	return store.Found{Entry: found.Entry, Value: v}
}

// decodesDirectly reports whether a value of format f needs no [SchemaChecker.Adapt].
func (r *reader) decodesDirectly(f command.Format) bool {
	return f == r.format || (f.Encoding() == r.format.Encoding() && r.format.CanRead(f))
}

// sharedValue returns the *decodedAs in found if this reader may use it, and otherwise nil. The caller checks its
// type.
func (r *reader) sharedValue(found store.Found) any {
	d := found.Decoded
	if d == nil || !r.sharesValues {
		return nil
	}
	// A map without TagsFunc reads marked values too.
	if d.Format == r.decodedFormat || d.Format == r.decodedFormat.WithMark() {
		return d.Value
	}
	return nil
}

// share measures found.Decoded, and adds it to the read table. variable points to its value field. A value whose
// size cannot be measured is not added, because it could exceed the budget.
func (r *reader) share(table *fsm.Table, found store.Found, variable any) {
	limit := table.MaxDecoded()
	bytes, ok := r.m.Schema.Plan.HeapSize(variable, found.Value.Bytes(), limit, store.AllocSize)
	if !ok {
		if bytes <= limit && !r.m.Shared.hasUnmeasurable.Load() {
			r.m.Shared.hasUnmeasurable.Store(true)
		}
		return
	}
	// The record and the variable are a single allocation.
	allocated := func(pointer any) int64 { return store.AllocSize(int(reflect.TypeOf(pointer).Elem().Size())) }
	found.Decoded.Format = r.decodedFormat.WithMarkOf(found.Value.Format())
	table.Admit(found, bytes-allocated(variable)+allocated(found.Decoded.Value))
}
