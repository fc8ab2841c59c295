package fsm

import (
	"fmt"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// newUncheckedReplica returns a replica that skips its invariant checks during a log entry.
func newUncheckedReplica(t *testing.T) *replica {
	r := newReplica(t)
	r.onResults = nil
	return r
}

// fastestWrite returns the minimum time, over many runs, that a leader needs for a log entry with one
// write. A loaded machine slows down some runs, but not all.
func fastestWrite(r *replica) time.Duration {
	shortest := time.Hour
	for i := range 300 {
		write := batchOf(alice, uint64(i+1), uint64(i+1), 1, put(mapNamed("written"), "k", 1))
		start := time.Now()
		var d command.Decisions
		r.Planner.Due(1)
		r.Planner.AddVictims(&d.Victims, int64(len(write.Ops)))
		r.apply(1, &d, write)
		r.Planner.HasExpiringEntries()
		r.Planner.NextDue()
		r.Planner.Rebuilding()
		r.Planner.Shrinking()
		shortest = min(shortest, time.Since(start))
	}
	return shortest
}

// Thousands of empty or idle maps do not slow down writes to another map, even if memory is full.
func TestIdleMapsDoNotSlowDownWrites(t *testing.T) {
	testtier.Long(t)
	const maps = 2000
	want := fastestWrite(newUncheckedReplica(t))
	for name, ops := range map[string]func(target command.Target) []op{
		"emptied": func(m command.Target) []op {
			return []op{put(m, "k", 1), command.AppendDelete(nil, timeout, m, []string{"k"})}
		},
		"with limits": func(m command.Target) []op {
			return []op{command.AppendDeclare(nil, timeout, m,
				[]command.Option{{Field: command.FieldEntries, Value: 5}})}
		},
		"with entries": func(m command.Target) []op {
			return []op{command.AppendSet(nil, command.Set, timeout, m, "k", explicitTTL(hour), nil, nil)}
		},
	} {
		r := newUncheckedReplica(t)
		for i := range maps {
			r.Table(fmt.Sprint("opened", i))
			r.do(0, ops(mapNamed(fmt.Sprint("map", i)))...)
		}
		r.do(0, put(mapNamed("written"), "k", 1))
		for range maxIdleLogEntries {
			r.do(0)
		}
		r.state.setBudget(command.Budget{Member: "n1", Bytes: r.state.used})
		if got := fastestWrite(r); got > 10*want {
			t.Errorf("%d maps %s: a write takes %v, and %v without these maps", maps, name, got, want)
		}
	}
}

// rebuiltEntries is the size from which a key index is rebuilt when it shrinks.
const rebuiltEntries = 1 << 16

// deleteAllButEveryNth deletes the keys in [start, end) that fill wrote, except for multiples of stride.
func (r *replica) deleteAllButEveryNth(start, end, stride int) {
	var keys []string
	for i := start; i < end; i++ {
		if i%stride != 0 {
			keys = append(keys, fmt.Sprint("key", i))
		}
	}
	var ops []op
	for chunk := range slices.Chunk(keys, command.MaxElements) {
		ops = append(ops, del(chunk...))
	}
	r.do(r.Clock(), ops...)
}

// A map that has lost most of its entries gets a new index. Concurrent readers find all entries
// during the rebuild.
func TestIndexRebuildWithConcurrentReaders(t *testing.T) {
	testtier.Standard(t)
	const n, keep = rebuiltEntries + 1000, 10
	m := newReplica(t)
	fill(m, n, func(int) int64 { return 0 })
	m.deleteAllButEveryNth(0, n, keep)
	if !m.Planner.Rebuilding() {
		t.Fatalf("%d of %d entries are left, but no rebuild has started", m.Table(sessions.Name).Len(), n)
	}
	stop := make(chan struct{})
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			for i := 0; ; i += keep {
				select {
				case <-stop:
					return
				default:
				}
				key := fmt.Sprint("key", i%n/keep*keep)
				if e, v := m.Table(sessions.Name).Lookup(sessions.Type, key); e == nil || v == nil || e.Key() != key {
					t.Errorf("%s was not found", key)
					return
				}
			}
		})
	}
	for i := 0; m.Planner.Rebuilding(); i++ {
		if err := m.invariants(); err != nil {
			t.Fatal(err)
		}
		before := m.Table(sessions.Name).Len()
		m.do(m.Clock(), set(fmt.Sprint("new", i), "v", command.TTL{}), setIfAbsent("key0", "v"),
			set(fmt.Sprint("gone", i), "v", command.TTL{}), del(fmt.Sprint("gone", i), fmt.Sprint("new", i-1)))
		if after := m.Table(sessions.Name).Len(); after != before && i > 0 {
			t.Fatalf("%d entries, want %d", after, before)
		}
		if i > n/4096+1 {
			t.Fatal("the rebuild does not finish")
		}
	}
	close(stop)
	readers.Wait()
	for _, e := range m.worklist.scratch[:cap(m.worklist.scratch)] {
		if e != nil {
			t.Fatalf("scratch still holds %s after the rebuild", e.Key())
		}
	}
}

// After most entries are deleted, the index frees its memory.
func TestIndexFreesMemoryAfterShrinking(t *testing.T) {
	testtier.Long(t)
	const n = 4 * rebuiltEntries
	m := newReplica(t)
	live := func() int64 {
		runtime.GC()
		var s runtime.MemStats
		runtime.ReadMemStats(&s)
		return int64(s.HeapAlloc)
	}
	empty := live()
	fill(m, n, func(int) int64 { return 0 })
	full := live() - empty
	m.deleteAllButEveryNth(0, n, 1000)
	for m.Planner.Rebuilding() {
		m.do(m.Clock())
	}
	m.do(1000*hour, barrier()) // expires the operation results kept for deduplication
	if left := live() - empty; left > full/20 {
		t.Errorf("%d of %d bytes are still in use", left, full)
	}
}

// turnOver writes n new sessions, and evicts the victims that the planner nominates.
func (r *replica) turnOver(n uint64) {
	for i := range n {
		write := put(sessions, fmt.Sprint(i), 1)
		d := command.Decisions{Victims: command.Victims{MaxBytes: command.MaxVictims}}
		r.Planner.AddVictims(&d.Victims, int64(len(write)))
		r.apply(0, &d, batchOf(alice, i+1, i+1, 0, write))
	}
}

// The small maps are older than the sessions, and nobody reads them.
func TestTinyMapsAreEvictedLast(t *testing.T) {
	const capacity = 800 // in entries
	for name, test := range map[string]struct {
		entries          []int // of each small map
		emptied          int   // the number of maps that have lost all entries
		minLeft, maxLeft int
	}{
		"a tiny map":               {[]int{20}, 0, 20, 20},
		"beside many empty maps":   {[]int{20}, 100, 20, 20},
		"a larger map":             {[]int{200}, 0, 0, capacity / 32},
		"many maps that are small": {slices.Repeat([]int{10}, 40), 0, 0, capacity / 16},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(t)
			r.apply(0, &command.Decisions{Limit: command.Budget{Member: "n1", Bytes: capacity * store.Cost(4, 1)}})
			for i, n := range test.entries {
				for key := range n {
					r.do(0, put(mapNamed(fmt.Sprint("small", i)), fmt.Sprint(key), 1))
				}
			}
			for i := range test.emptied {
				m := mapNamed(fmt.Sprint("emptied", i))
				r.do(0, put(m, "k", 1))
				r.do(0, command.AppendDelete(nil, timeout, m, []string{"k"}))
			}
			r.turnOver(2 * capacity)
			if left := r.Account().Entries - r.Table(sessions.Name).Len(); left < test.minLeft || left > test.maxLeft {
				t.Errorf("%d entries of small maps are left, want %d to %d", left, test.minLeft, test.maxLeft)
			}
			if n := len(r.worklist.evictable); n > len(test.entries)+1 {
				t.Errorf("%d maps are still candidates for eviction, including empty ones", n)
			}
		})
	}
}

// The tracking entries are older than all others, and nobody reads them.
func TestTrackingEntriesAreEvictedLastWhileTheyAreFew(t *testing.T) {
	const capacity = 800 // in entries
	for name, test := range map[string]struct {
		entries          []int // of each invalidation map
		minLeft, maxLeft int
	}{
		"a small map":             {[]int{90}, 90, 90},
		"beside many tiny ones":   {[]int{90, 1, 1, 1, 1, 1, 1}, 96, 96},
		"a large map":             {[]int{600}, capacity / 10, capacity / 8},
		"many maps that are idle": {slices.Repeat([]int{90}, 8), capacity / 5, capacity / 4},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(t)
			r.apply(0, &command.Decisions{Limit: command.Budget{Member: "n1", Bytes: capacity * store.Cost(4, 1)}})
			for i, n := range test.entries {
				r.do(0, fillTagged(command.Target{Name: fmt.Sprint(i), Type: command.InvalidationFlag}, n))
			}
			r.turnOver(2 * capacity)
			if left := r.Account().Entries - r.Table(sessions.Name).Len(); left < test.minLeft || left > test.maxLeft {
				t.Errorf("%d tracking entries are left, want %d to %d", left, test.minLeft, test.maxLeft)
			}
		})
	}
}
