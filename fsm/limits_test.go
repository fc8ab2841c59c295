package fsm

import (
	"fmt"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

const deferAll = command.DeferRejection | command.DeferEviction | command.DeferPinned

func declarePolicy(name string, policy command.Policy) op {
	return command.AppendDeclare(nil, timeout, mapNamed(name),
		[]command.Option{{Field: command.FieldPolicy, Value: uint64(policy)}})
}

// The group holds two evictable entries of 1000 bytes. Its memory limit (Budget.Limit) leaves 500 bytes
// free, and pinned entries may use 1000 bytes (Budget.PinnedLimit).
func TestWriteDeferredUntilLimitRaised(t *testing.T) {
	const rejection, eviction, pinned = command.DeferRejection, command.DeferEviction, command.DeferPinned
	tests := []struct {
		name, mapName string
		size          int
		deferral      command.Deferral
		want          command.Code
		evicts        bool
	}{
		{"fits", "pages", 10, deferAll, command.Applied, false},
		{"would evict", "pages", 1000, rejection | eviction, command.Deferred, false},
		{"has waited long enough", "pages", 1000, rejection, command.Applied, true},
		{"exceeds the limit", "pages", 5000, rejection, command.Deferred, false},
		{"exceeds the limit, deferral disabled", "pages", 5000, 0, command.TooLarge, false},
		{"is pinned and evicts", "locks", 600, 0, command.Applied, true},
		{"exceeds the pinned limit", "locks", 1000, pinned, command.Deferred, false},
		{"exceeds the pinned limit, deferral disabled", "locks", 1000, rejection | eviction, command.OutOfMemory,
			false},
		{"is essential", "essential", 5000, deferAll, command.Applied, true},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			l := newLeader(t, 1)
			l.proposeAll(declarePolicy("locks", command.NoEviction), declarePolicy("essential", command.Essential),
				put(mapNamed("pages"), "a", 1000), put(mapNamed("pages"), "b", 1000))
			used := l.state.used
			budget := command.Budget{Member: "n1", Bytes: 1 << 20, Limit: used + 500, PinnedLimit: 1000}
			l.propose(command.Decisions{Limit: budget})
			write := put(mapNamed(test.mapName), "k", test.size)
			got := l.propose(command.Decisions{Defer: test.deferral}, write)[0].Code
			if got != test.want || l.Evictions() > 0 != test.evicts {
				t.Fatalf("code %d after %d evictions, want code %d", got, l.Evictions(), test.want)
			}
			if got != command.Deferred {
				return
			}
			demand := l.Demand(l.Clock())
			if want := used + store.Cost(1, test.size); demand.Deferred != l.Index() ||
				demand.Bytes != want && demand.Pinned != want-used {
				t.Errorf("the demand is %+v, want %d bytes", demand, want)
			}
			budget.Limit, budget.PinnedLimit = 10_000, 10_000
			if got := l.propose(command.Decisions{Limit: budget}, write)[0].Code; got != command.Applied {
				t.Errorf("code after raising the limits = %d, want Applied", got)
			}
			if demand := l.Demand(l.Clock()); demand.Since != 0 || l.Demand(l.Clock()+demandTTL(0)+1) != (Demand{}) {
				t.Errorf("the demand %+v is still unmet, or does not expire", demand)
			}
		})
	}
}

// On a slow link, the retry of a large operation arrives several seconds after the previous attempt.
func TestDemandPersistsUntilLargeWriteRetries(t *testing.T) {
	l := newLeader(t, 1)
	budget := command.Budget{Member: "n1", Bytes: 1 << 20, Limit: 1000, PinnedLimit: 1 << 19}
	l.propose(command.Decisions{Limit: budget, Defer: deferAll}, put(mapNamed("pages"), "k", 300_000))
	after := func(d time.Duration) int64 { return l.Demand(l.Clock() + int64(d)).Bytes }
	if soon, late := after(5*time.Second), after(time.Minute); soon < 300_000 || late != 0 {
		t.Errorf("the demand is %d bytes after five seconds, and %d after a minute", soon, late)
	}
}

// One large value replaces tens of thousands of small ones in one step. The leader finds the
// victims in one pass, however many maps they belong to.
func TestLargeValueEvictsManySmallOnes(t *testing.T) {
	testtier.Long(t)
	const n = 70_000
	for _, maps := range []int{1, 2, 7} {
		l := newLeader(t, 1)
		var names []string
		for i := range maps {
			names = append(names, fmt.Sprint("map", i))
		}
		l.fillMaps(n, names...)
		l.limitTo(l.state.used)
		l.limiter.byteGrowth.ratio = 1.2 // the ratio after some log entries
		yielded := 0
		for _, name := range names {
			s := l.Table(name).current.Load()
			s.policy = countingPolicy{s.policy, &yielded}
		}
		before, size := l.Evictions(), 10<<20
		o := command.AppendSet(nil, command.Set, timeout, mapNamed("large"), "k", noTTL, make([]byte, size), nil)
		if codes := l.proposeAll(o); codes[command.Applied] != 1 {
			t.Fatalf("%d maps: result codes = %v, want one Applied", maps, codes)
		}
		evicted := int(l.Evictions() - before)
		if necessary := size / int(store.Cost(8, 1)); evicted < necessary || evicted > necessary*11/10 {
			t.Errorf("%d maps: %d evictions were necessary, %d happened", maps, necessary, evicted)
		}
		if yielded > 2*evicted {
			t.Errorf("%d maps: the policies yielded %d victims for %d evictions", maps, yielded, evicted)
		}
	}
}

// A SetMany can use the memory that its own shrinking entries free, in any order of the pairs. It
// evicts no other entries for that.
func TestSetManyUsesMemoryThatItFrees(t *testing.T) {
	for _, pairs := range [][]string{{"a", zeros[:100], "b", zeros[:4000]}, {"b", zeros[:4000], "a", zeros[:100]}} {
		r := newReplica(t)
		r.do(1, set("a", zeros[:5000], noTTL))
		s := r.Table(sessions.Name).current.Load()
		r.state.setBudget(command.Budget{Member: "n1", Bytes: r.state.used})
		s.policy = checkedPolicy{s.policy, &r.state.memoryAccount, t}
		expect(t, "SetMany", r.do(1, setMany(noTTL, pairs...)), command.Applied, 2)
		expect(t, "SetMany that exceeds the limit", r.do(1, setMany(noTTL, "a", zeros[:3000], "c", zeros[:3000])),
			command.TooLarge, 0)
	}
}

// However many entries have expired, a write removes only as many as it needs, so it does not delay other
// writes. The leader removes the rest incrementally.
func TestWriteRemovesOnlyAsManyExpiredEntriesAsItNeeds(t *testing.T) {
	testtier.Standard(t)
	const entries = 50_000
	r := newReplica(t)
	r.do(0, command.AppendDeclare(nil, timeout, sessions,
		[]command.Option{{Field: command.FieldEntries, Value: entries}}))
	fill(r, entries, func(i int) int64 { return second + int64(i) })
	expired := func(what string, want int, ops ...op) {
		t.Helper()
		before := r.Account().Expirations
		for _, result := range r.do(2*second, ops...) {
			if result.Code != command.Applied {
				t.Errorf("%s: code = %d, want Applied", what, result.Code)
			}
		}
		if got := int(r.Account().Expirations - before); got != want {
			t.Errorf("%s has removed %d expired entries, want %d", what, got, want)
		}
	}
	expired("one write", 1, set("new", "v", noTTL))
	expired("an overwrite", 0, set("new", "w", noTTL))
	expired("a SetMany with two new keys", 2, setMany(noTTL, "new", "x", "new2", "x", "new3", "x"))
	r.state.setBudget(command.Budget{Member: "n1", Bytes: r.state.used})
	large := command.AppendSet(nil, command.Set, timeout, mapNamed("other"), "k", noTTL, make([]byte, 100_000), nil)
	one := store.Cost(len("key10000"), 1)
	expired("a large value", int((store.Cost(1, 100_000)+one-1)/one), large)
}

// The cost of the LRU policy is accounted after a policy change and after a restore. The leader evicts what
// no longer fits.
func TestLRUCountsAgainstTheBudget(t *testing.T) {
	const entries = 300
	l, one := newLeader(t, 1), store.Cost(len("key100"), 1)
	setPolicy := func(p command.Policy) {
		l.proposeAll(command.AppendDeclare(nil, timeout, mapNamed("m"),
			[]command.Option{{Field: command.FieldPolicy, Value: uint64(p)}}))
	}
	want := func(when string, used, pinned int64) {
		t.Helper()
		restored, err := restoreMachine(snapshotOf(t, l.Machine))
		must(t, err)
		for _, a := range []Account{l.Account(), restored.Account()} {
			if a.Used != used || a.Pinned != pinned || a.Used > a.Limit {
				t.Errorf("%s: %+v, want %d bytes used and %d pinned", when, a, used, pinned)
			}
		}
	}
	setPolicy(command.NoEviction)
	l.fillMaps(entries, "m")
	l.limitTo(entries * one)
	setPolicy(command.LRU)
	want("after the change to LRU", entries*(one+lruCost), 0)
	if !l.Planner.Shrinking() {
		t.Error("the leader does not evict the excess")
	}
	l.propose(command.Decisions{})
	fit := entries * one / (one + lruCost)
	want("after the next log entry", fit*(one+lruCost), 0)
	l.proposeAll(put(mapNamed("m"), "new", 1))
	want("after a write", fit*(one+lruCost), 0)
	setPolicy(command.NoEviction)
	want("after the change back", fit*one, fit*one)
}
