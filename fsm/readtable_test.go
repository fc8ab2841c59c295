package fsm

import (
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// read reads a key as Get does, with the version of its value as the decoded form.
func read(table *Table, key string) Found {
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
		floor := r.version + 1
		if e := r.table.state.Load().find([]byte(r.keys[i])); e != nil {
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
	for bits, keys := range map[int]int{64: 3 * maxSegmentEntries, 9: 1000, 0: 100} {
		t.Run(fmt.Sprint("hashes of ", bits, " bits"), func(t *testing.T) { runRace(t, weakHash(bits), keys) })
	}
}

func runRace(t *testing.T, ignoredHashBits uint64, keys int) {
	r := &race{replica: newReplica(t), floors: make([]atomic.Uint64, keys)}
	for i := range keys {
		r.keys = append(r.keys, fmt.Sprint(i))
	}
	r.table = r.Table(sessions.Name)
	r.applyOps(0, clearMap())
	r.table.state.Load().entries.index.init(ignoredHashBits)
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
		func() { r.SetLocalShare(int64(keys) * slotCost / 10) },
		func() {
			r.SetLocalShare(math.MaxInt64)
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
			r.Adopt(&Builder{machine: leader})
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

// A resize holds a mutex that Apply may need, so it must never move more than one small segment.
func TestReadTableGrowsAndShrinksInSmallSegments(t *testing.T) {
	const keys = 20 * maxSegmentEntries
	m := filledMachine(t, keys, 0, 0)
	table := m.Table(sessions.Name)
	for i := range keys {
		read(table, benchKey(i))
	}
	must(t, m.readBudget.checkCounts(m.tables))
	for _, s := range m.readBudget.segments {
		if s.count > maxSegmentEntries*maxLoad/targetLoad+2 {
			t.Fatalf("a segment has %d entries", s.count)
		}
	}
	for i := range keys {
		if read(table, benchKey(i)).Decoded == nil {
			t.Fatalf("key %d is not in the read table", i)
		}
	}
	m.SetLocalShare(100 * slotCost)
	must(t, m.readBudget.checkCounts(m.tables)) // includes the sizes of the segments
}

func TestHitInTheReadTableTakesNoLock(t *testing.T) {
	r := newReplica(t)
	r.do(0, set("k", "v", noTTL))
	table := r.Table(sessions.Name)
	read(table, "k")
	s := table.state.Load()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.readBudget.mu.Lock()
	defer r.readBudget.mu.Unlock()
	x := &s.entries.index
	x.maps.Load().current.RemoveCb(x.hash("k"), func(uint64, *Entry, bool) bool { // holds the shard's lock
		if read(table, "k").Decoded == nil {
			t.Error("the read has no decoded value")
		}
		return false
	})
}

// BenchmarkReadTableGrowth times each admission while a table grows to two million entries. About one in 300
// resizes a segment, so the 99.99th percentile is how long a large resize can block Apply. The longest also
// includes the pauses of the garbage collector and the scheduler.
func BenchmarkReadTableGrowth(b *testing.B) {
	const keys = 2_000_000
	m := filledMachine(b, keys, 0, 0)
	table := m.Table(sessions.Name)
	times := make([]time.Duration, 0, keys)
	for b.Loop() {
		m.SetLocalShare(0)
		m.SetLocalShare(math.MaxInt64)
		table.Walk(func(e *Entry, v *Value) bool {
			start := time.Now()
			table.Admit(Found{Entry: e, Value: v}, 0)
			times = append(times, time.Since(start))
			return true
		})
	}
	slices.Sort(times)
	b.ReportMetric(float64(times[len(times)-len(times)/10_000].Microseconds()), "µs-p99.99")
	b.ReportMetric(float64(times[len(times)-1].Microseconds()), "µs-longest")
}
