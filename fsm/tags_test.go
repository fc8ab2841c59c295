package fsm

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

func tagsOf(names ...string) command.Tags { return command.NewTags(names) }

func numberedTags(prefix string, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint(prefix, i))
	}
	return names
}

func setTagged(m command.Target, key string, ttl command.TTL, tags ...string) op {
	return command.AppendSet(nil, command.Set, timeout, m, key, ttl, []byte("v"), tagsOf(tags...))
}

func storeLoaded(key string, since, tagsSince uint64, tags ...string) op {
	dst := command.AppendSetManyIfUnchanged(nil, timeout, sessions, 0, since, tagsSince, 0, noTTL, 1)
	return command.AppendPair(dst, key, []byte("loaded"), 0, tagsOf(tags...))
}

func incrementTagged(m command.Target, key string, tags ...string) op {
	m.Format = command.NewFormat(2)
	return command.AppendIncrement(nil, timeout, m, key, command.TTL{Keep: true}, 64, 1, tagsOf(tags...))
}

func deleteTagged(tags ...string) op {
	encoded := tagsOf(tags...)
	hashes := make([]uint64, encoded.Len())
	for i := range hashes {
		hashes[i] = encoded.Hash(i)
	}
	return command.AppendDeleteTagged(nil, timeout, hashes)
}

func clearTagged() op { return command.AppendClearTagged(nil, timeout) }

// tagModel maps "map/key" to the tags of each entry that may exist.
type tagModel map[string][]string

func (m tagModel) remove(match func(id string, tags []string) bool) { maps.DeleteFunc(m, match) }

// step applies a random operation to r and to the model. It reports whether the operation may remove
// entries that the model cannot predict, by expiry or eviction.
func (m tagModel) step(r *replica, random *rand.Rand, now int64) (lossy bool) {
	target, key := mapNamed([]string{"a", "b"}[random.IntN(2)]), fmt.Sprint(random.IntN(400))
	id := target.Name + "/" + key
	var tags []string
	for range random.IntN(6) {
		tags = append(tags, fmt.Sprint(random.IntN(1+random.IntN(300))))
	}
	if random.IntN(200) == 0 {
		tags = append(tags, numberedTags(key+"/", random.IntN(command.MaxTags-len(tags)+1))...)
	}
	inMap := func(id string, _ []string) bool { return id[:1] == target.Name }
	switch n := random.IntN(2000); {
	case n < 1500:
		r.do(now, setTagged(target, key, explicitTTL(int64(random.IntN(2))*500), tags...))
		m[id] = tags
	case n < 1600:
		_, old := r.stateOf(target.Name).findLive([]byte(key))
		r.do(now, incrementTagged(target, key, tags...))
		if old == nil {
			m[id] = tags
		}
	case n < 1700:
		r.do(now, command.AppendSetTTL(nil, timeout, target, key, 300))
	case n < 1800:
		r.do(now, command.AppendDelete(nil, timeout, target, []string{key}))
		delete(m, id)
	case n < 1860:
		r.do(now, deleteTagged(tags...))
		m.remove(func(_ string, own []string) bool {
			return slices.ContainsFunc(own, func(tag string) bool { return slices.Contains(tags, tag) })
		})
	case n < 1940:
		r.apply(now, &command.Decisions{Expire: 10})
		return true
	case n < 1994: // a limit that evicts a few entries, and is then lifted
		d := command.Decisions{Limit: command.Budget{Member: "n1", Bytes: max(r.state.used-1000, 1)}}
		r.apply(now, &d)
		d.Victims.MaxBytes = command.MaxVictims
		r.Planner.AddVictims(&d.Victims, 0)
		r.apply(now, &d)
		r.apply(now, &command.Decisions{Limit: command.Budget{Member: "n1", Bytes: 1 << 30}})
		return true
	case n < 1997:
		restored, _ := restoreMachine(snapshotOf(r.t.(*testing.T), r.Machine))
		if _, hash := restored.Hash(); hash != r.hash() {
			r.t.Fatal("the restored state differs")
		}
		r.Adopt(builderOf(restored))
	case n < 1998:
		r.do(now, clearTagged())
		m.remove(func(_ string, own []string) bool { return len(own) > 0 })
	case n < 1999:
		r.do(now, command.AppendClear(nil, timeout, target))
		m.remove(inMap)
	default:
		r.do(now, command.AppendDrop(nil, timeout, target.Name), command.AppendClear(nil, timeout, target))
		m.remove(inMap)
	}
	return false
}

func (r *replica) stateOf(name string) *mapState { return r.Table(name).current.Load() }

func TestTagsMatchModel(t *testing.T) {
	t.Parallel()
	r, random, model := newReplica(t), rand.New(rand.NewPCG(1, 2)), tagModel{}
	r.do(0, command.AppendClear(nil, timeout, mapNamed("a")), command.AppendClear(nil, timeout, mapNamed("b")))
	valueOf := func(id string) *store.Value {
		_, v := r.Table(id[:1]).Lookup(0, id[2:])
		return v
	}
	for now := range testtier.Pick[int64](2_500, 10_000) {
		r.apply(now, nil)
		if model.step(r, random, now) {
			model.remove(func(id string, _ []string) bool { return valueOf(id) == nil })
		}
		if entries := r.Account().Entries; entries != len(model) {
			t.Fatalf("step %d: %d entries, want %d", now, entries, len(model))
		}
		if now%20 != 0 {
			continue
		}
		must(t, r.invariants())
		for id, tags := range model {
			if v := valueOf(id); v == nil || !slices.Equal(v.Tags(), tagsOf(tags...)) {
				t.Fatalf("step %d: %s lacks the tags %q", now, id, tags)
			}
		}
	}
	if r.Evictions() == 0 || r.Account().Expirations == 0 {
		t.Errorf("the run reached only %d evictions and %d expirations", r.Evictions(), r.Account().Expirations)
	}
}

func TestSetManyKeepsTheLastTagsOfARepeatedKey(t *testing.T) {
	r := newReplica(t)
	r.do(0, setTagged(sessions, "k", noTTL, "a", "b", "c"))
	r.apply(0, &command.Decisions{Limit: command.Budget{Member: "n1", Bytes: r.state.used + 300}})
	both := command.AppendSetMany(nil, timeout, sessions, noTTL, 2)
	both = command.AppendPair(both, "k", []byte("v"), 0, tagsOf("first"))
	expect(t, "SetMany", r.do(0, command.AppendPair(both, "k", []byte("v"), 0, tagsOf("last"))), command.Applied, 2)
	r.do(0, deleteTagged("first"))
	r.expectEntry("k", "v@2 until 0")
	r.do(0, deleteTagged("last"))
	r.expectEntry("k", "nothing")
}

func TestLoadedValueIsSkippedIfItsTagWasInvalidated(t *testing.T) {
	r := newReplica(t)
	r.do(0, set("other", "v", noTTL), deleteTagged("a", "b"), deleteTagged("c")) // versions 1 to 3
	restored, err := restoreMachine(snapshotOf(t, r.Machine))
	must(t, err)
	r.Adopt(builderOf(restored))
	for i, c := range []struct {
		since   uint64
		tags    []string
		skipped uint64
	}{
		{1, []string{"x", "b"}, 1}, {2, []string{"b"}, 0}, {2, []string{"c"}, 1}, {1, []string{"x"}, 0}, {0, nil, 0},
		{1 << 40, []string{"x"}, 1}, // a version of another cluster
	} {
		expect(t, fmt.Sprint(c), r.do(0, storeLoaded(fmt.Sprint(i), 3, c.since, c.tags...)), command.Applied, c.skipped)
	}
	before := r.Version()
	r.do(0, clearTagged())
	expect(t, "before ClearTagged", r.do(0, storeLoaded("k", before, before, "x")), command.Applied, 1)
	expect(t, "untagged", r.do(0, storeLoaded("k", before, before)), command.Applied, 0)
	expect(t, "after ClearTagged", r.do(0, storeLoaded("l", before, before+1, "x")), command.Applied, 0)
}

func TestTagHistoryFindsTheFirstInvalidation(t *testing.T) {
	const base = 1 << 50
	var h TagHistory
	a, b, other := tagsOf("a"), tagsOf("b"), tagsOf("other")
	for i, tags := range []command.Tags{a, b, a} {
		h.Add(base+10*uint64(i), tags.Hash(0), 0)
	}
	want := func(tags command.Tags, since, first uint64) {
		t.Helper()
		if got := h.First(tags, since); got != first {
			t.Errorf("First(%x, %d) = %d, want %d", tags, since, got, first)
		}
	}
	want(a, base-1, base)
	want(a, base, base+20)
	want(a, base+20, 0)
	want(tagsOf("a", "b"), base, base+10)
	want(other, base-1, 0)

	for i := range uint64(2 * minTagRecords) {
		h.Add(base+100+i, i, 0)
	}
	want(other, h.latest-minTagRecords, 0)
	want(other, base, base+1) // no longer covered
	want(nil, base, 0)

	h.Add(h.latest+1<<40, b.Hash(0), math.MaxInt64) // the gap saturates
	want(other, h.latest-1<<31, 0)
	want(other, h.latest-1<<39, h.latest-1<<39+1)
}

func TestTagHistoryFindsEachOfManyTags(t *testing.T) {
	tags := tagsOf(numberedTags("own", command.MaxTags)...)
	others := tagsOf(numberedTags("other", 4000)...)
	var h TagHistory
	for i := range others.Len() {
		h.Add(2, others.Hash(i), 0)
	}
	if first := h.First(tags, 1); first != 0 {
		t.Errorf("First = %d after invalidations of other tags, want 0", first)
	}
	for i := range tags.Len() {
		version := h.latest + 1
		h.Add(version, tags.Hash(i), 0)
		if first := h.First(tags, version-1); first != version {
			t.Fatalf("tag %d: First = %d, want %d", i, first, version)
		}
	}
}

func TestTagsAreChargedAtLeastTheirMemory(t *testing.T) {
	const n = 20_000
	heap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	measure := func(tags func(i int) []string) (allocated, charged int64) {
		r := newReplica(t)
		before := heap()
		for i := 0; i < n; {
			var ops []op
			for end := i + 100; i < end; i++ {
				ops = append(ops, setTagged(sessions, fmt.Sprint(i), noTTL, tags(i)...))
			}
			r.apply(0, nil, batchOf(alice, uint64(i), uint64(i), 0, ops...))
		}
		return heap() - before, r.state.used
	}
	baseAllocated, baseCharged := measure(func(int) []string { return nil })
	for _, perTag := range []int{1, 2, 1000} {
		allocated, charged := measure(func(i int) []string {
			return []string{fmt.Sprint("a", i/perTag), fmt.Sprint("b", i%(n/perTag))}
		})
		allocated, charged = (allocated-baseAllocated)/n/2, (charged-baseCharged)/n/2
		t.Logf("%d entries per tag: a tag takes %d bytes, and is charged %d", perTag, allocated, charged)
		if allocated > charged || allocated < charged/2 {
			t.Errorf("%d entries per tag: the charge is inaccurate", perTag)
		}
	}
}

func TestLargeInvalidationBoundsTheChangeLog(t *testing.T) {
	r := newReplica(t)
	r.Balancer.LimitChanges(10_000)
	for i := range 1000 {
		r.do(0, setTagged(sessions, fmt.Sprint(i), noTTL, "all"))
	}
	l := r.Table(sessions.Name).Watch(sessions.Type)
	defer l.Close()
	next, peak := l.Latest().End(), int64(0)
	r.onResults = func(uint64, uint64, []command.Result, int64) { peak = l.bytes }
	r.do(0, deleteTagged("all"))
	if peak > 21_000 || l.Latest().First <= next {
		t.Errorf("the log held %d bytes, and now starts at %d; want a gap after %d", peak, l.Latest().First, next)
	}
}

func TestLogEntryRemovesFewerEntriesIfTheyHaveManyTags(t *testing.T) {
	const entries, weight = 100, 1 + command.MaxTags/tagsPerWeight
	r := newReplica(t)
	tags := numberedTags("", command.MaxTags)
	for i := range entries {
		r.do(0, setTagged(sessions, fmt.Sprint(i), explicitTTL(second), tags...))
	}
	r.apply(second, &command.Decisions{Expire: 10 * weight})
	if left := r.Account().Entries; left != entries-10 {
		t.Errorf("%d entries are left after the expiry, want %d", left, entries-10)
	}
	r.apply(second, &command.Decisions{Limit: command.Budget{Member: "n1", Bytes: 1}})
	if left, want := r.Account().Entries, entries-10-(maxShrinkEntries+weight-1)/weight; left != want {
		t.Errorf("%d entries are left after the limit was lowered, want %d", left, want)
	}
}
