package local

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/load"
	"github.com/inelpandzic/imdgo/bench/internal/process"
)

// ReadsArgs describes a round of parallel calls.
type ReadsArgs struct {
	Procs int           // number of goroutines, and the value of GOMAXPROCS
	For   time.Duration // duration of the round, including the drawing of keys
}

// Reads is the result of a round.
type Reads struct {
	Nanoseconds float64 // wall-clock time per call, over all goroutines
	Collector   float64 // the part of Nanoseconds that is charged for garbage collection
	Allocations float64 // per call
	Heap        int64   // the cache's live heap after the round
}

// A tally sums up the timed parts of a round.
type tally struct {
	calls          int64
	elapsed        time.Duration
	objects, bytes uint64 // allocated
}

// Reads measures a round.
//
// With a large heap, most rounds would contain no garbage collection, and a few a whole cycle. So the collector is
// off during the calls, and the round is charged its share of a cycle that is timed afterwards.
func (h *Host) Reads(args ReadsArgs, r *Reads) error {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(args.Procs))
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	if _, err := h.run(args.Procs, args.For/4); err != nil { // another process has had the CPU's caches
		return err
	}
	sum, err := h.run(args.Procs, args.For)
	if err != nil {
		return err
	}
	before, err := process.CPU()
	if err != nil {
		return err
	}
	runtime.GC()
	after, err := process.CurrentUsage()
	if err != nil {
		return err
	}
	// With GOGC=100, a cycle runs whenever the program has allocated as much as is live.
	cycles := float64(sum.bytes) / float64(after.Heap)
	collector := cycles * float64(after.CPU-before) / float64(args.Procs)
	n := float64(sum.calls)
	*r = Reads{
		Nanoseconds: (float64(sum.elapsed) + collector) / n,
		Collector:   collector / n,
		Allocations: float64(sum.objects) / n,
		Heap:        after.Heap - h.baseline,
	}
	return nil
}

// run alternates between drawing fresh keys and timing the calls for them, for at least the given duration.
func (h *Host) run(procs int, duration time.Duration) (sum tally, err error) {
	const batch = 1 << 18 // large, because drawing keys disturbs the CPU's caches
	for start := time.Now(); sum.calls == 0 || time.Since(start) < duration; {
		keys := drawKeys(batch, h.next)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		start := time.Now()
		calls, failed := h.callAll(keys, procs, start.Add(duration))
		sum.elapsed += time.Since(start)
		runtime.ReadMemStats(&after)
		if failed > 0 {
			return sum, fmt.Errorf("%d of %d calls missed or failed", failed, calls)
		}
		sum.calls += calls
		sum.objects += after.Mallocs - before.Mallocs
		sum.bytes += after.TotalAlloc - before.TotalAlloc
	}
	return sum, nil
}

// callAll divides the keys among procs goroutines, which stop early at the deadline.
func (h *Host) callAll(keys []string, procs int, deadline time.Time) (calls, failed int64) {
	const chunk = 1024 // calls between two clock checks
	var taken, succeeded atomic.Int64
	var running sync.WaitGroup
	total := int64(len(keys))
	for range procs {
		running.Go(func() {
			for {
				end := taken.Add(chunk)
				if end > total {
					return
				}
				succeeded.Add(int64(h.call(keys[end-chunk : end])))
				if time.Now().After(deadline) {
					return
				}
			}
		})
	}
	running.Wait()
	calls = min(taken.Load(), total-total%chunk)
	return calls, calls - succeeded.Load()
}

// uniform returns a generator of equally popular numbers in [0, n).
func uniform(n int) func() int {
	random := rand.New(rand.NewPCG(1, 2))
	return func() int { return random.IntN(n) }
}

// sequence returns a generator that counts up from first.
func sequence(first int) func() int {
	i := first - 1
	return func() int {
		i++
		return i
	}
}

// drawKeys returns keys that are adjacent in memory, so that fetching the next one does not add a
// CPU cache miss to the measurement.
func drawKeys(length int, next func() int) []string {
	var text strings.Builder
	text.Grow(length * len(load.Key(0)))
	for range length {
		text.WriteString(load.Key(uint64(next())))
	}
	keys := make([]string, length)
	size := text.Len() / length
	for i := range keys {
		keys[i] = text.String()[i*size : (i+1)*size]
	}
	return keys
}
