package eviction

import (
	"math"
	"runtime"
	"slices"
	"testing"

	"github.com/inelpandzic/imdgo/internal/testutil/footprint"
)

func BenchmarkMarkRead(b *testing.B) {
	e := newItem(1)
	for b.Loop() {
		e.hook.MarkRead()
	}
}

func BenchmarkMarkReadParallel(b *testing.B) {
	all := make([]item, 512)
	b.RunParallel(func(pb *testing.PB) {
		for i := 0; pb.Next(); i++ {
			all[i%len(all)].hook.MarkRead()
		}
	})
}

// BenchmarkChurn adds and evicts one entry in a policy of 100,000.
func BenchmarkChurn(b *testing.B) {
	for _, name := range []string{"S3FIFO", "LRU"} {
		b.Run(name, func(b *testing.B) {
			p := policies[name](Config{})
			fill(p, 0, 100_000)
			spare := newItem(100_000)
			id := spare.id
			first := func(e *item) bool {
				spare = e
				return false
			}
			b.ReportAllocs()
			for b.Loop() {
				p.Add(spare)
				p.Victims(first)
				p.Evict(spare)
				id++
				spare.id = id
			}
		})
	}
}

// BenchmarkBytesPerEntry measures the memory of a policy without the hooks, when it has just been
// filled and after each entry has been replaced three times. Tables grow in powers of two, so it
// reports the range and the mean over sizes from 2^17 to 2^18 entries.
func BenchmarkBytesPerEntry(b *testing.B) {
	for _, name := range []string{"S3FIFO", "LRU"} {
		b.Run(name, func(b *testing.B) {
			var all []float64
			sum := 0.0
			for b.Loop() {
				for i := range 8 {
					filled, replaced := bytesPerEntry(policies[name], int(math.Exp2(17+float64(i)/8)))
					all = append(all, filled, replaced)
					sum += filled + replaced
				}
			}
			b.ReportMetric(slices.Min(all), "min-B/entry")
			b.ReportMetric(sum/float64(len(all)), "mean-B/entry")
			b.ReportMetric(slices.Max(all), "max-B/entry")
		})
	}
}

func bytesPerEntry(build func(Config) policy, n int) (filled, replaced float64) {
	all := make([]item, 2*n) // a new entry must not reuse the address of the one that it replaces
	for i := range all {
		all[i].cost = 1
	}
	before := footprint.Heap()
	p := build(Config{})
	for i := range n {
		all[i].id = uint64(i)
		p.Add(&all[i])
	}
	filled = float64(footprint.Heap()-before) / float64(n)
	for id, i := n, 0; id < 4*n; i = (i + 1) % len(all) {
		if e := &all[i]; e.hook.queue() == noQueue {
			evictOne(p)
			e.id = uint64(id)
			p.Add(e)
			id++
		}
	}
	replaced = float64(footprint.Heap()-before) / float64(n)
	runtime.KeepAlive(all)
	runtime.KeepAlive(p)
	return filled, replaced
}
