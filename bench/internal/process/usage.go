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

// Usage is what a process has used of the machine.
type Usage struct {
	CPU     time.Duration // user and system, since it began
	RSS     int64         // bytes resident now
	Heap    int64         // bytes of live and not yet collected objects
	Mallocs uint64        // objects allocated since it began
	Sent    int64         // bytes written to sockets, pipes and files since it began; 0 without /proc
	// Collector is Go's estimate of the processor time of all finished Collections.
	Collector   time.Duration
	Collections uint32
}

// Add adds another process's.
func (u Usage) Add(v Usage) Usage {
	return Usage{u.CPU + v.CPU, u.RSS + v.RSS, u.Heap + v.Heap, u.Mallocs + v.Mallocs, u.Sent + v.Sent,
		u.Collector + v.Collector, u.Collections + v.Collections}
}

// Sub returns the growth since an earlier usage.
func (u Usage) Sub(v Usage) Usage {
	return Usage{u.CPU - v.CPU, u.RSS - v.RSS, u.Heap - v.Heap, u.Mallocs - v.Mallocs, u.Sent - v.Sent,
		u.Collector - v.Collector, u.Collections - v.Collections}
}

// CPU is the processor time that this process has had, by getrusage.
func CPU() (time.Duration, error) {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0, fmt.Errorf("asking for the processor time: %w", err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano()), nil
}

// Here is this process's usage.
func Here() (Usage, error) {
	cpu, err := CPU()
	if err != nil {
		return Usage{}, err
	}
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	collector := []metrics.Sample{{Name: "/cpu/classes/gc/total:cpu-seconds"}}
	metrics.Read(collector)
	return Usage{CPU: cpu, RSS: resident(), Heap: int64(m.HeapAlloc), Mallocs: m.Mallocs, Sent: sent(),
		Collector: time.Duration(collector[0].Value.Float64() * float64(time.Second)), Collections: m.NumGC}, nil
}

func sent() (written int64) {
	text, _ := os.ReadFile("/proc/self/io") // without it, the result is 0
	_, _ = fmt.Sscanf(string(text), "rchar: %d\nwchar: %d", new(int64), &written)
	return written
}

// resident is this process's resident memory, 0 where there is no /proc.
func resident() int64 {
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
