package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/inelpandzic/imdgo/eviction"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/snapshot"
)

const (
	second = int64(1e9)
	hour   = 3600 * second
	tick   = second / 4 // the interval in which expired entries are removed
)

// sessions is the default map of the tests.
var sessions = command.Target{Type: command.NewMapType(1<<59 | 1), Name: "sessions"}

// replica is a machine under test with its delivered results. At the end of each test it checks
// that the counters match the entries.
type replica struct {
	*Machine
	t         testing.TB
	delivered []command.Result // results of the last log entry
}

func newReplica(t testing.TB) *replica {
	r := &replica{t: t}
	r.Machine = New(func(_, _ uint64, results []command.Result, _ int64) {
		r.delivered = append(r.delivered, results...)
		if err := r.state.invariants(); err != nil {
			t.Errorf("in the middle of a log entry: %v", err)
		}
	})
	t.Cleanup(func() {
		if err := r.invariants(); err != nil {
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
	dst := command.AppendSetManyIfUnchanged(nil, timeout, sessions, old, since, 0, 0, command.TTL{}, 1)
	return command.AppendPair(dst, key, []byte(value), 0, nil)
}

func setManyIfUnchanged(since uint64, keys ...string) op {
	dst := command.AppendSetManyIfUnchanged(nil, timeout, sessions, since, since, 0, 0, command.TTL{}, len(keys))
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

// invariants compares all counters with the entries.
func (m *Machine) invariants() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, table := range m.tables.byName {
		if table.current.Load() != m.state.maps[name] {
			return fmt.Errorf("the table of %q shows another map than the state holds", name)
		}
	}
	for name, s := range m.state.maps {
		if s.table != m.tables.byName[name] || s.state != m.state || s.worklist != m.worklist {
			return fmt.Errorf("map %q is not attached to this machine", name)
		}
		if err := s.invariants(); err != nil {
			return fmt.Errorf("map %q: %w", name, err)
		}
	}
	if err := errors.Join(m.state.invariants(), m.worklist.invariants(m.state.maps)); err != nil {
		return err
	}
	for id, o := range m.state.origins {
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
func (w *worklist) invariants(maps map[string]*mapState) error {
	expiring, evictable := 0, 0
	var sweeping, tagged mapSet
	for name, s := range maps {
		if s.tombstones.Load() != nil {
			sweeping = append(sweeping, s)
		}
		if s.isTagged || s.entries.FirstTagged() != nil {
			tagged.add(s)
		}
		s.entries.Each(func(e *store.Entry) { expiring += int(boolToBit(e.Value().Expiry() != 0)) })
		if s.heapPos > 0 {
			evictable++
		}
		if s.policy != nil && s.policy.Len() > 0 && s.heapPos == 0 ||
			(s.needsShrinking() || s.entries.Rebuilding()) && !s.busy {
			return fmt.Errorf("map %q: evictable: %v, busy: %v", name, s.heapPos > 0, s.busy)
		}
	}
	slices.SortFunc(sweeping, compareNames)
	if !slices.Equal(w.sweeping, sweeping) {
		return fmt.Errorf("%d maps are being swept, want %d others", len(w.sweeping), len(sweeping))
	}
	if !slices.Equal(w.tagged, tagged) {
		return fmt.Errorf("%d maps are listed as tagged, want %d others", len(w.tagged), len(tagged))
	}
	if w.expiries.Len() != expiring || len(w.evictable) != evictable {
		return fmt.Errorf("%d expiring entries and %d evictable maps, want %d and %d",
			w.expiries.Len(), len(w.evictable), expiring, evictable)
	}
	return nil
}

// invariants compares the memory account with the maps.
func (st *state) invariants() error {
	var used, pinned, entries int64
	for _, s := range st.maps {
		used += s.cost
		if !command.IsInternal(s.name) {
			entries += s.entries.Len()
		}
		if s.policy == nil {
			pinned += s.cost
		}
	}
	a := &st.memoryAccount
	if a.entries != entries || a.used != used || a.pinned != pinned || used > a.limit || a.limit < a.target {
		return fmt.Errorf("%d entries, %d bytes are used and %d are pinned, the counters say %d, %d and %d; limit "+
			"%d, target %d",
			entries, used, pinned, a.entries, a.used, a.pinned, a.limit, a.target)
	}
	return nil
}

func (s *mapState) invariants() error {
	var entries, cost int64
	var missesTag bool
	held := map[eviction.Policy[*store.Entry]]int{s.policy: 0}
	for _, former := range s.migration.spans {
		held[former.policy] = 0
	}
	s.entries.Each(func(e *store.Entry) {
		entries++
		held[s.policyOf(e)]++
		for i, tags := 0, e.Value().Tags(); i < tags.Len(); i++ {
			missesTag = missesTag || !s.entries.MayHaveTag(tags.Hash(i))
		}
		cost += store.TaggedCost([]byte(e.Key()), e.Value().Bytes(), e.Value().Tags()) + policyCost(s.limits.policy)
	})
	if s.entries.Len() != entries || s.cost != cost {
		return fmt.Errorf("the counters say %d entries with cost %d, want %d entries with cost %d",
			s.entries.Len(), s.cost, entries, cost)
	}
	if missesTag {
		return errors.New("the filter of tags misses the tag of an entry")
	}
	for policy, want := range held {
		if policy != nil && policy.Len() != want {
			return fmt.Errorf("an eviction policy has %d entries, want %d", policy.Len(), want)
		}
	}
	return nil
}

var noTTL = command.TTL{}

const (
	alice = 0xa11ce
	bob   = 0xb0b
)

func mapNamed(name string) command.Target { return command.Target{Name: name} }

func put(target command.Target, key string, size int) op {
	return command.AppendSet(nil, command.Set, timeout, target, key, noTTL, []byte(zeros[:size]), nil)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func snapshotOf(t *testing.T, m *Machine) []byte {
	view, err := m.View()
	must(t, err)
	defer view.Close()
	var b bytes.Buffer
	_, err = view.WriteTo(&b)
	must(t, err)
	return b.Bytes()
}

// restoreMachine builds the state of a snapshot.
func restoreMachine(stream []byte) (*Machine, error) {
	b := NewBuilder()
	var d *snapshot.Decoder
	d = snapshot.NewDecoder(func(record []byte) error {
		b.SetProtocolVersion(d.ProtocolVersion())
		return b.Record(record)
	})
	_, _ = d.Write(stream) // Close returns the error
	m := New(nil)
	m.Adopt(b)
	return m, d.Close()
}

// restoreReplica returns a machine with the state of a snapshot stream.
func restoreReplica(t testing.TB, stream []byte) *replica {
	t.Helper()
	b := NewBuilder()
	d := snapshot.NewDecoder(b.Record)
	_, err := d.Write(stream)
	if err := errors.Join(err, d.Close()); err != nil {
		t.Fatal(err)
	}
	r := newReplica(t)
	r.Adopt(b)
	return r
}

// builderOf returns a Builder with the state of m, which must not be used afterwards.
func builderOf(m *Machine) *Builder { return &Builder{state: m.state, worklist: m.worklist} }
