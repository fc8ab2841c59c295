// Package process measures the resource usage of the current process, and of the machine. It requires Unix.
package process

import (
	"fmt"
	"os"
	"runtime"
	"runtime/metrics"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Usage holds the resource usage of a process. Counters are cumulative since its start.
type Usage struct {
	CPU     time.Duration // user and system time
	RSS     int64         // resident bytes
	Heap    int64         // bytes of live and not yet collected objects
	Mallocs uint64        // objects allocated
	// Collector is the runtime's estimate of the CPU time spent on garbage collection.
	Collector   time.Duration
	Collections uint32 // number of completed GC cycles
}

// Add returns the sum of u and v.
func (u Usage) Add(v Usage) Usage {
	return Usage{u.CPU + v.CPU, u.RSS + v.RSS, u.Heap + v.Heap, u.Mallocs + v.Mallocs,
		u.Collector + v.Collector, u.Collections + v.Collections}
}

// Sub returns the growth since an earlier usage.
func (u Usage) Sub(v Usage) Usage {
	return Usage{u.CPU - v.CPU, u.RSS - v.RSS, u.Heap - v.Heap, u.Mallocs - v.Mallocs,
		u.Collector - v.Collector, u.Collections - v.Collections}
}

// CPU returns this process's CPU time, from getrusage.
func CPU() (time.Duration, error) {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0, fmt.Errorf("reading CPU time: %w", err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano()), nil
}

// CurrentUsage returns this process's usage.
func CurrentUsage() (Usage, error) {
	cpu, err := CPU()
	if err != nil {
		return Usage{}, err
	}
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	collector := []metrics.Sample{{Name: "/cpu/classes/gc/total:cpu-seconds"}}
	metrics.Read(collector)
	return Usage{CPU: cpu, RSS: residentBytes(), Heap: int64(m.HeapAlloc), Mallocs: m.Mallocs,
		Collector: time.Duration(collector[0].Value.Float64() * float64(time.Second)), Collections: m.NumGC}, nil
}

// residentBytes returns this process's resident memory in bytes, or 0 without /proc.
func residentBytes() int64 {
	text, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return 0
	}
	fields := strings.Fields(string(text))
	if len(fields) < 2 {
		return 0
	}
	pages, _ := strconv.ParseInt(fields[1], 10, 64)
	return pages * int64(os.Getpagesize())
}
