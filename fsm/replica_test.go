package fsm

import (
	"errors"
	"fmt"
	"math"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

const (
	second = int64(1e9)
	hour   = 3600 * second
)

// sessions is the default map of the tests.
var sessions = command.Target{Type: command.NewMapType(1<<59 | 1), Name: "sessions"}

// replica is a machine under test with its delivered results. At the end of each test it checks
// that the indexes and counters match the entries.
type replica struct {
	*Machine
	t         testing.TB
	delivered []command.Result // results of the last log entry
}

func newReplica(t testing.TB) *replica {
	r := &replica{t: t}
	r.Machine = New(func(_, _ uint64, results []command.Result, _ int64) {
		r.delivered = append(r.delivered, results...)
		if err := r.memoryAccount.invariants(r.tables); err != nil {
			t.Errorf("in the middle of a log entry: %v", err)
		}
	})
	t.Cleanup(func() {
		if err := errors.Join(r.invariants(), r.readBudget.checkCounts(r.tables)); err != nil {
			t.Error(err)
		}
	})
	return r
}

// apply applies a log entry and returns the results of its operations.
func (r *replica) apply(timestamp int64, decisions *command.Decisions, batches ...command.Batch) []command.Result {
	r.t.Helper()
	r.delivered = r.delivered[:0]
	if err := r.Apply(r.Index()+1, entryOf(timestamp, 0, decisions, batches...)); err != nil {
		r.t.Fatal(err)
	}
	return r.delivered
}

// do applies operations of a new origin, so that they are not duplicates.
func (r *replica) do(timestamp int64, ops ...op) []command.Result {
	r.t.Helper()
	return r.apply(timestamp, nil, batchOf(r.Index()+1<<32, 1, 1, timestamp, ops...))
}

// expect checks the result of an operation.
func expect(t testing.TB, what string, got []command.Result, code command.Code, version uint64) {
	t.Helper()
	if len(got) != 1 || got[0] != (command.Result{Code: code, Version: version}) {
		t.Errorf("%s: %+v, want code %d and version %d", what, got, code, version)
	}
}

// describe returns the value, version and expiry of a key, even if it has expired.
func (r *replica) describe(key string) string {
	_, v := r.Table(sessions.Name).Lookup(sessions.Type, key)
	if v == nil {
		return "nothing"
	}
	return fmt.Sprintf("%s@%d until %d", v.Bytes(), v.Version(), v.Expiry())
}

func (r *replica) expectEntry(key, want string) {
	r.t.Helper()
	if got := r.describe(key); got != want {
		r.t.Errorf("%s is %q, want %q", key, got, want)
	}
}

func (r *replica) hash() uint64 {
	_, h := r.Hash()
	return h
}

// entryOf returns a log entry with the leader's decisions.
func entryOf(timestamp, wallTime int64, decisions *command.Decisions, batches ...command.Batch) []byte {
	entry := command.AppendLogEntry(nil, timestamp, wallTime, decisions, len(batches))
	for i := range batches {
		entry = command.AppendBatch(entry, &batches[i])
	}
	return entry
}

// op is an encoded operation. Its timeout is one hour.
type op []byte

const timeout = 3600_000 // milliseconds

func batchOf(origin, firstPending, first uint64, base int64, ops ...op) command.Batch {
	p := command.Batch{Origin: origin, FirstPending: firstPending, First: first, Base: base, Count: len(ops)}
	for _, o := range ops {
		p.Ops = append(p.Ops, o...)
	}
	return p
}

func explicitTTL(ns int64) command.TTL { return command.TTL{Nanoseconds: ns, Explicit: true} }

func defaultTTL(ns int64) command.TTL { return command.TTL{Nanoseconds: ns} }

func set(key, value string, ttl command.TTL) op {
	return command.AppendSet(nil, command.Set, timeout, sessions, key, ttl, []byte(value), nil)
}

func setIfAbsent(key, value string) op {
	return command.AppendSet(nil, command.SetIfAbsent, timeout, sessions, key, command.TTL{}, []byte(value), nil)
}

func setIfVersion(key string, old uint64, value string) op {
	return command.AppendSetIfVersion(nil, timeout, sessions, key, old, command.TTL{}, []byte(value), nil)
}

func setIfUnchanged(key string, old, since uint64, value string) op {
	dst := command.AppendSetManyIfUnchanged(nil, timeout, sessions, old, since, 0, command.TTL{}, 1)
	return command.AppendPair(dst, key, []byte(value), 0, nil)
}

func setManyIfUnchanged(since uint64, keys ...string) op {
	dst := command.AppendSetManyIfUnchanged(nil, timeout, sessions, since, since, 0, command.TTL{}, len(keys))
	for _, key := range keys {
		dst = command.AppendPair(dst, key, []byte("loaded"), 0, nil)
	}
	return dst
}

func setMany(ttl command.TTL, keysAndValues ...string) op {
	dst := command.AppendSetMany(nil, timeout, sessions, ttl, len(keysAndValues)/2)
	for i := 0; i < len(keysAndValues); i += 2 {
		dst = command.AppendPair(dst, keysAndValues[i], []byte(keysAndValues[i+1]), 0, nil)
	}
	return dst
}

func del(keys ...string) op { return command.AppendDelete(nil, timeout, sessions, keys) }

func deleteIfVersion(key string, old uint64) op {
	return command.AppendDeleteIfVersion(nil, timeout, sessions, key, old)
}

func setTTL(key string, ttl int64) op {
	return command.AppendSetTTL(nil, timeout, sessions, key, ttl)
}

func renew(ttl, expiry int64, keys ...string) op {
	return command.AppendRenew(nil, timeout, sessions, ttl, expiry, keys)
}

func clearMap() op { return command.AppendClear(nil, timeout, sessions) }

func declareTTL(ns int64) op {
	return command.AppendDeclare(nil, timeout, sessions,
		[]command.Option{{Field: command.FieldTTL, Value: uint64(ns)}})
}

func barrier() op { return command.AppendBarrier(nil, timeout) }

// invariants compares all indexes and counters with the entries.
func (m *Machine) invariants() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, table := range m.tables {
		if s := table.state.Load(); s != nil {
			if err := s.invariants(); err != nil {
				return fmt.Errorf("map %q: %w", name, err)
			}
		}
	}
	if err := errors.Join(m.memoryAccount.invariants(m.tables), m.worklist.invariants(m.tables)); err != nil {
		return err
	}
	for id, o := range m.origins {
		if n := len(o.rows); n&(n-1) != 0 || n > command.MaxWindow {
			return fmt.Errorf("origin %d: the ring has %d rows", id, n)
		}
		for i, r := range o.rows {
			if r.sequence != 0 && o.at(r.sequence) != &o.rows[i] {
				return fmt.Errorf("origin %d: sequence %d is in row %d of %d", id, r.sequence, i, len(o.rows))
			}
			if r.sequence >= o.firstPending && r.notAfter > o.maxNotAfter {
				return fmt.Errorf("origin %d: sequence %d has the deadline %d, after maxNotAfter, %d", id, r.sequence,
					r.notAfter, o.maxNotAfter)
			}
		}
	}
	return nil
}

// invariants checks that the worklist contains every map that needs maintenance, and no cleared map.
func (w *worklist) invariants(tables map[string]*Table) error {
	timed, timetabled, evictable := 0, 0, 0
	for name, table := range tables {
		s := table.state.Load()
		if s == nil {
			continue
		}
		d := &s.entries.expiries
		timed += d.expiring
		if len(d.slots) > 0 && (d.heapPos == 0 || d.slots[0].first.before(d.next)) {
			return fmt.Errorf("map %q: an entry expires at %v, the expiry queue has %v (%d)", name, d.slots[0].first,
				d.next, d.heapPos)
		}
		if d.heapPos > 0 {
			timetabled++
		}
		if s.heapPos > 0 {
			evictable++
		}
		if s.policy != nil && s.policy.Len() > 0 && s.heapPos == 0 ||
			(s.needsShrinking() || s.entries.Rebuilding()) && !s.busy {
			return fmt.Errorf("map %q: evictable: %v, busy: %v", name, s.heapPos > 0, s.busy)
		}
	}
	if w.expiryQueue.expiring != timed || len(w.expiryQueue.maps) != timetabled || len(w.evictable) != evictable {
		return fmt.Errorf("%d expiring entries, %d maps in the expiry queue and %d evictable ones, want "+
			"%d, %d and %d",
			w.expiryQueue.expiring, len(w.expiryQueue.maps), len(w.evictable), timed, timetabled, evictable)
	}
	return nil
}

func (a *memoryAccount) invariants(tables map[string]*Table) error {
	var used, pinned, entries int64
	for _, table := range tables {
		if s := table.state.Load(); s != nil {
			used += s.cost
			entries += s.entries.Len()
			if s.policy == nil {
				pinned += s.cost
			}
			if s.memory != a {
				return errors.New("a map is in another account")
			}
		}
	}
	if a.entries != entries || a.used != used || a.pinned != pinned || used > a.limit || a.limit < a.target {
		return fmt.Errorf("%d entries, %d bytes are used and %d are pinned, the counters say %d, %d and %d; limit "+
			"%d, target %d",
			entries, used, pinned, a.entries, a.used, a.pinned, a.limit, a.target)
	}
	return nil
}

func (s *mapState) invariants() error {
	entries, bytes, linked, timed, cost := 0, 0, 0, 0, int64(0)
	var err error
	last := uint64(0)
	s.entries.Each(func(e *Entry) {
		key, v := e.Key(), e.Value()
		indexed, _ := s.entries.index.get(s.entries.index.hash(key), key)
		switch {
		case indexed != e:
			err = fmt.Errorf("the index returns another entry for %q", key)
		case e.Number() <= last:
			err = fmt.Errorf("%q has number %d after %d", key, e.Number(), last)
		case v == nil:
			err = fmt.Errorf("%q has no value", key)
		case v.size() != e.size:
			err = fmt.Errorf("%q has a value of %d bytes but the size %d", key, v.size(), e.size)
		case e.expiring != (v.expiry != 0) || e.expiring && e.slotID == 0:
			err = fmt.Errorf("%q with expiry %d: expiring: %v, in a slot: %v", key, v.expiry, e.expiring, e.slotID != 0)
		case e.expiring && s.entries.expiries.slotsByID[e.slotID].first.expiry > v.expiry:
			err = fmt.Errorf("%q with expiry %d is in a slot that starts at %d", key, v.expiry,
				s.entries.expiries.slotsByID[e.slotID].first.expiry)
		}
		if err != nil {
			return
		}
		entries++
		last = e.Number()
		stored := len(v.Bytes()) + len(v.Tags()) + min(len(v.Tags()), 1)
		bytes += len(key) + stored
		cost += Cost(len(key), stored) + int64(v.Tags().Len())*postingCost + policyCost(s.limits.policy)
		if e.slotID != 0 {
			linked++
		}
		if e.expiring {
			timed++
		}
	})
	if err := errors.Join(err, s.tagInvariants()); err != nil {
		return err
	}
	if s.entries.Len() != int64(entries) || s.entries.bytes != int64(bytes) || s.cost != cost {
		return fmt.Errorf("the counters say %d entries of %d bytes with cost %d, want %d entries of %d bytes "+
			"with cost %d",
			s.entries.Len(), s.entries.bytes, s.cost, entries, bytes, cost)
	}
	if s.policy != nil && s.policy.Len() != entries {
		return fmt.Errorf("the eviction policy has %d entries, want %d", s.policy.Len(), entries)
	}
	if n := s.entries.index.maps.Load().current.Count() + len(s.entries.index.collisions.byKey); n > entries ||
		n < entries && !s.entries.Rebuilding() {
		return fmt.Errorf("the index has %d entries, want %d", n, entries)
	}
	if s.entries.expiries.expiring != timed {
		return fmt.Errorf("%d expiring entries are counted, want %d", s.entries.expiries.expiring, timed)
	}
	return s.entries.expiries.invariants(linked, func(e *Entry) bool {
		indexed, _ := s.entries.index.get(s.entries.index.hash(e.Key()), e.Key())
		return indexed == e
	})
}

func (x *expiryIndex) invariants(linked int, indexed func(*Entry) bool) error {
	if err := x.tableInvariants(); err != nil {
		return err
	}
	seen, open := make(map[*Entry]bool), 0
	for i, s := range x.slots {
		if !s.sorted {
			open++
		}
		if int(s.heapPos) != i+1 || s.size() == 0 || !s.sorted && x.unsorted[s.start] != s {
			return fmt.Errorf("slot %d at %d: heap position %d, %d entries, sorted: %v",
				s.start, i, s.heapPos, s.size(), s.sorted)
		}
		if i > 0 && s.first.before(x.slots[(i-1)/2].first) {
			return fmt.Errorf("slot %d is above the earlier slot %d in the heap", x.slots[(i-1)/2].start, s.start)
		}
		if err := s.invariants(); err != nil {
			return err
		}
		for at := range s.size() {
			e := *s.at(at)
			if e == nil {
				continue
			}
			if seen[e] || !indexed(e) {
				return fmt.Errorf("slot %d: %q occurs twice: %v, is in the map: %v", s.start, e.Key(), seen[e],
					indexed(e))
			}
			seen[e] = true
		}
	}
	if len(seen) != linked || x.entryCount != linked || len(x.unsorted) != open {
		return fmt.Errorf(
			"%d entries are in slots, the counter says %d, the entries say %d; %d slots are open, want %d",
			len(seen), x.entryCount, linked, len(x.unsorted), open)
	}
	return nil
}

// tableInvariants checks that every id belongs to a slot or is free.
func (x *expiryIndex) tableInvariants() error {
	if len(x.slotsByID) > 0 && len(x.slotsByID) != 1+len(x.slots)+len(x.freeIDs) {
		return fmt.Errorf("%d used and %d free ids, want %d in total", len(x.slots), len(x.freeIDs), len(x.slotsByID)-1)
	}
	for _, s := range x.slots {
		if s.id == 0 || x.slotsByID[s.id] != s {
			return fmt.Errorf("slot %d is not in the table under its id %d", s.start, s.id)
		}
	}
	free := make(map[uint32]bool)
	for _, id := range x.freeIDs {
		if id == 0 || free[id] || x.slotsByID[id] != nil {
			return fmt.Errorf("free id %d: occurs twice: %v, in use: %v", id, free[id], x.slotsByID[id] != nil)
		}
		free[id] = true
	}
	return nil
}

// invariants checks that every entry stores its index, that none expires before s.first, that the slot
// holds no removed entries, and that a small slot has little spare capacity.
func (s *slot) invariants() error {
	later := expiryKey{math.MaxInt64, math.MaxUint64}
	for i := range s.size() {
		e := *s.at(i)
		if e == nil && s.sorted {
			continue
		}
		if e.slotID != s.id || int(e.slotIndex) != i {
			return fmt.Errorf("slot %d: %q is at index %d of id %d but stores index %d of id %d", s.start, e.Key(), i,
				s.id, e.slotIndex, e.slotID)
		}
		if at := e.expiryKey(); e.expiring && at.before(s.first) || s.sorted && later.before(at) {
			return fmt.Errorf("slot %d from %v, sorted: %v: %q with %v is at index %d, after %v", s.start, s.first,
				s.sorted, e.Key(), at, i, later)
		} else if s.sorted {
			later = at
		}
	}
	if s.sorted && s.last().expiryKey() != s.first {
		return fmt.Errorf("the last entry of a sorted slot has %v, the first is %v", s.last().expiryKey(), s.first)
	}
	room := s.tail[:cap(s.tail)]
	for i := len(s.tail); i < len(room); i++ {
		if room[i] != nil {
			return fmt.Errorf("slot %d still holds the removed entry %q", s.start, room[i].Key())
		}
	}
	if len(room) > chunkSize || len(s.fullChunks) == 0 && len(room) >= len(s.tail)+2*chunkStep {
		return fmt.Errorf("slot %d: the last chunk has capacity %d, the slot has %d entries", s.start,
			len(room), s.size())
	}
	return nil
}
