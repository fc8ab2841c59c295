package main

import (
	"errors"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"runtime/pprof"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/process"
)

// A cost is what one call takes. Times are in nanoseconds.
type cost struct {
	CPU    float64 `json:"cpu_ns"`
	Wall   float64 `json:"wall_ns"`
	Allocs float64 `json:"allocs"`
	Bytes  float64 `json:"bytes"`
}

// A result holds the medians of a row's rounds.
type result struct {
	Name      string  `json:"name"`
	Ratio     float64 `json:"ratio"`
	Rounds    int     `json:"rounds"`
	Imdgo     cost    `json:"imdgo"`
	FloorName string  `json:"floor_name"`
	Floor     cost    `json:"floor"`
	ByWall    bool    `json:"by_wall"` // Ratio compares wall times instead of CPU times

	row row
}

// measure opens both sides of a row, and times them in turns.
func measure(f *fixture) result {
	subject := &timer{source: newSource(f, f.subject(f)), calls: 1}
	floor := &timer{source: newSource(f, f.floor.open(f)), calls: 1, hasOneThread: f.floor.isOtter()}
	r := result{Name: f.name(), FloorName: f.floor.name, ByWall: subject.longest != nil, row: f.row}
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(8 << 30)) // or the cache reports that the collector is off
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	gc := newCollector()
	subject.warmUp(gc)
	floor.warmUp(gc)
	var ratios []float64
	// A row whose single call takes seconds gets fewer rounds.
	deadline := time.Now().Add(time.Duration(f.rounds) * max(time.Second/2, 20*f.time))
	for len(ratios) < f.rounds && time.Now().Before(deadline) {
		ours := subject.record(gc)
		theirs := floor.record(gc)
		if r.ByWall {
			ratios = append(ratios, ours.Wall/theirs.Wall)
		} else {
			ratios = append(ratios, ours.CPU/theirs.CPU)
		}
	}
	r.Ratio = median(ratios, func(ratio float64) float64 { return ratio })
	r.Rounds = len(ratios)
	r.Imdgo = subject.medians()
	r.Floor = floor.medians()
	if f.profile != "" {
		subject.writeProfile(gc)
	}
	return r
}

// A timer times the rounds of one side.
type timer struct {
	*source
	hasOneThread bool // the rounds run with GOMAXPROCS=1
	calls        int  // in the next round
	costs        []cost
}

// warmUp runs rounds until they have their full length.
func (t *timer) warmUp(gc *collector) {
	for previous := 0; t.calls > 2*previous && t.longest == nil && t.time > 0; {
		previous = t.calls
		t.round(gc)
	}
}

func (t *timer) record(gc *collector) cost {
	c := t.round(gc)
	t.costs = append(t.costs, c)
	return c
}

var errLoaded = errors.New("a call that should hit has loaded its value")

// round times some calls, and chooses the number of calls for the next round.
func (t *timer) round(gc *collector) cost {
	pieces := t.prepare(t.calls)
	keys := pieces[len(pieces)-1]
	last := keys[len(keys)-1]
	gc.collectIfDue()
	if t.hasOneThread {
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	}
	awaitIdle()
	loads := t.loads.Load()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	cpuBefore := must(process.CPU()) + t.childCPU
	start := time.Now()
	for _, keys := range pieces {
		t.run(keys)
	}
	wall := time.Since(start)
	t.finish()
	var cpu time.Duration
	await("the values to be stored", func() bool {
		cpu = awaitIdle() + t.childCPU - cpuBefore
		runtime.ReadMemStats(&after)
		return t.pattern != fresh || t.hasStored(len(keys))
	})
	t.verify(last)
	expect(t.pattern != stored || t.loads.Load() == loads, errLoaded)

	n := float64(t.calls)
	// Other processes can inflate the wall time, and the idle instances the CPU time.
	fitting := n * float64(t.time) / float64(max(min(wall, cpu), 1))
	t.calls = int(max(1, min(fitting, 100*n, float64(t.maxCalls()))))
	if t.longest != nil {
		return cost{Wall: float64(t.longest())}
	}
	bytes := float64(after.TotalAlloc - before.TotalAlloc)
	return cost{
		CPU:    (float64(max(cpu, time.Microsecond)) + bytes*gc.perByte) / n, // the clock counts microseconds
		Wall:   float64(wall) / n,
		Allocs: float64(after.Mallocs-before.Mallocs) / n,
		Bytes:  bytes / n,
	}
}

func (t *timer) medians() cost {
	return cost{
		CPU:    median(t.costs, func(c cost) float64 { return c.CPU }),
		Wall:   median(t.costs, func(c cost) float64 { return c.Wall }),
		Allocs: median(t.costs, func(c cost) float64 { return c.Allocs }),
		Bytes:  median(t.costs, func(c cost) float64 { return c.Bytes }),
	}
}

// writeProfile profiles five seconds of rounds, including their preparation.
func (t *timer) writeProfile(gc *collector) {
	file := must(os.Create(t.profile))
	defer file.Close()
	check(pprof.StartCPUProfile(file))
	for start := time.Now(); time.Since(start) < 5*time.Second; {
		t.round(gc)
	}
	pprof.StopCPUProfile()
	check(file.Close())
}

func median[T any](all []T, of func(T) float64) float64 {
	var values []float64
	for _, v := range all {
		values = append(values, of(v))
	}
	slices.Sort(values)
	return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
}

// awaitIdle waits for a millisecond in which the process does next to nothing, but for at most a second. It returns the
// process's CPU time before that millisecond.
func awaitIdle() time.Duration {
	const idleCPU = 200 * time.Microsecond // includes waking up
	for start := time.Now(); ; {
		before := must(process.CPU())
		time.Sleep(time.Millisecond)
		// The kernel adds the time of a running thread only at its next tick.
		isAlone := readMetric("/sched/goroutines/running:goroutines") <= 1 &&
			readMetric("/sched/goroutines/runnable:goroutines") == 0
		isIdle := isAlone && must(process.CPU())-before < idleCPU
		if isIdle || time.Since(start) > time.Second {
			return before
		}
	}
}

// sample is reused, so that a round does not count its allocation.
var sample = make([]metrics.Sample, 1)

func readMetric(name string) uint64 {
	sample[0].Name = name
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// A collector stands in for the garbage collector, which is off during a row's rounds.
type collector struct {
	live    uint64
	perByte float64 // nanoseconds of CPU time for each allocated byte
}

// newCollector times a collection. With GOGC=100, one runs whenever a program has allocated as much as is live.
func newCollector() *collector {
	touchHeap()
	runtime.GC() // frees the garbage of the setup
	before := awaitIdle()
	runtime.GC()
	cpu := awaitIdle() - before
	live := readMetric("/gc/heap/live:bytes")
	return &collector{live: live, perByte: float64(cpu) / float64(live)}
}

// touchHeap makes the memory resident that the next rounds will allocate. A service reuses its heap, whereas page
// faults would add the same time to both sides, and pull the ratio towards 1.
func touchHeap() {
	runtime.GC()
	garbage := make([]byte, process.ServiceHeapBytes)
	for i := 0; i < len(garbage); i += os.Getpagesize() {
		garbage[i] = 1
	}
}

// collectIfDue lets the next round reuse memory, as it would with the collector on.
func (c *collector) collectIfDue() {
	if readMetric("/memory/classes/heap/objects:bytes") > 2*c.live {
		runtime.GC()
		c.live = readMetric("/gc/heap/live:bytes")
	}
}
