package fsm

import (
	"fmt"
	"testing"

	"github.com/inelpandzic/imdgo/eviction"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

func mapNamed(name string) command.Target { return command.Target{Name: name} }

func put(target command.Target, key string, size int) op {
	return command.AppendSet(nil, command.Set, timeout, target, key, noTTL, []byte(zeros[:size]), nil)
}

// limitTo sets the memory budget of the only member.
func (l *leader) limitTo(bytes int64) {
	l.propose(command.Decisions{Limit: command.Budget{Member: "n1", Bytes: bytes}})
}

// fillMaps writes n small entries, in turn to each of the maps.
func (l *leader) fillMaps(n int, names ...string) {
	for i := 0; i < n; {
		var ops []op
		for ; i < n && len(ops) < 1000; i++ {
			ops = append(ops, put(mapNamed(names[i%len(names)]), fmt.Sprint("key", i), 1))
		}
		l.proposeAll(ops...)
	}
}

// countingPolicy counts the victims that the policy yields.
type countingPolicy struct {
	eviction.Policy[*store.Entry]
	yielded *int
}

func (c countingPolicy) Victims(yield func(*store.Entry) bool) {
	c.Policy.Victims(func(e *store.Entry) bool {
		*c.yielded++
		return yield(e)
	})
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

// The map with the oldest entries loses entries first, even if another map has a single older
// entry.
func TestOldestMapIsEvictedFirst(t *testing.T) {
	testtier.Standard(t)
	for policy := command.S3FIFO; policy < command.NoEviction; policy++ {
		l := newLeader(t, 1)
		for _, name := range []string{"young", "old", "new"} {
			l.proposeAll(command.AppendDeclare(nil, timeout, mapNamed(name),
				[]command.Option{{Field: command.FieldPolicy, Value: uint64(policy)}}))
		}
		l.fillMaps(1, "young")
		l.fillMaps(3000, "old")
		for i := range 3000 {
			l.proposeAll(put(mapNamed("young"), fmt.Sprint("later", i), 1))
		}
		l.limitTo(l.state.used)
		l.fillMaps(1500, "new")
		if young, old := l.Table("young").Len(), l.Table("old").Len(); young < 2900 || old > 1600 {
			t.Errorf("policy %d: %d entries are left in the young map, %d in the old one", policy, young, old)
		}
	}
}

// A full map without writes adds no victims to the log entries of other maps. Its next write needs
// at most one retry.
func TestIdleFullMapAddsNoVictims(t *testing.T) {
	l := newLeader(t, 1)
	limited := []command.Option{{Field: command.FieldEntries, Value: 10}}
	for i := range 50 {
		target := mapNamed(fmt.Sprint("map", i))
		l.proposeAll(command.AppendDeclare(nil, timeout, target, limited))
		for j := range 20 {
			l.proposeAll(put(target, fmt.Sprint(j), 1))
		}
	}
	for i := range maxIdleLogEntries {
		l.proposeAll(put(mapNamed("other"), fmt.Sprint(i), 1))
	}
	l.maxVictimBytes, l.maxRounds = 0, 0
	l.proposeAll(put(mapNamed("other"), "last", 1))
	if l.maxVictimBytes > 0 {
		t.Errorf("%d bytes of victims for a write that needs no eviction", l.maxVictimBytes)
	}
	l.proposeAll(put(mapNamed("map7"), "new", 1))
	if l.maxRounds > 2 || l.Table("map7").Len() != 10 {
		t.Errorf("the next write took %d rounds; the map has %d entries", l.maxRounds, l.Table("map7").Len())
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
