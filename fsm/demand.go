package fsm

import (
	"cmp"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// demandTTL returns the lifetime, in nanoseconds, of the [Demand] for an operation of the given size. It
// must cover the sender's backoff and retry. Otherwise the memory that was granted for the operation would
// look unused, and be lent to another Raft group before the retry arrives.
func demandTTL(bytes int64) int64 { return (2 + min(bytes>>16, 18)) * int64(time.Second) }

// A Demand records how much memory recent operations needed but did not get. Raft groups on a node share
// one memory budget, so the leader can use the demand to obtain a higher limit for its group. In the
// meantime, it may defer operations: they return [command.Deferred], and their senders retry them.
type Demand struct {
	Bytes    int64  // limit on all cache entries, in bytes, at which the operations would fit
	Pinned   int64  // likewise, for the limit on pinned (never evicted) cache entries
	Since    int64  // cluster time at which the limit was first exceeded; reset to 0 when it is raised
	Deferred uint64 // index of the last log entry in which an operation was deferred

	logIndex uint64 // index of the log entry for which Bytes and Pinned were computed
	expiry   int64  // cluster time at which the demand expires
}

// Demand returns the demand at cluster time now. It is zero if there was none recently.
func (m *Machine) Demand(now int64) Demand {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.limiter.demand.current(now)
}

func (d Demand) current(now int64) Demand {
	if now > d.expiry {
		return Demand{}
	}
	return d
}

// deferIfNeeded records the demand of an operation that exceeds a memory limit, and reports whether the
// operation must be deferred until the limit is raised. The result depends only on the replicated state and
// the log entry.
func (l *limiter) deferIfNeeded(s *mapState, g growth) bool {
	overLimit := !l.fits(g) && l.deferral&command.DeferRejection != 0
	overPinnedLimit := !l.fitsPinnedLimit(s, g)
	if !overLimit && !overPinnedLimit || overPinnedLimit && l.deferral&command.DeferPinned == 0 ||
		s.policy == nil && !s.fits(g) {
		return false // raising a limit would not help
	}
	d := &l.demand
	if *d = d.current(l.state.clock); d.logIndex != l.logIndex {
		d.Bytes, d.Pinned, d.logIndex, d.expiry = 0, 0, l.logIndex, 0
	}
	d.expiry = max(d.expiry, l.state.clock+demandTTL(g.writtenBytes))
	if overPinnedLimit {
		d.Pinned = max(d.Pinned, l.state.pinned+g.bytes)
	}
	if overLimit {
		d.Bytes = max(d.Bytes, l.state.used+g.bytes)
		d.Since = cmp.Or(d.Since, l.state.clock)
	}
	if !l.isFull(s, g) && l.deferral&command.DeferEviction == 0 {
		return false
	}
	d.Deferred = l.logIndex
	return true
}
