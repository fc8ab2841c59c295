// Package metrics provides the counters and histograms of a node. Histograms have fixed buckets and
// are lock-free, so an observation costs a few nanoseconds. The zero value of each type is ready to
// use.
package metrics

import (
	"sync/atomic"
	"time"
)

// Node holds the metrics of one node, across all its groups.
type Node struct {
	// LeaderWrites and FollowerWrites record the latency of writes, from call to result, while this node is
	// the leader and a follower, respectively. All writes in a batch are recorded with the latency of the
	// first.
	LeaderWrites, FollowerWrites Durations
	// ReadBarriers records the latency of read barriers.
	ReadBarriers       Durations
	FailedReadBarriers atomic.Uint64
	// BatchOperations and BatchBytes record the sizes of the log entries that this node proposed.
	BatchOperations, BatchBytes Sizes
	// QueueLengths records how many operations were queued when this node proposed a log entry.
	QueueLengths Sizes
	// Commits records the time from proposing a log entry until this node applied it.
	Commits Durations
	// Applies records the time spent applying log entries.
	Applies Durations
	// ExpiryLag records the time from an entry's expiry to its removal.
	ExpiryLag Durations
	// Syncs records the latency of log writes to disk. Disk holds the error of the last such write.
	Syncs Durations
	Disk  LastError
	// LogWait and SnapshotWait count the nanoseconds that writes waited for log space, and for a
	// snapshot to reach the disk.
	LogWait, SnapshotWait atomic.Int64
	// Sent and Received count snapshot transfers.
	Sent, Received Transfers
}

// LastError holds the last error of a repeated operation.
type LastError struct{ last atomic.Pointer[timedError] }

type timedError struct {
	err error
	at  time.Time
}

// failureTTL is how long an error is reported if no success follows it.
const failureTTL = 30 * time.Second

// Set records the result of an attempt.
func (e *LastError) Set(err error) {
	switch {
	case err != nil:
		e.last.Store(&timedError{err, time.Now()})
	case e.last.Load() != nil:
		e.last.Store(nil)
	}
}

// Err returns the error of the last attempt, or nil if that succeeded or is older than failureTTL.
func (e *LastError) Err() error {
	if l := e.last.Load(); l != nil && time.Since(l.at) < failureTTL {
		return l.err
	}
	return nil
}

// Transfers counts snapshot transfers.
type Transfers struct {
	Finished, Failed, Bytes atomic.Uint64
	Durations               Durations
}

// Add records a finished or failed transfer. bytes is the amount transferred.
func (t *Transfers) Add(bytes int64, elapsed time.Duration, err error) {
	t.Bytes.Add(uint64(bytes))
	if err != nil {
		t.Failed.Add(1)
		return
	}
	t.Finished.Add(1)
	t.Durations.Add(elapsed, 1)
}

// numBounds is the number of bucket bounds in each histogram.
const numBounds = 17

// histogram counts observations in buckets. The last bucket is unbounded.
type histogram struct {
	counts [numBounds + 1]atomic.Uint64
	sum    atomic.Int64
}

func (h *histogram) add(bounds *[numBounds]int64, n int64, times int) {
	i := 0
	for i < numBounds && n > bounds[i] {
		i++
	}
	h.counts[i].Add(uint64(times))
	h.sum.Add(n * int64(times))
}

// Durations is a histogram of durations from 50 µs to 10 s.
type Durations struct{ histogram }

var durationBounds = [numBounds]int64{50e3, 100e3, 250e3, 500e3, 1e6, 2.5e6, 5e6, 10e6, 25e6, 50e6, 100e6, 250e6, 500e6,
	1e9, 2.5e9, 5e9, 10e9}

// Add records a duration the given number of times.
func (d *Durations) Add(elapsed time.Duration, times int) {
	d.add(&durationBounds, int64(elapsed), times)
}

// Read returns the current counts, with bounds in seconds.
func (d *Durations) Read() Distribution { return d.read(&durationBounds, 1e9) }

// Sizes is a histogram of sizes or counts, with bucket bounds from 1 to 2^24.
type Sizes struct{ histogram }

var sizeBounds = [numBounds]int64{1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1 << 10, 4 << 10, 16 << 10, 64 << 10,
	256 << 10, 1 << 20, 16 << 20}

// Add records n.
func (s *Sizes) Add(n int) { s.add(&sizeBounds, int64(n), 1) }

// Read returns the current counts.
func (s *Sizes) Read() Distribution { return s.read(&sizeBounds, 1) }

// Distribution is a snapshot of a histogram. The caller may modify it.
type Distribution struct {
	Bounds []float64 // the upper bounds of all buckets but the last
	Counts []uint64  // per bucket, not cumulative
	Sum    float64
}

func (h *histogram) read(bounds *[numBounds]int64, unit float64) Distribution {
	d := Distribution{
		Bounds: make([]float64, numBounds),
		Counts: make([]uint64, numBounds+1),
		Sum:    float64(h.sum.Load()) / unit,
	}
	for i, b := range bounds {
		d.Bounds[i] = float64(b) / unit
	}
	for i := range h.counts {
		d.Counts[i] = h.counts[i].Load()
	}
	return d
}

// Count returns the number of observations.
func (d *Distribution) Count() (n uint64) {
	for _, c := range d.Counts {
		n += c
	}
	return n
}

// Merge adds the counts of another distribution with the same bounds.
func (d *Distribution) Merge(other Distribution) {
	if d.Counts == nil {
		d.Bounds = other.Bounds
		d.Counts = make([]uint64, len(other.Counts))
	}
	for i, c := range other.Counts[:min(len(other.Counts), len(d.Counts))] {
		d.Counts[i] += c
	}
	d.Sum += other.Sum
}

// Since returns the difference between d and an earlier snapshot.
func (d *Distribution) Since(earlier Distribution) Distribution {
	since := Distribution{Bounds: d.Bounds, Counts: append([]uint64(nil), d.Counts...), Sum: d.Sum - earlier.Sum}
	for i, c := range earlier.Counts {
		since.Counts[i] -= min(c, since.Counts[i]) // a sum decreases when a map is dropped
	}
	return since
}

// Quantile estimates the q-quantile by linear interpolation within a bucket. It returns 0 if there are no
// observations.
func (d *Distribution) Quantile(q float64) float64 {
	rank := q * float64(d.Count())
	if rank == 0 {
		return 0
	}
	lower := 0.0
	below := 0.0
	for i, upper := range d.Bounds {
		n := float64(d.Counts[i])
		if n > 0 && below+n >= rank {
			return lower + (upper-lower)*(rank-below)/n
		}
		lower = upper
		below += n
	}
	return lower
}
