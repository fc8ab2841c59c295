package fsm

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/internal/testutil/golden"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// fillTagged writes the keys from "0" to n-1.
func fillTagged(m command.Target, n int, tags ...string) op {
	dst := command.AppendSetMany(nil, timeout, m, noTTL, n)
	for i := range n {
		dst = command.AppendPair(dst, fmt.Sprint(i), []byte("v"), 0, tagsOf(tags...))
	}
	return dst
}

func declareMaxEntries(m command.Target, n uint64) op {
	return command.AppendDeclare(nil, timeout, m, []command.Option{{Field: command.FieldEntries, Value: n}})
}

// doLazily applies operations as if their log entry had already removed maxTagRemovals entries.
func (r *replica) doLazily(ops ...op) []command.Result {
	r.t.Helper()
	r.executor.tagRemovals = maxTagRemovals
	return r.do(0, ops...)
}

func (r *replica) sweep(steps int) { r.apply(0, &command.Decisions{Expire: steps}) }

// visible returns the sorted keys and versions that a reader of the map sees, and checks that all iterators agree.
func (r *replica) visible(m command.Target) []string {
	r.t.Helper()
	var walked, paged, viewed []string
	into := func(list *[]string) func(*store.Entry, *store.Value) bool {
		return func(e *store.Entry, v *store.Value) bool {
			*list = append(*list, fmt.Sprint(e.Key(), "@", v.Version()))
			return true
		}
	}
	table := r.Table(m.Name)
	table.Walk(into(&walked))
	table.Page(m.Type, 0, into(&paged))
	view := table.View(1 << 20)
	defer view.Close()
	err := view.Walk(into(&viewed))
	if err != nil || !slices.Equal(walked, paged) || !slices.Equal(walked, viewed) {
		r.t.Fatalf("Walk finds %d entries, Page %d, and a view %d (%v)", len(walked), len(paged), len(viewed), err)
	}
	slices.Sort(walked)
	return walked
}

func (r *replica) expectCounts(m command.Target, visible, stored int) {
	r.t.Helper()
	if v, s := len(r.visible(m)), r.Table(m.Name).Len(); v != visible || s != stored {
		r.t.Fatalf("map %s shows %d of %d entries, want %d of %d", m.Name, v, s, visible, stored)
	}
}

func TestLargeTagVanishesAtOnceAndIsFreedInSteps(t *testing.T) {
	for name, removal := range map[string]op{"one tag": deleteTagged("tenant"), "all tags": clearTagged()} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(t)
			r.do(0, fillTagged(sessions, maxTagRemovals+300, "tenant"), set("untagged", "v", noTTL))
			r.do(0, removal, setTagged(sessions, "later", noTTL, "tenant"))
			for dead := 300; dead >= 0; dead -= 100 {
				r.expectCounts(sessions, 2, 2+dead)
				if _, ok := r.Planner.NextDue(); !ok || !r.Planner.Due(0) {
					t.Fatalf("nothing is due with %d dead entries and their tombstone", dead)
				}
				r.sweep(100)
			}
			if r.Planner.Due(0) {
				t.Error("the tombstone has outlived its entries")
			}
			r.do(0, removal) // a new log entry removes entries immediately again
			r.expectCounts(sessions, 1, 1)
		})
	}
}

// randomTaggedOp returns an operation on one of a few keys and tags. versions holds the last one of each key.
func randomTaggedOp(random *rand.Rand, key string, versions map[string]uint64, now uint64) op {
	tags := []string{fmt.Sprint(random.IntN(6)), fmt.Sprint(random.IntN(6))}[:random.IntN(3)]
	if random.IntN(2) == 0 {
		return setTagged(sessions, key, explicitTTL(second), tags...)
	}
	if random.IntN(50) == 0 {
		return []op{clearTagged(), clearTagged(), clearMap()}[random.IntN(3)]
	}
	ops := []op{
		deleteTagged(tags...), deleteTagged(tags...), fillTagged(sessions, 4, tags...), del(key),
		setIfAbsent(key, "v"), setIfVersion(key, versions[key], "v"), deleteIfVersion(key, versions[key]),
		setTTL(key, hour), renew(hour, hour, key), set(key, "v", command.TTL{Keep: true}),
		incrementTagged(sessions, key, tags...), storeLoaded(key, now, now, tags...),
		storeLoaded(key, versions[key], now),
	}
	return ops[random.IntN(len(ops))]
}

// One replica removes all entries immediately, and two use tombstones. One of those keeps restoring snapshots.
func TestDeadEntriesBehaveAsRemovedOnes(t *testing.T) {
	t.Parallel()
	for seed := range testtier.Pick[uint64](1, 10) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { compareLazyWithEager(t, rand.New(rand.NewPCG(seed+1, 2))) })
	}
}

func compareLazyWithEager(t *testing.T, random *rand.Rand) {
	const steps = 1500 // memory grows quadratically: t retains each restored replica, with all earlier results
	eager, lazy, restored := newReplica(t), newReplica(t), newReplica(t)
	versions := map[string]uint64{}
	opsOnDead := 0
	for step := range steps {
		key := fmt.Sprint(random.IntN(20))
		want, got := eager.History.Key(sessions.Name, key), lazy.History.Key(sessions.Name, key)
		if (got.Value == nil) != (want.Value == nil) || got.Changed < want.Changed {
			t.Fatalf("step %d: the history of key %s is %+v, want %+v", step, key, got, want)
		}
		lazy.expectEntry(key, eager.describe(key))
		if s := lazy.stateOf(sessions.Name); s != nil && got.Value == nil && s.entries.Get(key) != nil {
			opsOnDead++
		}

		o := randomTaggedOp(random, key, versions, eager.Version())
		result := eager.do(0, o)[0]
		sweeps := random.IntN(10) / 9 * random.IntN(8)
		for _, r := range []*replica{lazy, restored} {
			expect(t, fmt.Sprint("step ", step), r.doLazily(o), result.Code, result.Version)
			r.sweep(sweeps)
		}
		if got, want := lazy.visible(sessions), eager.visible(sessions); !slices.Equal(got, want) {
			t.Fatalf("step %d: the entries are %v, want %v", step, got, want)
		}
		if v := eager.History.Key(sessions.Name, key).Value; v != nil {
			versions[key] = v.Version()
		}
		if step%25 == 0 {
			if restored.hash() != lazy.hash() {
				t.Fatalf("step %d: the restored replica has diverged", step)
			}
			restored = restoreReplica(t, snapshotOf(t, lazy.Machine))
		}
	}
	if opsOnDead < 50 {
		t.Errorf("only %d operations met a dead entry", opsOnDead)
	}
}

func TestTagsBeyondMaxTombstonesAreRemovedImmediately(t *testing.T) {
	t.Parallel()
	const entries = maxTombstones / command.MaxTags
	r := newReplica(t)
	for i := range entries + 1 {
		tags := numberedTags(fmt.Sprint(i, "/"), command.MaxTags)
		r.doLazily(setTagged(sessions, fmt.Sprint(i), noTTL, tags...), deleteTagged(tags...))
	}
	r = restoreReplica(t, snapshotOf(t, r.Machine))
	r.expectCounts(sessions, 0, entries)
	if n := r.stateOf(sessions.Name).tombstones.Load().len(); n != maxTombstones {
		t.Errorf("the map has %d tombstones, want %d", n, maxTombstones)
	}
	r.doLazily(setTagged(sessions, "k", noTTL, "0/0"), deleteTagged("0/0")) // its older tombstone does not cover k
	r.expectEntry("k", "nothing")
	r.sweep(entries + maxTombstones)
	r.expectCounts(sessions, 0, 0)
}

func TestDeadEntriesMakeRoomForWrites(t *testing.T) {
	pages, locks := mapNamed("a"), mapNamed("b")
	for name, test := range map[string]struct {
		limit        func(r *replica)
		pages, locks int // stored after the write
	}{
		"budget": {func(r *replica) {
			r.apply(0, &command.Decisions{Limit: command.Budget{Member: "n1", Bytes: r.state.used}})
		}, 9, 11},
		"lowered budget": {func(r *replica) {
			r.apply(0, &command.Decisions{Limit: command.Budget{Member: "n1", Bytes: r.state.used * 3 / 4}})
		}, 4, 11},
		"pinned limit": {func(r *replica) {
			budget := command.Budget{Member: "n1", Bytes: 1 << 20, PinnedLimit: r.state.pinned}
			r.apply(0, &command.Decisions{Limit: budget})
		}, 10, 10},
		"MaxEntries": {func(r *replica) {
			r.do(0, declareMaxEntries(locks, 10))
		}, 10, 10},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(t)
			r.do(0, declarePolicy(locks.Name, command.NoEviction),
				fillTagged(pages, 10, "x"), fillTagged(locks, 10, "x"))
			r.doLazily(deleteTagged("x"))
			test.limit(r)
			r.do(0, setTagged(locks, "k", noTTL, "x"))
			r.expectCounts(pages, 0, test.pages)
			r.expectCounts(locks, 1, test.locks)
		})
	}
}

func TestWriteToAMapFarAboveItsLimitSweepsInSteps(t *testing.T) {
	const entries = maxTagRemovals + 500
	r, locks := newReplica(t), mapNamed("locks")
	r.do(0, declarePolicy(locks.Name, command.NoEviction), fillTagged(locks, entries, "x"),
		declareMaxEntries(locks, 10))
	r.doLazily(deleteTagged("x"))
	results := r.do(0, put(locks, "a", 1), put(locks, "b", 1))
	if left := r.Table(locks.Name).Len(); left < 490 || results[0].Code != command.Retry {
		t.Errorf("%d of %d entries are left, and the results are %v; want about 500, and Retry", left, entries, results)
	}
	r.do(0, put(locks, "a", 1))
	r.expectCounts(locks, 1, 10)
}

func TestWatchersRereadOnceAfterATombstone(t *testing.T) {
	for _, removal := range []op{deleteTagged("x"), clearTagged()} {
		r := newReplica(t)
		r.Balancer.LimitChanges(10_000)
		r.do(0, fillTagged(sessions, 3, "x"), setTTL("1", second))
		l := r.Table(sessions.Name).Watch(sessions.Type)
		next := l.Latest().End()
		r.doLazily(removal)
		r.do(0, set("0", "v", noTTL))
		r.apply(hour, &command.Decisions{Expire: 10})
		r.expectCounts(sessions, 1, 1)
		if c := l.Latest(); c.First != next+1 || len(c.List) != 1 || c.List[0].Kind != Stored {
			t.Errorf("the changes are %+v, want a gap after %d, and then only the write", c, next)
		}
		l.Close()
	}
}

func TestViewKeepsTheTombstonesOfItsTime(t *testing.T) {
	r := newReplica(t)
	r.doLazily(setTagged(sessions, "dead", noTTL, "x"), setTagged(sessions, "live", noTTL, "y"), deleteTagged("x"))
	view := r.Table(sessions.Name).View(1 << 20)
	defer view.Close()
	r.sweep(10)
	r.doLazily(deleteTagged("y"))
	var keys []string
	must(t, view.Walk(func(e *store.Entry, _ *store.Value) bool {
		keys = append(keys, e.Key())
		return true
	}))
	if !slices.Equal(keys, []string{"live"}) {
		t.Errorf("the view holds %q, want only the entry that was live", keys)
	}
}

func TestConcurrentReaderNeverFindsADeadEntry(t *testing.T) {
	r := newReplica(t)
	table := r.Table(sessions.Name)
	var invalidated atomic.Uint64
	var done atomic.Bool
	var reader sync.WaitGroup
	reader.Go(func() {
		for !done.Load() {
			before := invalidated.Load()
			if _, v := table.Lookup(sessions.Type, "k"); v != nil && v.Version() < before {
				t.Errorf("found version %d after the invalidation at %d", v.Version(), before)
				return
			}
		}
	})
	for range 2000 {
		r.doLazily(setTagged(sessions, "k", noTTL, "x"), deleteTagged("x"))
		invalidated.Store(r.Version())
		r.sweep(10)
	}
	done.Store(true)
	reader.Wait()
}

// The golden log has no large tag. These files pin the record, and the entries that each step removes.
func TestGoldenTombstones(t *testing.T) {
	r := newReplica(t)
	var hashes []byte
	step := func(sweeps int, ops ...op) {
		r.do(0, ops...)
		r.sweep(sweeps)
		hashes = binary.BigEndian.AppendUint64(hashes, r.hash())
	}
	step(0, fillTagged(mapNamed("a"), 2100, "x"), fillTagged(sessions, 20, "y"), fillTagged(sessions, 10, "z"))
	step(30, clearTagged(), setTagged(sessions, "k", noTTL, "w", "x", "y", "z"))
	step(38)
	step(0, fillTagged(mapNamed("a"), 2100, "x"), deleteTagged("x", "w"))

	ts := r.stateOf(sessions.Name).tombstones.Load()
	if ts.len() != 2 || ts.clearCursor == 0 {
		t.Fatalf("the tombstones %+v do not use all fields of the record", ts)
	}
	golden.Bytes(t, "tombstones", ts.record())
	r = restoreReplica(t, snapshotOf(t, r.Machine))
	for r.Planner.Due(0) {
		step(7)
	}
	golden.Bytes(t, "sweeps", hashes)
}
