package fsm

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/snapshot"
)

// A reader can get a map's table before the map exists, and the table remains valid afterwards.
func TestTableExistsBeforeItsMap(t *testing.T) {
	r := newReplica(t)
	before := r.hash()
	table := r.Table(sessions.Name)
	if _, exists := table.Kind(); exists || table.Len() != 0 || table.Name() != sessions.Name {
		t.Error("the map exists before the first write")
	}
	if e, v := table.Lookup(sessions.Type, "k"); e != nil || v != nil {
		t.Error("the missing map has an entry")
	}
	table.Walk(func(*store.Entry, *store.Value) bool { t.Error("the missing map has an entry"); return true })
	if r.hash() != before {
		t.Error("the lookup changed the state")
	}
	r.do(0, set("k", "v", noTTL))
	if kind, exists := table.Kind(); !exists || kind != sessions.Type || table.Len() != 1 {
		t.Error("the table does not show the written entry")
	}
	if r.Table(sessions.Name) != table {
		t.Error("a second call of Table returned another pointer")
	}
}

// Dropped maps must not leak tables.
func TestDropLeavesNoTable(t *testing.T) {
	r := newReplica(t)
	for i := range 100 {
		target := command.Target{Name: fmt.Sprint("map", i)}
		expect(t, "Set", r.do(0, command.AppendSet(nil, command.Set, timeout, target, "k", command.TTL{}, nil, nil)),
			command.Applied, uint64(2*i+1))
		expect(t, "Drop", r.do(0, command.AppendDrop(nil, timeout, target.Name)), command.Applied, 0)
	}
	expect(t, "Drop of a missing map", r.do(0, command.AppendDrop(nil, timeout, "missing")), command.Applied, 0)
	if len(r.state.maps) > 0 || len(r.tables.byName) > 0 {
		t.Errorf("%d tables and %d maps are left, want none", len(r.tables.byName), len(r.state.maps))
	}
}

func TestWalkStopsWhenYieldReturnsFalse(t *testing.T) {
	r := newReplica(t)
	r.do(0, setMany(noTTL, "a", "1", "b", "2", "c", "3"))
	n := 0
	r.Table(sessions.Name).Walk(func(*store.Entry, *store.Value) bool { n++; return n < 2 })
	if n != 2 {
		t.Errorf("Walk yielded %d entries, want 2", n)
	}
}

// A walk yields a key. The key is then removed and added again at the end of the sequence, which the walk
// has not reached yet.
func TestWalkYieldsNoKeyTwice(t *testing.T) {
	testtier.Long(t)
	const entries = manyEntries + segmentSize/2 // new entries join the last segment
	for name, again := range map[string]func(key string) []op{
		"deleted": func(key string) []op { return []op{del(key), set(key, "new", noTTL)} },
		"expired": func(key string) []op { return []op{set(key, "new", explicitTTL(1)), setIfAbsent(key, "newer")} },
		"cleared": func(key string) []op { return []op{clearMap(), set(key, "new", noTTL)} },
	} {
		r := newReplica(t)
		fill(r, entries, func(int) int64 { return 0 })
		yielded := make(map[string]int)
		r.Table(sessions.Name).Walk(func(e *store.Entry, _ *store.Value) bool {
			yielded[e.Key()]++
			for _, o := range again(e.Key()) {
				r.do(r.Clock()+1, o)
			}
			return true
		})
		for key, n := range yielded {
			if n > 1 {
				t.Fatalf("%s: Walk yielded %q %d times, want once", name, key, n)
			}
		}
		if len(yielded) != entries {
			t.Errorf("%s: Walk yielded %d of %d entries", name, len(yielded), entries)
		}
	}
}

// admit adds e to the read table, with decoded as the decoded form of v.
func admit(table *Table, e *store.Entry, v *store.Value, decoded any, bytes int64) {
	table.Admit(store.Found{Entry: e, Value: v, Decoded: &store.DecodedValue{Value: decoded}}, bytes)
}

// decodedOf returns the decoded form of v in the read table, or nil.
func decodedOf(table *Table, e *store.Entry, v *store.Value) any {
	if d := table.WithDecoded(e, v).Decoded; d != nil {
		return d.Value
	}
	return nil
}

// A reader looks up an entry and decodes its value. Before the reader caches the
// decoded value, a write overwrites the value, deletes the entry, or clears the map and writes the
// key again.
func TestStaleDecodedValueIsNotCached(t *testing.T) {
	for name, change := range map[string][]op{
		"overwritten":         {set("k", "w", noTTL)},
		"deleted":             {del("k")},
		"cleared":             {clearMap()},
		"cleared and written": {clearMap(), set("k", "v", noTTL)},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(t)
			table := r.Table(sessions.Name)
			r.do(0, set("k", "v", noTTL), set("l", "v", noTTL))
			e, v := table.Lookup(sessions.Type, "k")
			r.do(0, change...)
			admit(table, e, v, "decoded", 1)
			if decodedOf(table, e, v) != nil || r.Local.Used() != 0 {
				t.Errorf("the stale value %v is cached, %d bytes", decodedOf(table, e, v), r.Local.Used())
			}
		})
	}
}

// The read table of a map returns its memory when the map is replaced, and that of the next map draws on the same
// budget.
func TestReadTableIsFreedWithItsMap(t *testing.T) {
	write := set("k", "v", noTTL)
	for name, replace := range map[string]func(*replica){
		"cleared": func(r *replica) { r.do(0, clearMap(), write) },
		"dropped": func(r *replica) { r.do(0, command.AppendDrop(nil, timeout, sessions.Name), write) },
		"restored": func(r *replica) {
			other := newReplica(r.t)
			other.do(0, write)
			b := NewBuilder()
			_, err := snapshot.NewDecoder(b.Record).Write(snapshotOf(t, other.Machine))
			must(t, err)
			r.Adopt(b)
		},
	} {
		r := newReplica(t)
		table := r.Table(sessions.Name)
		r.do(0, write)
		for range 2 {
			e, v := table.Lookup(sessions.Type, "k")
			admit(table, e, v, "decoded", 1)
			if decodedOf(table, e, v) == nil || r.Local.Used() == 0 {
				t.Errorf("%s: the value is not cached, or not accounted for", name)
			}
			replace(r)
			if used := r.Local.Used(); used != 0 {
				t.Errorf("%s: %d bytes are still cached", name, used)
			}
		}
	}
}

func TestReadTableOfZeroBytesIsEmpty(t *testing.T) {
	r := newReplica(t)
	r.Balancer.SetLocalShare(0)
	table := r.Table(sessions.Name)
	r.do(0, set("k", "v", noTTL))
	e, v := table.Lookup(sessions.Type, "k")
	admit(table, e, v, "decoded", 1)
	if decodedOf(table, e, v) != nil || r.Local.Used() != 0 {
		t.Error("a value was cached")
	}
}

// valueForVersion returns a value that contains its version. The length varies.
func valueForVersion(version uint64) string {
	word := binary.BigEndian.AppendUint64(nil, version)
	return strings.Repeat(string(word), 1+int(version%9))
}

// Readers run concurrently with Apply. A reader never sees a torn value, a value with a wrong
// version, an older value than before, or a decoded form of another value.
func TestConcurrentReaders(t *testing.T) {
	testtier.Standard(t)
	const batches, keys = 3000, 16
	r := newReplica(t)
	table := r.Table(sessions.Name)
	var done atomic.Bool
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			last := make(map[string]uint64)
			for !done.Load() {
				for i := range keys {
					key := fmt.Sprint(i)
					if err := readOnce(table, key, last); err != nil {
						t.Error(err)
						return
					}
				}
				table.Walk(func(e *store.Entry, v *store.Value) bool {
					if string(v.Bytes()) != valueForVersion(v.Version()) {
						t.Errorf("Walk yielded version %d with the value of another version, %q",
							v.Version(), v.Bytes())
						return false
					}
					return true
				})
				runtime.Gosched()
			}
		})
	}
	for i := range batches {
		var ops []op
		version := r.state.version
		add := func(o op) { ops = append(ops, o) }
		for range 4 {
			version++
			add(set(fmt.Sprint((int(version)*7)%keys), valueForVersion(version), explicitTTL(second)))
		}
		add(setTTL(fmt.Sprint(i%keys), 2*second))
		switch i % 7 {
		case 0:
			add(del(fmt.Sprint(i % keys)))
		case 1:
			add(clearMap())
		case 2:
			r.apply(int64(i)*second/4, nil)
			r.apply(r.Clock(), &command.Decisions{Expire: 8})
		}
		r.do(int64(i)*second/4, ops...)
	}
	done.Store(true)
	readers.Wait()
}

func readOnce(table *Table, key string, last map[string]uint64) error {
	e, v := table.Lookup(sessions.Type, key)
	if v == nil {
		return nil
	}
	if e.Key() != key || string(v.Bytes()) != valueForVersion(v.Version()) {
		return fmt.Errorf("%s: version %d of %s holds %q", key, v.Version(), e.Key(), v.Bytes())
	}
	if v.Version() < last[key] {
		return fmt.Errorf("%s: version %d after %d", key, v.Version(), last[key])
	}
	last[key] = v.Version()
	if d := decodedOf(table, e, v); d == nil {
		admit(table, e, v, v.Version(), 1)
	} else if d != v.Version() {
		return fmt.Errorf("%s: the decoded form of version %d is %v", key, v.Version(), d)
	}
	return nil
}

// A reader loads a value, a write replaces it, and the reader then caches the old decoded value. The next
// reader must not get it.
func TestStaleDecodedValueIsNotReturned(t *testing.T) {
	r := newReplica(t)
	table := r.Table(sessions.Name)
	for name, write := range map[string]op{
		"a write":                    set("k", "new", noTTL),
		"a delete and a write":       append(del("k"), set("k", "new", noTTL)...),
		"a key twice in one SetMany": setMany(noTTL, "k", "newer", "k", "new"),
	} {
		r.do(0, set("k", "old", noTTL))
		e, old := table.Lookup(sessions.Type, "k")
		p := batchOf(r.Index()+1<<40, 1, 1, 0, write)
		if strings.HasPrefix(name, "a delete") {
			p.Count = 2
		}
		r.apply(0, nil, p)
		admit(table, e, old, "decoded old", 1)
		e2, v := table.Lookup(sessions.Type, "k")
		if d := decodedOf(table, e2, v); d != nil {
			t.Errorf("%s: the decoded form of %q is %v, want nil", name, v.Bytes(), d)
		}
		if string(old.Bytes()) != "old" {
			t.Errorf("%s: the old value changed to %q", name, old.Bytes())
		}
	}
}

// read reads a key as Get does, with the version of its value as the decoded form.
func read(table *Table, key string) store.Found {
	found := table.Find(sessions.Type, key)
	if found.Value != nil && found.Decoded == nil && table.Admits(found.Entry, true) {
		admit(table, found.Entry, found.Value, found.Value.Version(), 1)
	}
	return found
}

// A race is a machine whose readers run beside its writer.
type race struct {
	*replica
	table *Table
	keys  []string
	// floors holds the lowest version of each key that a read may still return. The writer raises it after it has
	// applied a change.
	floors   []atomic.Uint64
	sequence uint64
}

func (r *race) applyOps(now int64, ops ...op) {
	r.apply(now, nil, batchOf(1, r.sequence+1, r.sequence+1, now, ops...))
	r.sequence += uint64(len(ops))
}

// raiseFloors publishes the applied state of the keys from first to last.
func (r *race) raiseFloors(first, last int) {
	for i := first; i <= last; i++ {
		floor := r.state.version + 1
		if e := r.table.current.Load().find([]byte(r.keys[i])); e != nil {
			floor = e.Value().Version()
		}
		r.floors[i].Store(floor)
	}
}

func (r *race) check(i int) error {
	floor := r.floors[i].Load()
	switch found := read(r.table, r.keys[i]); {
	case found.Value == nil:
	case found.Entry.Key() != r.keys[i] || found.Value.Version() < floor:
		return fmt.Errorf("a read of %s returned version %d of %s, want at least %d", r.keys[i],
			found.Value.Version(), found.Entry.Key(), floor)
	case found.Decoded != nil && found.Decoded.Value != found.Value.Version():
		return fmt.Errorf("version %d of %s was decoded as %v", found.Value.Version(), r.keys[i], found.Decoded.Value)
	}
	return nil
}

// fill writes and reads all keys, so that the read table grows and splits.
func (r *race) fill(now int64) {
	var ops []op
	for i, key := range r.keys {
		ops = append(ops, set(key, "v", explicitTTL(int64(i%2)*second)))
	}
	r.applyOps(now, ops...)
	for _, key := range r.keys {
		read(r.table, key)
	}
}

// Readers race with writes, expiry, Clear, resizes and the installation of a snapshot. No read returns a removed
// or older value after the machine has applied the change.
func TestReadTableWithConcurrentChanges(t *testing.T) {
	testtier.Standard(t)
	const keys = 3000 // enough for several segments
	r := &race{replica: newReplica(t), floors: make([]atomic.Uint64, keys)}
	for i := range keys {
		r.keys = append(r.keys, fmt.Sprint(i))
	}
	r.table = r.Table(sessions.Name)
	r.applyOps(0, clearMap())
	const hotKeys = 20
	var stopped atomic.Bool
	var readers sync.WaitGroup
	defer readers.Wait()
	defer stopped.Store(true)
	for seed := range uint64(3) {
		readers.Go(func() {
			random := rand.New(rand.NewPCG(seed, 0))
			for !stopped.Load() {
				for _, i := range []int{random.IntN(hotKeys), random.IntN(keys)} {
					if err := r.check(i); err != nil {
						t.Error(err)
						return
					}
				}
				if random.IntN(100) == 0 {
					runtime.Gosched()
				}
			}
		})
	}

	random, now := rand.New(rand.NewPCG(9, 9)), int64(0)
	for _, change := range []func(){
		func() { r.Balancer.SetLocalShare(keys * readSlotCost / 10) },
		func() {
			r.Balancer.SetLocalShare(math.MaxInt64)
			now += 2 * second
			r.apply(now, &command.Decisions{Expire: math.MaxInt32})
		},
		func() { r.applyOps(now, clearMap()) },
		func() { // the leader has applied more
			leader, err := restoreMachine(snapshotOf(t, r.Machine))
			must(t, err)
			batch := batchOf(2, 1, 1, now, del(r.keys[:keys/2]...), set(r.keys[keys-1], "w", noTTL))
			leader.onResults = r.onResults
			must(t, leader.Apply(r.Index()+1, entryOf(now, 0, nil, batch)))
			r.Adopt(builderOf(leader))
		},
	} {
		r.fill(now)
		for range 300 {
			i := random.IntN(hotKeys)
			writes := []op{set(r.keys[i], "w", noTTL), del(r.keys[i]), setTTL(r.keys[i], hour)}
			r.applyOps(now, writes[random.IntN(len(writes))])
			r.raiseFloors(i, i)
			must(t, r.check(i))
		}
		change()
		r.raiseFloors(0, keys-1)
		for i := range keys {
			must(t, r.check(i))
		}
	}
}

func TestReadDoesNotLockTheMachine(t *testing.T) {
	r := newReplica(t)
	r.do(0, set("k", "v", noTTL))
	table := r.Table(sessions.Name)
	r.mu.Lock()
	defer r.mu.Unlock()
	read(table, "k")
	if read(table, "k").Decoded == nil {
		t.Error("the second read has no decoded value")
	}
}
