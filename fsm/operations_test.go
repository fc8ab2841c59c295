package fsm

import (
	"fmt"
	"math"
	"runtime"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

var noTTL = command.TTL{}

func TestConditionalWrites(t *testing.T) {
	r := newReplica(t)
	expect(t, "SetIfAbsent of a missing key", r.do(1, setIfAbsent("k", "1")), command.Applied, 1)
	expect(t, "SetIfAbsent of an existing key", r.do(1, setIfAbsent("k", "2")), command.ConditionFailed, 1)
	expect(t, "SetIfVersion with a wrong version", r.do(1, setIfVersion("k", 7, "2")), command.ConditionFailed, 1)
	expect(t, "SetIfVersion with version 0 of an existing key", r.do(1, setIfVersion("k", 0, "2")),
		command.ConditionFailed, 1)
	expect(t, "SetIfVersion", r.do(1, setIfVersion("k", 1, "2")), command.Applied, 2)
	expect(t, "SetIfVersion of a missing key", r.do(1, setIfVersion("l", 1, "2")), command.ConditionFailed, 0)
	expect(t, "SetIfVersion with version 0 of a missing key", r.do(1, setIfVersion("l", 0, "1")), command.Applied, 3)
	expect(t, "DeleteIfVersion with a wrong version", r.do(1, deleteIfVersion("k", 1)), command.ConditionFailed, 2)
	expect(t, "DeleteIfVersion with version 0 of a missing key", r.do(1, deleteIfVersion("m", 0)),
		command.ConditionFailed, 0)
	expect(t, "DeleteIfVersion", r.do(1, deleteIfVersion("k", 2)), command.Applied, 0)
	expect(t, "Set", r.do(1, set("k", "3", noTTL)), command.Applied, 5)
	r.expectEntry("k", "3@5 until 0")
}

// An entry that has expired at a log entry's timestamp is absent for all its operations, even if it is
// still in memory.
func TestConditionalWritesTreatExpiredEntryAsAbsent(t *testing.T) {
	setUp := func() *replica {
		r := newReplica(t)
		r.do(second, set("k", "old", explicitTTL(second)))
		return r
	}
	expired := 2 * second
	r := setUp()
	expect(t, "SetIfAbsent just before the expiry", r.do(expired-1, setIfAbsent("k", "new")),
		command.ConditionFailed, 1)
	expect(t, "SetIfAbsent at the expiry", r.do(expired, setIfAbsent("k", "new")), command.Applied, 2)
	r.expectEntry("k", "new@2 until 0")
	if r.Table(sessions.Name).Len() != 1 {
		t.Error("the expired entry is still counted")
	}
	r = setUp()
	expect(t, "SetIfVersion of an expired entry", r.do(expired, setIfVersion("k", 1, "new")),
		command.ConditionFailed, 0)
	expect(t, "DeleteIfVersion of an expired entry", r.do(expired, deleteIfVersion("k", 1)), command.ConditionFailed, 0)
	expect(t, "SetTTL of an expired entry", r.do(expired, setTTL("k", hour)), command.ConditionFailed, 0)
	if r.Table(sessions.Name).Len() != 1 {
		t.Error("the expired entry left without an expire command")
	}
	expect(t, "SetIfVersion with version 0", r.do(expired, setIfVersion("k", 0, "new")), command.Applied, 2)
	r = setUp()
	expect(t, "Delete", r.do(expired, del("k")), command.Applied, 0)
	r.expectEntry("k", "nothing")
}

func TestSetTTLKeepsVersion(t *testing.T) {
	r := newReplica(t)
	r.do(0, set("k", "v", explicitTTL(second)))
	expect(t, "SetTTL", r.do(1, setTTL("k", hour)), command.Applied, 1)
	r.expectEntry("k", "v@1 until 3600000000001")
	expect(t, "SetTTL without an expiry", r.do(2, setTTL("k", 0)), command.Applied, 1)
	r.expectEntry("k", "v@1 until 0")
	expect(t, "SetTTL with an earlier expiry", r.do(3, setTTL("k", 7)), command.Applied, 1)
	r.expectEntry("k", "v@1 until 10")
	expect(t, "SetTTL of a missing key", r.do(3, setTTL("l", 7)), command.ConditionFailed, 0)
	expect(t, "next version", r.do(3, set("k", "w", noTTL)), command.Applied, 2)
}

func TestRenewOnlyExtends(t *testing.T) {
	r := newReplica(t)
	expect(t, "without a map", r.do(0, renew(100, 100, "due")), command.Applied, 0)
	if len(r.tables.byName) > 0 {
		t.Error("a renewal has created the map")
	}
	r.do(0, set("due", "v", explicitTTL(20)), set("expired", "v", explicitTTL(10)), set("later", "v", explicitTTL(500)),
		set("permanent", "v", noTTL))
	for _, now := range []int64{10, 50} { // the second one is a retry
		expect(t, "Renew", r.do(now, renew(100, 105, "due", "expired", "later", "permanent", "missing")),
			command.Applied, 0)
		r.expectEntry("due", "v@1 until 105")
		r.expectEntry("expired", "v@2 until 10")
		r.expectEntry("later", "v@3 until 500")
		r.expectEntry("permanent", "v@4 until 0")
		r.expectEntry("missing", "nothing")
	}
	r.do(60, renew(100, hour, "due")) // from a node whose clock is ahead
	r.expectEntry("due", "v@1 until 160")
	expect(t, "next version", r.do(60, set("k", "v", noTTL)), command.Applied, 5)
}

func TestSetManyIsOneWrite(t *testing.T) {
	r := newReplica(t)
	expect(t, "SetMany", r.do(0, setMany(explicitTTL(5), "a", "1", "b", "2", "a", "3")), command.Applied, 1)
	r.expectEntry("a", "3@1 until 5")
	r.expectEntry("b", "2@1 until 5")
	if table := r.Table(sessions.Name); table.Len() != 2 || r.Account().Used != 2*store.Cost(1, 1) {
		t.Errorf("Len() = %d, Account() = %+v; want 2 entries and their cost", table.Len(), r.Account())
	}
}

func TestTTLPrecedence(t *testing.T) {
	r := newReplica(t)
	set := func(ttl command.TTL) {
		t.Helper()
		r.do(100, set("k", "v", ttl))
	}
	expiry := func(want int64) {
		t.Helper()
		if _, v := r.Table(sessions.Name).Lookup(sessions.Type, "k"); v.Expiry() != want {
			t.Errorf("deadline %d, want %d", v.Expiry(), want)
		}
	}
	set(defaultTTL(5))
	expiry(105)
	r.do(100, declareTTL(7))
	expiry(105) // a declaration does not change existing entries
	set(defaultTTL(5))
	expiry(107)
	set(explicitTTL(9))
	expiry(109)
	set(explicitTTL(0))
	expiry(0)
	r.do(100, setTTL("k", 3))
	expiry(103)
	r.do(100, declareTTL(0))
	set(defaultTTL(5))
	expiry(0)
	r.do(100, declareTTL(8), clearMap())
	set(defaultTTL(5))
	expiry(108) // a cleared map keeps its declared TTL
}

func TestExpiryOverflowSaturates(t *testing.T) {
	r := newReplica(t)
	for _, ttl := range []int64{math.MaxInt64 - hour, math.MaxInt64 - hour + 1, math.MaxInt64} {
		r.do(hour, set("k", "v", explicitTTL(ttl)))
		if _, v := r.Table(sessions.Name).Lookup(sessions.Type, "k"); v.Expiry() != math.MaxInt64 {
			t.Errorf("TTL %d: Expiry() = %d, want math.MaxInt64", ttl, v.Expiry())
		}
		r.do(hour, setTTL("k", ttl))
	}
	r.do(hour, set("l", "v", explicitTTL(math.MaxInt64-hour-1)))
	if r.Planner.Due(math.MaxInt64 - 2) {
		t.Error("Due found an expired entry before math.MaxInt64")
	}
	if !r.Planner.Due(math.MaxInt64) {
		t.Fatal("Due found no expired entry at math.MaxInt64")
	}
	r.apply(command.MaxTime, &command.Decisions{Expire: 9})
	if n := r.Account().Entries; n != 2 {
		t.Errorf("%d of 2 entries are left at the end of time", n)
	}
}

func TestWrongMapTypeIsAMismatch(t *testing.T) {
	r := newReplica(t)
	r.do(0, set("k", "v", noTTL))
	other := command.Target{Type: sessions.Type + 1, Name: sessions.Name}
	before := r.state.version
	for _, o := range []op{
		command.AppendSet(nil, command.Set, timeout, other, "k", noTTL, []byte("w"), nil),
		command.AppendDelete(nil, timeout, other, []string{"k"}),
		command.AppendClear(nil, timeout, other),
		command.AppendDeclare(nil, timeout, other, []command.Option{{Field: command.FieldTTL, Value: 1}}),
	} {
		expect(t, "operation with the wrong map type", r.do(0, o), command.MapMismatch, 0)
	}
	if r.state.version != before {
		t.Error("a mismatch has increased the version")
	}
	r.expectEntry("k", "v@1 until 0")
	if _, v := r.Table(sessions.Name).Lookup(other.Type, "k"); v != nil {
		t.Error("a lookup with the wrong map type found an entry")
	}
}

func TestClearEmptiesOneMap(t *testing.T) {
	r := newReplica(t)
	other := command.Target{Name: "other"}
	r.do(0, setMany(explicitTTL(5), "a", "1", "b", "2"), command.AppendSet(nil, command.Set, timeout, other, "k", noTTL,
		[]byte("v"), nil))
	expect(t, "Clear", r.do(0, clearMap()), command.Applied, 0)
	if a := r.Account(); a.Entries != 1 || a.Used != store.Cost(1, 1) {
		t.Errorf("Account() after Clear = %+v, want 1 entry and its cost", a)
	}
	if r.Planner.HasExpiringEntries() {
		t.Error("HasExpiringEntries returned true after Clear")
	}
	expect(t, "next version", r.do(0, set("a", "1", noTTL)), command.Applied, 4)
}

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

func TestWalkStopsWhenYieldReturnsFalse(t *testing.T) {
	r := newReplica(t)
	r.do(0, setMany(noTTL, "a", "1", "b", "2", "c", "3"))
	n := 0
	r.Table(sessions.Name).Walk(func(*store.Entry, *store.Value) bool { n++; return n < 2 })
	if n != 2 {
		t.Errorf("Walk yielded %d entries, want 2", n)
	}
}

// A caller receives the result of its write while the log entry is still being applied, and calls Index.
func TestIndexIncludesDeliveredWrites(t *testing.T) {
	asked := make(chan uint64, 1)
	var m *Machine
	m = New(func(uint64, uint64, []command.Result, int64) {
		go func() { asked <- m.Index() }()
		for range 1000 {
			runtime.Gosched() // if Index did not wait, it would now return before the log entry is applied
		}
	})
	for index := uint64(1); index < 10; index++ {
		batch := batchOf(alice, index, index, 1, set("k", "v", noTTL))
		if err := m.Apply(index, entryOf(1, 0, nil, batch)); err != nil {
			t.Fatal(err)
		}
		if got := <-asked; got != index {
			t.Errorf("after a write in log entry %d, Index returned %d", index, got)
		}
	}
}

// A walk yields a key. The key is then removed and added again at the end of the sequence, which the walk
// has not reached yet.
func TestWalkYieldsNoKeyTwice(t *testing.T) {
	testtier.Standard(t)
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

func TestResetEmptiesMachine(t *testing.T) {
	r := newReplica(t)
	empty := r.hash()
	table := r.Table(sessions.Name)
	for range 2 {
		p := batchOf(alice, 1, 1, 0, set("k", "v", explicitTTL(second)), declareTTL(5))
		if err := r.Apply(9, entryOf(7, 8, nil, p)); err != nil {
			t.Fatal(err)
		}
		r.expectEntry("k", "v@1 until 1000000007")
		r.Reset()
		if r.hash() != empty || r.Index() != 0 || r.Clock() != 0 || r.Planner.HasExpiringEntries() || table.Len() != 0 {
			t.Error("Reset left some state")
		}
		if r.Table(sessions.Name) != table {
			t.Error("Reset replaced the table")
		}
	}
}

// The caller reuses the buffer of a log entry, and a value must not keep the buffer in memory.
func TestStateDoesNotAliasLogEntry(t *testing.T) {
	r := newReplica(t)
	p := batchOf(alice, 1, 1, 0, set("key", "value", explicitTTL(5)), setMany(noTTL, "a", "1", "b", "2"),
		setTTL("a", 9),
		declareTTL(4))
	entry := entryOf(1, 1, nil, p)
	if err := r.Apply(1, entry); err != nil {
		t.Fatal(err)
	}
	before := r.hash()
	for i := range entry {
		entry[i] = 0xff
	}
	if r.hash() != before {
		t.Error("the state changed with the buffer of the log entry")
	}
	r.expectEntry("key", "value@1 until 6")
	r.expectEntry("a", "1@2 until 10")
	r.expectEntry("b", "2@2 until 0")
	for name := range r.tables.byName {
		if name != sessions.Name {
			t.Errorf("the name of a map changed to %q", name)
		}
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

func TestSetManyIfUnchangedOfOneKeyAllocatesLikeSetIfVersion(t *testing.T) {
	allocs := func(store func(version uint64) op) float64 {
		r := newReplica(t)
		r.do(1, set("k", "v", noTTL))
		var ops []op
		for version := range uint64(11) {
			ops = append(ops, store(version+1))
		}
		var decoded command.Op
		n := testing.AllocsPerRun(len(ops)-1, func() {
			reader := command.ReadOps(ops[0])
			reader.Next(&decoded)
			r.executor.applyOp(&decoded)
			ops = ops[1:]
		})
		r.expectEntry("k", "loaded@12 until 0")
		return n
	}
	one := allocs(func(version uint64) op { return setIfVersion("k", version, "loaded") })
	if many := allocs(func(version uint64) op { return setManyIfUnchanged(version, "k") }); many > one {
		t.Errorf("%v allocations, want at most %v", many, one)
	}
}

// A load starts in a cluster with higher versions. Its node then merges into this cluster, in which
// the key was deleted.
func TestConditionalStoresRejectAVersionOfAnotherCluster(t *testing.T) {
	r := newReplica(t)
	expect(t, "without a map", r.do(1, setManyIfUnchanged(1, "k")), command.Applied, 1)
	if len(r.tables.byName) > 0 {
		t.Error("a rejected store has created the map")
	}
	r.do(1, set("l", "v", noTTL), del("k"))
	expect(t, "SetManyIfUnchanged", r.do(1, setManyIfUnchanged(3, "k", "l")), command.Applied, 2)
	r.expectEntry("k", "nothing")
	r.expectEntry("l", "v@1 until 0")
	expect(t, "the current version", r.do(1, setManyIfUnchanged(2, "k", "l")), command.Applied, 0)
	r.expectEntry("k", "loaded@3 until 0")
}
