package group

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// maxBatchDelay is the longest that a batch of writes waits for memory in the log budget
	// ([memory.Budget.Log]). Delaying writes gives a lagging follower time to catch up without a snapshot.
	maxBatchDelay = 100 * time.Millisecond
	// maxTransferDelay limits that backpressure during a snapshot transfer, which can take minutes. It slows a
	// caller that writes in a loop, so that the transfer can finish. Independent callers would not slow down
	// however long the delay, and invalidations would wait with them.
	maxTransferDelay = 4 * time.Millisecond
)

// A logSpace tracks the log budget, [memory.Budget.Log], and delays the leader's batches as it runs out. That budget
// covers the in-memory logs and the overwritten values that snapshot transfers retain.
type logSpace struct {
	replica *Replica

	neededBytes    atomic.Int64 // bytes of log budget that a batch is waiting for; 0 if none is waiting
	lastBatchBytes atomic.Int64 // size in bytes of the most recent batch
}

// free returns the unused part of the log budget.
func (s *logSpace) free() int64 {
	free, _ := s.freeWithReserve()
	return free
}

// freeWithReserve returns the result of free, and whether that includes [memory.Budget.LogReserve].
func (s *logSpace) freeWithReserve() (free int64, withReserve bool) {
	r := s.replica
	budget := r.Budget()
	free = budget.Log - r.fsm.logBytes()
	withReserve = r.fsm.usesLogReserve.Load()
	if g := r.group; !g.isMetadata() {
		otherBytes, othersUseReserve := g.otherLogs()
		free -= otherBytes
		withReserve = withReserve || othersUseReserve
	}
	if withReserve {
		free += budget.LogReserve
	}
	return free, withReserve
}

// minFree returns the amount of free log budget below which the leader stops retaining log entries
// for lagging followers, and aborts snapshot transfers. Both decisions must use the same threshold.
// Otherwise, a transfer could complete while the leader compacts the log entries that follow the snapshot,
// and the follower would immediately need another one.
func (s *logSpace) minFree() int64 { return s.replica.Budget().Log / 8 }

// isExhausted reports whether the log budget is nearly used up, or too little of it is free for a waiting
// batch.
func (s *logSpace) isExhausted() bool {
	return s.free() <= max(s.minFree(), s.neededBytes.Load())
}

// canAppend reports whether the log can hold entries of the given total size. If not, it requests a compaction.
func (s *logSpace) canAppend(bytes int64) bool {
	if s.replica.IsDurable() || s.free() >= bytes {
		return true
	}
	s.replica.compactor.request()
	return false
}

// IsScarce reports whether a snapshot transfer uses so much of the log budget that backpressure is near.
func (s *logSpace) IsScarce() bool {
	free, withReserve := s.freeWithReserve()
	return withReserve && free < s.replica.Budget().Log/2
}

// Await delays a batch of the given size until the log can hold it, and records the delay.
func (s *logSpace) Await(ctx context.Context, bytes int) {
	start := time.Now()
	s.delay(ctx, bytes)
	if took := time.Since(start); took > time.Millisecond { // shorter durations are overhead, not waiting
		s.replica.group.cfg.Metrics.LogWait.Add(int64(took))
	}
}

// delay applies backpressure to a batch of the given size. The delay starts when only a third of
// the log budget is free. It grows to maxBatchDelay, or maxTransferDelay, as the free memory approaches
// minFree, the point at which a snapshot transfer is aborted. If the batch does not fit at all,
// delay also waits for a compaction. That wait is limited to maxBatchDelay, because compaction may be
// held up by a slow follower.
func (s *logSpace) delay(ctx context.Context, bytes int) {
	third := s.replica.Budget().Log / 3
	if free, withReserve := s.freeWithReserve(); free > 0 && free < third {
		limit := maxBatchDelay
		if withReserve {
			limit = maxTransferDelay
		}
		headroom := max(free-s.minFree(), 1)
		wait.Sleep(ctx, min(limit, maxBatchDelay/10*time.Duration(third-free)/time.Duration(headroom)))
	}
	s.lastBatchBytes.Store(int64(bytes)) // must precede the check below; see memoryStorage.snapshotView
	defer s.neededBytes.Store(0)
	// This loop polls, because the logs of other groups free memory too, and each iteration repeats the request.
	start := time.Now()
	for {
		free := s.free()
		needed := s.recordNeededBytes(bytes)
		if free >= needed || time.Since(start) >= maxBatchDelay || ctx.Err() != nil {
			return
		}
		s.replica.compactor.request()
		wait.Sleep(ctx, compactRetryInterval/10)
	}
}

// recordNeededBytes returns how much free log budget a batch of the given size needs, and records that
// amount for the compaction task. During a snapshot transfer, a batch needs twice its size: once for the
// log, and once for the values that it overwrites, which the transfer retains.
func (s *logSpace) recordNeededBytes(bytes int) int64 {
	n := int64(bytes)
	if s.replica.fsm.currentTransfer() != nil {
		n *= 2
	}
	s.neededBytes.Store(n)
	return n
}
