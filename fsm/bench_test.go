package fsm

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
)

const (
	opsPerBatch = 512
	fillTime    = 60 * second // the period over which the existing entries were written
)

var benchValue = make([]byte, 100)

// benchKey returns i as a decimal number with leading zeros.
func benchKey(i int) string {
	key := [16]byte{}
	for at := len(key) - 1; at >= 0; at-- {
		key[at] = byte('0' + i%10)
		i /= 10
	}
	return string(key[:])
}

// filledMachine returns a machine with n entries of 16 + 100 bytes, whose expiry times are spread over the
// given interval.
func filledMachine(b testing.TB, n int, ttl, interval int64) *Machine {
	b.Helper()
	m := New(nil)
	s := m.tables.createMap(sessions.Name, sessions.Type, mapOptions{limits: noLimits})
	for i := range n {
		m.state.version++
		expiry := int64(0)
		if ttl > 0 {
			expiry = ttl + interval/int64(n)*int64(i)
		}
		s.put(nil, []byte(benchKey(i)), benchValue, nil, store.Header{Version: m.state.version, Expiry: expiry})
	}
	return m
}

// BenchmarkApplySet applies log entries with 512 Sets of random existing keys. The results are per Set, and
// include about 40 ns for generating and encoding the operation. A run may or may not include a garbage
// collection, whose cost BenchmarkCollect measures.
func BenchmarkApplySet(b *testing.B) {
	for _, keys := range []int{10_000, 1_000_000, 5_000_000} {
		for _, ttl := range []struct{ there, set int64 }{{0, 0}, {3600 * second, 3600 * second}, {3600 * second, 0}} {
			b.Run(fmt.Sprintf("keys=%d/there=%d/ttl=%d", keys, ttl.there/second, ttl.set/second), func(b *testing.B) {
				benchmarkApplySet(b, filledMachine(b, keys, ttl.there, fillTime), keys, ttl.set)
			})
		}
	}
}

func benchmarkApplySet(b *testing.B, m *Machine, keys int, ttl int64) {
	random := rand.New(rand.NewPCG(1, uint64(keys)))
	var entry []byte
	p := command.Batch{Origin: alice, Count: opsPerBatch}
	sequence, timestamp := uint64(1), fillTime
	runtime.GC()
	b.ReportAllocs()
	for n := 1; b.Loop(); n++ {
		p.Ops = command.AppendSet(p.Ops, command.Set, timeout, sessions, benchKey(random.IntN(keys)), explicitTTL(ttl),
			benchValue, nil)

		if n%opsPerBatch > 0 {
			continue
		}
		p.FirstPending, p.First = sequence, sequence
		sequence += opsPerBatch
		timestamp += 1e6
		entry = command.AppendBatch(command.AppendLogEntry(entry[:0], timestamp, timestamp, nil, 1), &p)
		if err := m.Apply(sequence, entry); err != nil {
			b.Fatal(err)
		}
		p.Ops = p.Ops[:0]
	}
}

// BenchmarkCollect measures a garbage collection with five million entries that have a TTL. It
// also reports the heap bytes per entry.
func BenchmarkCollect(b *testing.B) {
	const keys = 5_000_000
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	m := filledMachine(b, keys, 3600*second, fillTime)
	runtime.GC()
	runtime.ReadMemStats(&after)
	for b.Loop() {
		runtime.GC()
	}
	b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/keys, "B/entry")
	runtime.KeepAlive(m)
}

// BenchmarkLookup compares the read table with concurrent-map alone.
func BenchmarkLookup(b *testing.B) {
	for _, c := range []struct {
		keys      int
		readTable bool
	}{{512, false}, {512, true}, {1_000_000, false}, {1_000_000, true}} {
		b.Run(fmt.Sprintf("keys=%d/readTable=%t", c.keys, c.readTable), func(b *testing.B) {
			table := filledMachine(b, c.keys, 0, 0).Table(sessions.Name)
			names := make([]string, min(c.keys, 1<<16))
			for i := range names {
				names[i] = benchKey(i * 7919 % c.keys)
				if c.readTable {
					table.Admit(table.Find(sessions.Type, names[i]), 0)
				}
			}
			b.ReportAllocs()
			b.ResetTimer()
			b.RunParallel(func(pb *testing.PB) {
				for i := 0; pb.Next(); i++ {
					if _, v := table.Lookup(sessions.Type, names[i%len(names)]); v == nil {
						b.Fail()
					}
				}
			})
		})
	}
}

// BenchmarkHash reports the time per entry.
func BenchmarkHash(b *testing.B) {
	const keys = 200_000
	m := filledMachine(b, keys, second, 0)
	b.ResetTimer()
	for range b.N {
		m.Hash()
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/keys, "ns/entry")
}

// BenchmarkExpire removes 100,000 expired entries of one slot, which is the worst case. It reports
// the time per entry.
func BenchmarkExpire(b *testing.B) {
	const keys = 100_000
	for range b.N {
		b.StopTimer()
		m := filledMachine(b, keys, second, 0)
		b.StartTimer()
		for index := uint64(1); m.Planner.HasExpiringEntries(); index++ {
			m.Planner.Due(2 * second)
			if err := m.Apply(index, command.AppendLogEntry(nil, 2*second, 0, &command.Decisions{Expire: maxExpired},
				0)); err != nil {
				b.Fatal(err)
			}
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/keys, "ns/entry")
}

// BenchmarkAdmit looks up entries of a million in parallel and caches their decoded values.
// The cases: the values are already cached; all values fit into the cache; the cache is too small;
// a writer overwrites the entries.
func BenchmarkAdmit(b *testing.B) {
	const keys = 1_000_000
	for _, c := range []struct {
		name  string
		read  int // number of entries that are read
		limit int64
	}{{"there", 512, 1 << 30}, {"first", keys, 1 << 30}, {"full", keys, 50 << 20}} {
		b.Run(c.name, func(b *testing.B) {
			m := filledMachine(b, keys, 0, 0)
			m.Balancer.SetLocalShare(c.limit)
			table := m.Table(sessions.Name)
			var seed atomic.Uint64
			b.ReportAllocs()
			b.ResetTimer()
			b.RunParallel(func(pb *testing.PB) {
				random := rand.New(rand.NewPCG(seed.Add(1), 0))
				for pb.Next() {
					e, v := table.Lookup(sessions.Type, benchKey(random.IntN(c.read)))
					if decodedOf(table, e, v) == nil {
						admit(table, e, v, v, int64(len(v.Bytes()))*3/2)
					}
				}
			})
		})
	}
	b.Run("overwritten", func(b *testing.B) {
		m := filledMachine(b, keys, 0, 0)
		table := m.Table(sessions.Name)
		c := table.current.Load()
		random := rand.New(rand.NewPCG(1, 0))
		b.ReportAllocs()
		for b.Loop() {
			key := []byte(benchKey(random.IntN(1 << 16)))
			e, v := table.Lookup(sessions.Type, string(key))
			if decodedOf(table, e, v) == nil {
				admit(table, e, v, v, int64(len(v.Bytes()))*3/2)
			}
			m.state.version++
			c.put(e, key, benchValue, nil, store.Header{Version: m.state.version})
		}
	})
}

// BenchmarkEvict writes new keys to a full cache, 64 per log entry, and includes the selection of
// victims. Every second entry is read once.
func BenchmarkEvict(b *testing.B) {
	for _, c := range []struct {
		name      string
		maps      int
		doublings int // values have 16 << n bytes, for each n up to this one
	}{{"one map", 1, 0}, {"two maps", 2, 0}, {"sizes", 1, 8}} {
		b.Run(c.name, func(b *testing.B) {
			m, value := New(nil), make([]byte, 16<<c.doublings)
			limit := &command.Decisions{Limit: command.Budget{Member: "n1", Bytes: 8 << 20}}
			if err := m.Apply(1, entryOf(1, 0, limit)); err != nil {
				b.Fatal(err)
			}
			names, keys := []string{"a", "b"}[:c.maps], make([]string, 64)
			var ops, entry []byte
			for sequence := uint64(1); b.Loop(); sequence += uint64(len(keys)) {
				ops = ops[:0]
				for i := range keys {
					keys[i] = strconv.FormatUint(sequence+uint64(i), 10)
					ops = command.AppendSet(ops, command.Set, timeout, mapNamed(names[i%c.maps]), keys[i], noTTL,
						value[:16<<(i%(c.doublings+1))], nil)

				}
				var d command.Decisions
				m.Planner.AddVictims(&d.Victims, int64(len(ops)))
				entry = command.AppendBatch(command.AppendLogEntry(entry[:0], 1, 0, &d, 1), &command.Batch{
					Origin: 1, FirstPending: sequence, First: sequence, Base: 1, Count: len(keys), Ops: ops})
				if err := m.Apply(m.Index()+1, entry); err != nil {
					b.Fatal(err)
				}
				for i, table := 0, m.Table(names[0]); i < len(keys); i += 2 {
					if e, v := table.Lookup(0, keys[i]); v != nil {
						table.MarkRead(e)
					}
				}
			}
		})
	}
}

// BenchmarkAbsentTags invalidates 4,000 tags that no entry has, beside 1,000 maps with tagged entries.
func BenchmarkAbsentTags(b *testing.B) {
	r := &replica{t: b, Machine: New(nil)} // without the checks of invariants
	for i := range 1000 {
		m := command.Target{Name: strconv.Itoa(i), Type: sessions.Type}
		r.do(0, setTagged(m, "k", noTTL, numberedTags(m.Name+"/", 4)...))
	}
	absent := deleteTagged(numberedTags("absent", 4000)...)
	for b.Loop() {
		r.do(0, absent)
	}
}
