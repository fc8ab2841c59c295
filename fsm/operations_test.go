package fsm

import (
	"math"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
)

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
