package store

import (
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// A SetMany that contains a key twice writes two values with the same version. A decoded value belongs to only one
// of them.
func TestDecodedValueIsMatchedByPointerNotVersion(t *testing.T) {
	m := newTestMap(t)
	first := NewValue(Header{Version: 7}, []byte("first"), nil)
	e := m.Insert("k", first, 0)
	m.Replace(e, NewValue(Header{Version: 7}, []byte("second"), nil), 0)
	stale := &DecodedValue{Value: "decoded first"}
	stale.setSource(first)
	m.budget.add(&m.readTable, uint32(m.index.hash("k")), Found{e, first, stale})
	if d := m.Find("k").Decoded; d != nil {
		t.Errorf("the decoded form of the second value is %v", d)
	}
}

// Readers race with writes and resizes. No read returns the entry of another key, a value that is older than a
// completed change, or the decoded form of another value.
func TestReadTableWithConcurrentChanges(t *testing.T) {
	testtier.Standard(t)
	for bits, keys := range map[int]int{64: 3 * maxSegmentEntries, 9: 1000, 0: 100} {
		t.Run(fmt.Sprint("hashes of ", bits, " bits"), func(t *testing.T) { readDuringChanges(t, bits, keys) })
	}
}

func readDuringChanges(t *testing.T, bits, keys int) {
	const hotKeys = 20
	m := newTestMap(t)
	m.index.init(weakHash(bits))
	floors := make([]atomic.Uint64, keys) // the lowest version of each key that a read may still return
	check := func(i int) {
		key, floor := strconv.Itoa(i), floors[i].Load()
		switch f := m.read(key); {
		case f.Value == nil:
		case f.Entry.Key() != key || f.Value.Version() < floor:
			t.Errorf("a read of %s returned version %d of %s, want at least %d", key, f.Value.Version(),
				f.Entry.Key(), floor)
		case f.Decoded != nil && f.Decoded.Value != f.Value.Version():
			t.Errorf("version %d of %s was decoded as %v", f.Value.Version(), key, f.Decoded.Value)
		}
	}
	var stopped atomic.Bool
	var readers sync.WaitGroup
	defer readers.Wait()
	defer stopped.Store(true)
	for seed := range uint64(3) {
		readers.Go(func() {
			for random := rand.New(rand.NewPCG(seed, 0)); !stopped.Load() && !t.Failed(); {
				check(random.IntN(hotKeys))
				check(random.IntN(keys))
				if random.IntN(100) == 0 {
					runtime.Gosched()
				}
			}
		})
	}

	random := rand.New(rand.NewPCG(9, 9))
	for _, limit := range []int64{math.MaxInt64, int64(keys) * slotCost / 10, math.MaxInt64, 0} {
		m.budget.SetLimit(limit)
		m.fill(keys, never)
		for i := range keys { // the table grows and splits
			check(i)
		}
		for range 3000 {
			i := random.IntN(hotKeys)
			switch key := strconv.Itoa(i); random.IntN(3) {
			case 0:
				m.set(key, "w", 0)
				floors[i].Store(m.version)
			case 1:
				m.delete(key)
				floors[i].Store(m.version + 1)
			default:
				m.setExpiry(key, hour)
			}
			check(i)
		}
	}
}

// A resize holds a mutex that the writer may need, so it must never move more than one small segment.
func TestReadTableGrowsAndShrinksInSmallSegments(t *testing.T) {
	const keys = 20 * maxSegmentEntries
	m := newTestMap(t)
	m.fill(keys, never)
	for i := range keys {
		m.read(strconv.Itoa(i))
	}
	m.check()
	for _, s := range m.budget.segments {
		if s.count > maxSegmentEntries*maxLoad/targetLoad+2 {
			t.Fatalf("a segment has %d entries", s.count)
		}
	}
	for i := range keys {
		if m.decodes(strconv.Itoa(i)) {
			t.Fatalf("key %d is not in the read table", i)
		}
	}
	m.budget.SetLimit(100 * slotCost)
	m.check() // includes the sizes of the segments
}

func TestHitInTheReadTableTakesNoLock(t *testing.T) {
	m := newTestMap(t)
	m.set("k", "v", 0)
	m.read("k")
	m.budget.mu.Lock()
	defer m.budget.mu.Unlock()
	m.index.maps.Load().current.RemoveCb(m.index.hash("k"), func(uint64, *Entry, bool) bool { // holds the shard's lock
		if m.decodes("k") {
			t.Error("the read has no decoded value")
		}
		return false
	})
}

// BenchmarkReadTableGrowth times each admission while a table grows to two million entries. About one in 300
// resizes a segment, so the 99.99th percentile is how long a large resize can block the writer. The longest also
// includes the pauses of the garbage collector and the scheduler.
func BenchmarkReadTableGrowth(b *testing.B) {
	const keys = 2_000_000
	m := newTestMap(b)
	m.fill(keys, never)
	times := make([]time.Duration, 0, keys)
	for b.Loop() {
		m.budget.SetLimit(0)
		m.budget.SetLimit(math.MaxInt64)
		m.Each(func(e *Entry) {
			start := time.Now()
			m.Admit(Found{Entry: e, Value: e.Value()}, 0)
			times = append(times, time.Since(start))
		})
	}
	slices.Sort(times)
	b.ReportMetric(float64(times[len(times)-len(times)/10_000].Microseconds()), "µs-p99.99")
	b.ReportMetric(float64(times[len(times)-1].Microseconds()), "µs-longest")
}
