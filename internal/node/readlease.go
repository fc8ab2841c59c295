package node

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// renewalsPerLease is how many times a read lease is renewed within its duration. A lease is thus
	// renewed when three quarters of it are left, which must be enough to outlast an election.
	renewalsPerLease = 4
	// leaseRetryInterval is the delay after a failed renewal.
	leaseRetryInterval = 50 * time.Millisecond
	// maxPreciseLease is the longest lease for which IsCurrent always reads the system clock. When a paused process
	// resumes, the coarse clock is behind by the whole pause until its next tick. A longer lease relies on that clock
	// during its first half, so only a pause of more than the other half can break the bound. Such a bound
	// usually serves to avoid reloads, and should not slow down hits.
	maxPreciseLease = time.Minute
)

// readLease lets reads with bounded staleness proceed without waiting. The node requests read indexes in
// the background, and each one proves that the replica holds every write that was acknowledged before the
// request. The lease is the staleness bound, counted from the time of the request, not of the response.
type readLease struct {
	minStaleness atomic.Int64  // smallest staleness bound passed to KeepCurrent, in nanoseconds; 0 if none
	changed      chan struct{} // signaled when minStaleness is lowered or first set
}

// KeepCurrent makes this node renew its read lease often enough that IsCurrent(d) stays true while the node
// can reach a quorum.
func (r *Reads) KeepCurrent(d time.Duration) {
	for {
		old := r.lease.minStaleness.Load()
		if old != 0 && old <= int64(d) {
			return
		}
		if r.lease.minStaleness.CompareAndSwap(old, int64(d)) {
			wait.Notify(r.lease.changed)
			return
		}
	}
}

// IsCurrent reports whether this replica holds every write that was acknowledged more than d ago. It
// does not block.
func (r *Reads) IsCurrent(d time.Duration) bool {
	if r.isOnlyWriter {
		return true
	}
	f := r.freshness.latest.Load()
	if f == nil || f.resets != r.Resets() {
		return false
	}
	if d > maxPreciseLease {
		now, ok := r.metadata.Clock.CoarseElapsed()
		if ok && now-f.Elapsed < d/2 {
			return true
		}
	}
	return since(r.clock, f.Moment) <= d
}

// HasAtMostTwoMembers reports whether the cluster had at most two members at some time within the last d. Reading the
// configuration allocates, so it does that only once per d.
func (r *Reads) HasAtMostTwoMembers(d time.Duration) bool {
	if last := r.lastPair.Load(); last != nil && since(r.clock, *last) <= d {
		return true
	}
	now := currentMoment(r.clock)
	if replica := r.metadata.Replica(); replica != nil && len(replica.Servers()) > 2 {
		return false
	}
	r.lastPair.Store(&now)
	return true
}

// renewLeaseLoop renews the read lease periodically until ctx is done.
func (r *Reads) renewLeaseLoop(ctx context.Context) {
	for ctx.Err() == nil {
		var due <-chan time.Time
		if d := time.Duration(r.lease.minStaleness.Load()); d != 0 {
			// Check at least once a second. A reset of the local state invalidates the lease, and a long
			// lease would otherwise stay invalid until its next scheduled renewal.
			due = time.After(min(r.renewIfDue(ctx, d/renewalsPerLease), time.Second))
		}
		select {
		case <-ctx.Done():
		case <-r.lease.changed:
		case <-due:
		}
	}
}

// renewIfDue renews the lease if it is older than interval, and returns how long to wait before calling it
// again.
func (r *Reads) renewIfDue(ctx context.Context, interval time.Duration) time.Duration {
	if age := r.freshness.age(r); age < interval {
		return interval - age
	}
	ctx, cancel := context.WithTimeout(ctx, readIndexTimeout)
	defer cancel()
	resets := r.Resets()
	req := r.awaitReadIndex(ctx)
	if req == nil {
		return leaseRetryInterval
	}
	r.freshness.advance(req.start, resets)
	return max(interval-r.freshness.age(r), time.Millisecond)
}

// write submits an operation and waits for its outcome. A committed write proves that the replica is
// current, just as a read index does, so write also renews the read lease if more than half of it has
// elapsed. The caller can then read its own write without waiting for a renewal.
func (r *Reads) write(ctx context.Context, size int, encode forward.Encode) (forward.Outcome, error) {
	if d := time.Duration(r.lease.minStaleness.Load()); d == 0 || r.IsCurrent(d/2) {
		return r.metadata.Writes.Do(ctx, size, encode)
	}
	start := currentMoment(r.clock)
	resets := r.Resets()
	outcome, err := r.metadata.Writes.Do(ctx, size, encode)
	if err == nil && outcome.Timestamp != 0 { // otherwise the leader rejected it without appending it
		r.freshness.advance(start, resets)
	}
	return outcome, err
}
