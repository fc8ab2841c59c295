package fsm

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
)

var mapMismatch = command.Result{Code: command.MapMismatch}

// applyOp applies an operation. The first operation on a map creates the map. The exception is an operation
// whose sender has declared options for the map: if the map was dropped, those options are lost, so the
// operation fails, and the sender must declare them again.
func (m *Machine) applyOp(op *command.Op) command.Result {
	switch op.Kind {
	case command.Drop:
		return m.drop(op.Map)
	case command.Trial:
		return m.nextVersion()
	case command.Register:
		return m.register(op)
	case command.Retire:
		return m.retire(op)
	case command.Override:
		return m.override(op)
	case command.SetOptions:
		return m.setOptions(op)
	case command.DeleteTagged:
		return m.deleteTagged(op)
	case command.ClearTagged:
		return m.clearTagged()
	}
	if op.Kind == command.SetManyIfUnchanged {
		return m.setManyIfUnchanged(op)
	}
	if op.Kind == command.Renew {
		return m.renew(op)
	}
	table := m.table(op.Map)
	s := table.current.Load()
	if op.Declared && (s == nil || !s.declared) && !m.registry.byID[idOf(op)].isDeclared() {
		return command.Result{Code: command.NotDeclared}
	}
	if s == nil {
		s = m.newMap(op.Type, declaredTTL{}, noLimits)
		table.setState(s)
		s.setOptions(m.registry.byID[idOf(op)])
		table.resyncLogs(s)
	}
	if s.mapType != op.Type {
		return mapMismatch
	}
	s.markBusy()
	s.encoding = cmp.Or(op.Format.Encoding(), s.encoding)
	switch op.Kind {
	case command.Set, command.SetIfAbsent, command.SetIfVersion:
		return m.set(s, op)
	case command.Increment:
		return m.increment(s, op)
	case command.SetMany:
		return m.setMany(s, op)
	case command.Delete:
		return m.deleteKeys(s, op)
	case command.DeleteIfVersion:
		return m.deleteIfVersion(s, op)
	case command.SetTTL:
		return m.setTTL(s, op)
	case command.Clear:
		return m.clear(table, s)
	default: // command.Declare; ReadOps rejects unknown kinds
		return declare(s, op)
	}
}

// nextVersion assigns the next version to a write and returns its result.
func (m *Machine) nextVersion() command.Result {
	m.version++
	return command.Result{Code: command.Applied, Version: m.version}
}

// find returns the entry of key, unless the entry has expired at the applied clock. An expired
// entry is absent to every operation, even while it is still in memory.
func (m *Machine) find(s *mapState, key []byte) (*store.Entry, *store.Value) {
	e := s.find(key)
	if v := m.liveValue(e); v != nil {
		return e, v
	}
	return nil, nil
}

// liveValue returns the value of an entry, or nil if the entry is missing or expired.
func (m *Machine) liveValue(e *store.Entry) *store.Value {
	if e == nil {
		return nil
	}
	if v := e.Value(); v.LiveAt(m.clock.Load()) {
		return v
	}
	return nil
}

// liveVersion returns the version of an entry, or 0 if the entry is missing or expired.
func (m *Machine) liveVersion(e *store.Entry) uint64 {
	if v := m.liveValue(e); v != nil {
		return v.Version()
	}
	return 0
}

func (m *Machine) set(s *mapState, op *command.Op) command.Result {
	e := s.find(op.Key)
	if op.Kind != command.Set && op.Kind != command.Increment {
		// For a SetIfAbsent, op.OldVersion is 0, which is the version of a missing entry.
		if version := m.liveVersion(e); version != op.OldVersion {
			return command.Result{Code: command.ConditionFailed, Version: version}
		}
	}
	cost := store.TaggedCost(op.Key, op.Value, op.Tags)
	g := s.growthOf(e, cost)
	if !m.fitsAllLimits(s, g) && m.removeExpired(s, entryList(e)) {
		e, g = nil, s.growthOf(nil, cost)
	}
	if code := m.reserve(s, g, entryList(e)); code != command.Applied {
		return command.Result{Code: code}
	}
	result := m.nextVersion()
	h := store.Header{Version: result.Version, Format: op.Format}
	h.Expiry, h.Birth = m.expiryFor(s, op.TTL), store.BirthAt(m.clock.Load())
	if op.TTL.Keep && m.liveValue(e) != nil {
		old := e.Value()
		h.Expiry, h.Birth = old.Expiry(), old.Birth()
	}
	s.put(e, op.Key, op.Value, op.Tags, h)
	return result
}

func (m *Machine) setMany(s *mapState, op *command.Op) command.Result {
	overwritten, code := m.reserveMany(s, op)
	if code != command.Applied {
		return command.Result{Code: code}
	}
	result := m.nextVersion()
	h := store.Header{Version: result.Version, Format: op.Format, Birth: store.BirthAt(m.clock.Load())}
	put := func(e *store.Entry, key, value []byte, ttl command.PairTTL, tags command.Tags) {
		h.Expiry = m.expiryFor(s, ttl.Or(op.TTL))
		s.put(e, key, value, tags, h)
	}
	if len(overwritten) > 0 {
		// First write the values that are smaller than the ones they replace, because the reservation
		// assumes that their memory has been freed.
		op.Pairs(func(key, value []byte, ttl command.PairTTL, tags command.Tags) {
			e := s.find(key)
			if e != nil && ttl != command.Remove && s.growthOf(e, store.TaggedCost(key, value, tags)).bytes < 0 {
				put(e, key, value, ttl, tags)
			}
		})
	}
	op.Pairs(func(key, value []byte, ttl command.PairTTL, tags command.Tags) {
		if ttl == command.Remove {
			m.deleteKey(s, key, result.Version)
			return
		}
		e := s.find(key)
		if len(overwritten) > 0 && m.liveVersion(e) == result.Version && bytes.Equal(e.Value().Bytes(), value) &&
			bytes.Equal(e.Tags(), tags) {
			return // already written above; watchers must not see the change twice
		}
		put(e, key, value, ttl, tags)
	})
	return result
}

func (m *Machine) setManyIfUnchanged(op *command.Op) command.Result {
	originalCount := op.Count
	op.KeepPairs(func(key []byte, tags command.Tags) bool {
		return m.isUnchanged(op, key) && m.firstInvalidation(tags, op.TagsSince) == 0
	})
	result := command.Result{Code: command.Applied}
	if op.Kind = command.SetMany; op.Count > 0 { // do not recreate a dropped map for an empty write
		result = m.applyOp(op)
	}
	if result.Code == command.Applied {
		result.Version = uint64(originalCount - op.Count)
	}
	return result
}

// reserveMany reserves memory for a SetMany. If memory is short, it looks up and returns the entries that
// the operation overwrites. Those entries must not be evicted to make room for the operation, or it could
// never succeed.
func (m *Machine) reserveMany(s *mapState, op *command.Op) ([]*store.Entry, command.Code) {
	var maxGrowth growth
	op.Pairs(func(key, value []byte, ttl command.PairTTL, tags command.Tags) {
		if ttl != command.Remove {
			maxGrowth.add(s.growthOf(nil, store.TaggedCost(key, value, tags)))
		}
	})
	if m.fitsAllLimits(s, maxGrowth) {
		return nil, m.reserve(s, maxGrowth, nil)
	}
	overwritten, g := s.overwrittenEntries(op, maxGrowth)
	if !m.fitsAllLimits(s, g) && m.removeExpired(s, overwritten) {
		overwritten, g = s.overwrittenEntries(op, maxGrowth)
	}
	return overwritten, m.reserve(s, g, overwritten)
}

// overwrittenEntries returns the entries that a SetMany replaces, sorted by entry number, and g reduced by
// their count and cost. If a key occurs twice in the operation, its entry is returned once.
func (s *mapState) overwrittenEntries(op *command.Op, g growth) (overwritten []*store.Entry, _ growth) {
	op.Pairs(func(key, _ []byte, ttl command.PairTTL, _ command.Tags) {
		if e := s.find(key); e != nil && ttl != command.Remove {
			overwritten = append(overwritten, e)
			g.entries--
		}
	})
	slices.SortFunc(overwritten, func(a, b *store.Entry) int { return cmp.Compare(a.Number(), b.Number()) })
	overwritten = slices.Compact(overwritten)
	for _, e := range overwritten {
		g.bytes -= s.costOf(e)
	}
	return overwritten, g
}

// removeExpired removes those of the given entries that have expired, which frees their memory like that of
// any other expired entry. It reports whether there were any.
func (m *Machine) removeExpired(s *mapState, entries []*store.Entry) (removed bool) {
	for _, e := range entries {
		if m.liveValue(e) == nil {
			s.remove(e)
			removed = true
		}
	}
	return removed
}

// entryList returns a slice containing e, or nil if e is nil.
func entryList(e *store.Entry) []*store.Entry {
	if e == nil {
		return nil
	}
	return []*store.Entry{e}
}

func (m *Machine) deleteKeys(s *mapState, op *command.Op) command.Result {
	result := m.nextVersion()
	op.Keys(func(key []byte) { m.deleteKey(s, key, result.Version) })
	result.Version = 0
	return result
}

func (m *Machine) deleteKey(s *mapState, key []byte, version uint64) {
	m.recordRemoval(s.nameHash, xxhash.Sum64(key), version)
	if e := s.find(key); e != nil {
		s.remove(e)
	}
}

func (m *Machine) deleteIfVersion(s *mapState, op *command.Op) command.Result {
	e, v := m.find(s, op.Key)
	if v == nil || v.Version() != op.OldVersion {
		return command.Result{Code: command.ConditionFailed, Version: m.liveVersion(e)}
	}
	m.recordRemoval(s.nameHash, e.Hash(), m.nextVersion().Version)
	s.remove(e)
	return command.Result{Code: command.Applied}
}

func (m *Machine) setTTL(s *mapState, op *command.Op) command.Result {
	e, v := m.find(s, op.Key)
	if v == nil {
		return command.Result{Code: command.ConditionFailed}
	}
	birth := v.Birth()
	if op.TTL.Nanoseconds != 0 {
		birth = store.BirthAt(m.clock.Load())
	}
	s.setExpiry(e, m.expiryFor(s, op.TTL), birth)
	return command.Result{Code: command.Applied, Version: v.Version()}
}

func (m *Machine) renew(op *command.Op) command.Result {
	table := m.existingTables[string(op.Map)]
	if table == nil {
		return command.Result{Code: command.Applied}
	}
	s := table.current.Load()
	if s.mapType != op.Type {
		return mapMismatch
	}
	expiry := min(op.Expiry, m.expiryFor(s, op.TTL))
	op.Keys(func(key []byte) {
		if e, v := m.find(s, key); v != nil && v.Expiry() != 0 && v.Expiry() < expiry {
			s.setExpiry(e, expiry, v.Birth())
		}
	})
	return command.Result{Code: command.Applied}
}

func (m *Machine) clear(table *Table, s *mapState) command.Result {
	result := m.nextVersion()
	m.recordRemoval(s.nameHash, wholeMap, result.Version)
	s.clear()
	empty := m.newMap(s.mapType, s.ttl, s.limits)
	empty.declared = s.declared
	empty.encoding = s.encoding
	table.setState(empty)
	result.Version = 0
	return result
}

// drop removes the map and its options. Its [Table] remains valid if [Machine.Table] has returned it.
func (m *Machine) drop(name []byte) command.Result {
	result := m.nextVersion()
	m.recordRemoval(nameHash(name), wholeMap, result.Version)
	result.Version = 0
	defer m.dropRegistrations(string(name)) // deferred, because it must see that the map no longer exists
	table := m.tables[string(name)]
	if table == nil {
		return result
	}
	if s := table.current.Load(); s != nil {
		s.clear()
		table.setState(nil)
	}
	table.opened = false
	table.openedType = 0
	return result
}

func declare(s *mapState, op *command.Op) command.Result {
	s.declared = true
	op.Options(func(o command.Option) {
		switch o.Field {
		case command.FieldTTL:
			s.ttl = declaredTTL{nanoseconds: int64(o.Value), declared: true}
		case command.FieldEntries:
			s.limits.entries = limitOrMax(o.Value)
		case command.FieldBytes:
			s.limits.bytes = limitOrMax(o.Value)
		case command.FieldPolicy:
			s.setPolicy(command.Policy(o.Value))
		}
	})
	return command.Result{Code: command.Applied}
}

// limitOrMax converts a declared limit: 0 means no limit.
func limitOrMax(limit uint64) int64 {
	if limit == 0 {
		return math.MaxInt64
	}
	return int64(limit)
}

// expiryFor returns the expiry time of an entry written now, or 0 if it never expires. The operation's
// explicit TTL takes precedence over the map's declared TTL, which takes precedence over the default TTL of
// the caller's cache.
func (m *Machine) expiryFor(s *mapState, ttl command.TTL) int64 {
	d := ttl.Nanoseconds
	if !ttl.Explicit && s.ttl.declared {
		d = s.ttl.nanoseconds
	} else if ttl.Capped && s.ttl.declared && s.ttl.nanoseconds != 0 {
		d = min(d, s.ttl.nanoseconds)
	}
	if d == 0 {
		return 0
	}
	if clock := m.clock.Load(); d <= math.MaxInt64-clock {
		return clock + d
	}
	return math.MaxInt64
}

// isUnchanged reports whether key satisfies the condition of a SetManyIfUnchanged: it has been neither
// written nor removed after version op.Since, and any unexpired entry has a version of at most
// op.OldVersion.
func (m *Machine) isUnchanged(op *command.Op, key []byte) bool {
	if op.Since > m.version { // a version from another cluster is not comparable
		return false
	}
	removed, written, e := m.lastChange(op.Map, key)
	if op.Since > 0 { // 0 means that the load started before the node knew any version
		removed = max(removed, m.removals.firstVersion)
	}
	return max(removed, written) <= op.Since && m.liveVersion(e) <= op.OldVersion
}
