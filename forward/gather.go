package forward

import (
	"sync/atomic"
	"time"
)

const (
	// minGatherCallers is the number of callers of a batch from which the next batch waits for them.
	minGatherCallers = 32
	// maxGatherDelay limits that wait, because in a saturated service, callers may take long to be scheduled.
	maxGatherDelay = 2 * time.Millisecond
)

// A gatherer keeps the concurrent callers of the leader's own node in one batch.
//
// The leader replicates one log entry at a time. If it took each batch as soon as it could, callers that write in a
// loop would split into two groups that take turns, and the cluster would pay for twice as many entries. So a batch
// that follows a large one stays open until the callers of that one have resumed, and had their chance to join it.
// The writes of other nodes do not wait.
type gatherer struct {
	last     *resumption // of the latest large batch that has completed, or nil
	deadline time.Time   // when to stop waiting for last
}

// A resumption counts the callers of a completed batch that have not run since.
type resumption struct{ pending atomic.Int32 }

// resume counts a caller, and reports whether it was the last one that a gatherer waits for.
func (r *resumption) resume() bool { return r.pending.Load() > 0 && r.pending.Add(-1) == 0 }

// expect starts to wait for the callers of b, which is about to complete.
func (g *gatherer) expect(b *batch) {
	if b.waiters < minGatherCallers {
		return
	}
	b.resumption.pending.Store(int32(b.waiters))
	g.last = &b.resumption
	g.deadline = time.Now().Add(maxGatherDelay)
}

// delay returns how much longer the open batch may wait for callers to resume, or 0 if it need not.
func (g *gatherer) delay() time.Duration {
	if g.last == nil {
		return 0
	}
	left := time.Until(g.deadline)
	if left <= 0 || g.last.pending.Load() == 0 {
		g.last = nil
		return 0
	}
	return left
}
