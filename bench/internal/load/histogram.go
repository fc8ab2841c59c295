package load

import (
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// The range and precision of a histogram. With these values it takes 24 KB. If each of 512 callers had its own,
// CPU cache misses would add about 10% to the CPU time of imdgo's writes, so all callers share one histogram and
// add to it in batches.
const (
	unit       = 100 * time.Nanosecond // smallest latency that is distinguished from zero
	maxLatency = time.Minute
	digits     = 2 // significant decimal digits
)

type histogram struct {
	mu sync.Mutex // guards h
	h  *hdrhistogram.Histogram
}

func newHistogram() *histogram {
	return &histogram{h: hdrhistogram.New(1, int64(maxLatency/unit), digits)}
}

// recorder buffers one caller's latencies.
type recorder struct {
	histogram *histogram
	count     int // number of buffered latencies
	latencies [64]time.Duration
}

// Record records the latency of a call.
func (r *recorder) Record(latency time.Duration) {
	r.latencies[r.count] = latency
	r.count++
	if r.count == len(r.latencies) {
		r.Flush()
	}
}

// Flush adds the buffered latencies to the histogram.
func (r *recorder) Flush() {
	r.histogram.mu.Lock()
	defer r.histogram.mu.Unlock()
	for _, latency := range r.latencies[:r.count] {
		_ = r.histogram.h.RecordValue(int64(min(latency, maxLatency) / unit)) // the value is in range
	}
	r.count = 0
}

// Latency summarizes a latency distribution.
type Latency struct {
	Count         int64
	P50, P99, Max time.Duration
}

func (h *histogram) summary() Latency {
	h.mu.Lock()
	defer h.mu.Unlock()
	at := func(percent float64) time.Duration { return time.Duration(h.h.ValueAtQuantile(percent)) * unit }
	return Latency{Count: h.h.TotalCount(), P50: at(50), P99: at(99), Max: time.Duration(h.h.Max()) * unit}
}
