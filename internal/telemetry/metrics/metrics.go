// Package metrics provides the counters and histograms of a node. Histograms have fixed buckets and
// are lock-free, so an observation costs a few nanoseconds. The zero value of each type is ready to
// use.
package metrics

import (
	"sync/atomic"
	"time"
)

// Node has the measurements of one node, for all of its groups.
type Node struct {
	// Leading and Following have the durations of writes, from the call to the outcome: on the
	// leader, and on other nodes. All writes of a batch count with the duration of the first one.
	Leading, Following Durations
	// Marks has the durations of the round trips of linearizable reads.
	Marks       Durations
	FailedMarks atomic.Uint64
	// Operations and Bytes have the sizes of the log entries that this node has proposed.
	Operations, Bytes Sizes
	// Queues has the numbers of operations that waited for this leader when it proposed a log
	// entry.
	Queues Sizes
	// Commits has the durations from the proposal of a log entry until this leader has applied it.
	Commits Durations
	// Applies has the durations of the changes of the state.
	Applies Durations
	// ExpiryLag has the times from the deadlines of entries to their removal.
	ExpiryLag Durations
	// Syncs has the durations of writes to the log on disk, and Disk the last one that has failed.
	Syncs Durations
	Disk  Failure
	// LogFull and SnapshotWritten have the nanoseconds for which writes have waited: until the log
	// has room, and until a snapshot is on disk.
	LogFull, SnapshotWritten atomic.Int64
	// Sent and Received are the transfers of the whole state.
	Sent, Received Transfers
}

// Failure is the last failure of something that is tried again and again.
type Failure struct{ last atomic.Pointer[failed] }

type failed struct {
	err error
	at  time.Time
}

// maxFailure is how long a failure counts, unless there is a success.
const maxFailure = 30 * time.Second

// Set records the result of an attempt.
func (f *Failure) Set(err error) {
	switch {
	case err != nil:
		f.last.Store(&failed{err, time.Now()})
	case f.last.Load() != nil:
		f.last.Store(nil)
	}
}

// Err returns the last failure, nil if there is no recent one, or if there was a success since.
func (f *Failure) Err() error {
	if l := f.last.Load(); l != nil && time.Since(l.at) < maxFailure {
		return l.err
	}
	return nil
}

// Transfers counts transfers of the whole state of a group.
type Transfers struct {
	Finished, Failed, Bytes atomic.Uint64
	Took                    Durations
}

// Add counts a transfer that has ended. bytes is the size of its finished part.
func (t *Transfers) Add(bytes int64, took time.Duration, err error) {
	t.Bytes.Add(uint64(bytes))
	if err != nil {
		t.Failed.Add(1)
		return
	}
	t.Finished.Add(1)
	t.Took.Add(took, 1)
}

// buckets is the number of bounds of each histogram.
const buckets = 17

// histogram counts numbers by their size. The last count is that of the numbers above all bounds.
type histogram struct {
	counts [buckets + 1]atomic.Uint64
	sum    atomic.Int64
}

func (h *histogram) add(bounds *[buckets]int64, n int64, times int) {
	i := 0
	for i < buckets && n > bounds[i] {
		i++
	}
	h.counts[i].Add(uint64(times))
	h.sum.Add(n * int64(times))
}

// Durations is a histogram of durations from 50 µs to 10 s.
type Durations struct{ histogram }

var durationBounds = [buckets]int64{50e3, 100e3, 250e3, 500e3, 1e6, 2.5e6, 5e6, 10e6, 25e6, 50e6, 100e6, 250e6, 500e6,
	1e9, 2.5e9, 5e9, 10e9}

// Add counts a duration a number of times.
func (d *Durations) Add(took time.Duration, times int) { d.add(&durationBounds, int64(took), times) }

// Read returns the present counts. The bounds are in seconds.
func (d *Durations) Read() Distribution { return d.read(&durationBounds, 1e9) }

// Sizes is a histogram of numbers from 1 to 16 Mi.
type Sizes struct{ histogram }

var sizeBounds = [buckets]int64{1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1 << 10, 4 << 10, 16 << 10, 64 << 10, 256 << 10,
	1 << 20, 16 << 20}

// Add counts a number.
func (s *Sizes) Add(n int) { s.add(&sizeBounds, int64(n), 1) }

// Read returns the present counts.
func (s *Sizes) Read() Distribution { return s.read(&sizeBounds, 1) }

// Distribution has the content of a histogram at one moment. The caller may modify it.
type Distribution struct {
	Bounds []float64 // the upper bounds of all buckets but the last one
	Counts []uint64  // of each bucket
	Sum    float64
}

func (h *histogram) read(bounds *[buckets]int64, unit float64) Distribution {
	d := Distribution{
		Bounds: make([]float64, buckets),
		Counts: make([]uint64, buckets+1),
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

// Count returns how many numbers have been counted.
func (d *Distribution) Count() (n uint64) {
	for _, c := range d.Counts {
		n += c
	}
	return n
}

// Merge adds the counts of another distribution of the same kind.
func (d *Distribution) Merge(other Distribution) {
	if d.Counts == nil {
		d.Bounds, d.Counts = other.Bounds, make([]uint64, len(other.Counts))
	}
	for i, c := range other.Counts[:min(len(other.Counts), len(d.Counts))] {
		d.Counts[i] += c
	}
	d.Sum += other.Sum
}

// Since returns the counts that have been added since an earlier distribution.
func (d *Distribution) Since(earlier Distribution) Distribution {
	since := Distribution{Bounds: d.Bounds, Counts: append([]uint64(nil), d.Counts...), Sum: d.Sum - earlier.Sum}
	for i, c := range earlier.Counts {
		since.Counts[i] -= c
	}
	return since
}

// Quantile estimates the number below which a share of all counted numbers lies, 0 if there are
// none. Within a bucket, it takes the numbers for evenly spread.
func (d *Distribution) Quantile(share float64) float64 {
	rank := share * float64(d.Count())
	if rank == 0 {
		return 0
	}
	lower, below := 0.0, 0.0
	for i, upper := range d.Bounds {
		n := float64(d.Counts[i])
		if n > 0 && below+n >= rank {
			return lower + (upper-lower)*(rank-below)/n
		}
		lower, below = upper, below+n
	}
	return lower
}
