package group

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// compactRetryInterval is the delay between attempts to compact the log.
const compactRetryInterval = 20 * time.Millisecond

// A compactor runs the task that compacts a log, on request. The storage decides whether a compaction is due; see
// diskcompaction.go and [memoryStorage].
//
// Raft's automatic compaction is unsuitable: it counts log entries, of which ten thousand can take gigabytes, and it
// checks only every two minutes.
type compactor struct {
	replica *Replica
	compact func() (again bool) // one attempt; again requests another

	requested   chan struct{} // holds a pending request
	running     atomic.Bool   // the task is running
	forFollower atomic.Bool   // a follower is waiting for a snapshot, so compact regardless of size
}

// request wakes the task, and starts it if necessary. It does not block.
func (c *compactor) request() {
	wait.Notify(c.requested)
	if c.running.CompareAndSwap(false, true) {
		c.replica.life.calls.Go(c.run)
	}
}

// run makes attempts to compact the log until no request is pending.
func (c *compactor) run() {
	for c.takeRequest(c.replica.life.ctx) {
		if c.replica.fsm.stateDropped.Load() {
			wait.Sleep(c.replica.life.ctx, compactRetryInterval)
			wait.Notify(c.requested) // the state was discarded; retry until a snapshot replaces it
			continue
		}
		again := c.compact()
		if again {
			wait.Notify(c.requested)
		}
	}
}

// takeRequest consumes a pending compaction request. If there is none, or if ctx is done, it returns false,
// and the compaction task must exit.
func (c *compactor) takeRequest(ctx context.Context) bool {
	for {
		select {
		case <-ctx.Done():
			return false
		case <-c.requested:
			return true
		default:
		}
		c.running.Store(false)
		if len(c.requested) == 0 || !c.running.CompareAndSwap(false, true) {
			return false // a concurrent request starts a new task
		}
	}
}

// isUrgent reports whether a snapshot is needed however small the log is: a follower is waiting for one, or the newest
// one predates a downgrade of the protocol version.
func (c *compactor) isUrgent() bool {
	return c.forFollower.Load() || c.replica.Versions.snapshotPredatesDowngrade()
}

// compactNow takes a snapshot and compacts the log to half its limit, so that a slightly lagging follower
// can catch up without a snapshot. If a follower is waiting for a snapshot, compactNow keeps at most half
// of the current log.
func (c *compactor) compactNow(log logStore, limit int64) error {
	r := c.replica
	config := r.raft.ReloadableConfig()
	config.TrailingLogs = log.TailLen(limit / 2)
	forFollower := c.forFollower.Swap(false)
	if forFollower {
		config.TrailingLogs = min(config.TrailingLogs, log.TailLen(log.Bytes()/2))
	}
	if err := r.raft.ReloadConfig(config); err != nil {
		return err
	}
	err := r.raft.Snapshot().Error()
	failpoint.At("log compacted", r.Clock().Source)
	return err
}
