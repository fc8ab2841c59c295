package forward

import (
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

const (
	// minReportInterval and maxReportInterval bound the time between read reports. Reports are more
	// frequent under heavy eviction, because the leader must learn that a new cache entry was read before
	// it considers evicting that entry.
	minReportInterval = 25 * time.Millisecond
	maxReportInterval = 250 * time.Millisecond
	// idleReportInterval applies if nothing was read or evicted since the last report.
	idleReportInterval = 2 * time.Second
	// maxReportRate limits the bandwidth of read reports, in bytes per second.
	maxReportRate = 128 << 10
)

// ReadReporter produces a follower's reports of recently read cache entries, which let the leader consider
// the reads of all nodes when it chooses entries to evict. Reads are reported only while memory is scarce
// enough that entries may be evicted. A lost report is harmless, because an entry is reported again the
// next time it is read.
type ReadReporter struct {
	state   *fsm.Machine
	evicted uint64 // eviction count at the last report
	// Interval is how long to wait before the next call to Next, which updates it.
	Interval time.Duration
}

// NewReadReporter returns a ReadReporter for the given state machine.
func NewReadReporter(state *fsm.Machine) *ReadReporter {
	return &ReadReporter{state: state, evicted: state.Evictions(), Interval: maxReportInterval}
}

// Next returns the next report, which is empty if there is nothing to report. isFollower tells whether
// another node is the leader; if it is false, no reads are collected.
func (r *ReadReporter) Next(isFollower bool) (reads []byte) {
	r.state.Reads.Collect(isFollower)
	if !isFollower {
		r.Interval = idleReportInterval
		return nil
	}
	reads = r.state.Reads.Report(min(command.MaxReadReport, int(maxReportRate*r.Interval.Seconds())))
	prev := r.evicted
	r.evicted = r.state.Evictions()
	r.Interval = reportInterval(min(r.Interval, maxReportInterval), int64(r.evicted-prev),
		int64(r.state.Account().Entries))
	if r.evicted == prev && len(reads) == 0 {
		r.Interval = idleReportInterval
	}
	return reads
}

// reportInterval estimates how long it takes to evict 1% of the cache entries, given the number evicted
// during the last interval. The result is clamped to [minReportInterval, maxReportInterval].
func reportInterval(last time.Duration, evicted, entries int64) time.Duration {
	if evicted == 0 {
		return maxReportInterval
	}
	return min(max(last*time.Duration(entries/100+1)/time.Duration(evicted), minReportInterval), maxReportInterval)
}
