package group

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/internal/wait"
	"github.com/inelpandzic/imdgo/snapshot"
)

// viewRetryInterval is the delay before snapshotView opens another view.
const viewRetryInterval = time.Millisecond

// memoryStorage is the storage of a replica that keeps nothing on disk.
//
// Its log is compacted as soon as it exceeds [memory.Budget.LogLimit], or a batch is waiting for memory. That is
// cheap, because the snapshot that Raft takes for it is only a placeholder; see [snapshot.MemoryStore]. A follower
// that needs a snapshot is sent a view of the live state instead.
type memoryStorage struct {
	replica   *Replica
	log       *logstore.Ring
	snapshots *snapshot.MemoryStore
}

// openMemoryStorage gives the replica an empty storage in memory.
func (r *Replica) openMemoryStorage() {
	s := &memoryStorage{replica: r}
	s.log = logstore.NewRing(r.Budget().LogLimit, r.compactor.request)
	s.snapshots = snapshot.NewMemoryStore(s.snapshotView, r.fsm.newSnapshotBuilder, snapshotStallTimeout,
		r.life.handlePanic)
	r.compactor.compact = s.compact
	r.log = retainingLog{Ring: s.log, firstRetained: s.firstRetained}
	r.stable = &stableStore{StableStore: raft.NewInmemStore(), replica: r}
	r.snapshots = s.snapshots
}

// compact is one attempt of the [compactor].
func (s *memoryStorage) compact() (again bool) {
	done := s.shrink()
	if done {
		s.replica.fsm.releaseLogReserve()
		return false
	}
	wait.Sleep(s.replica.life.ctx, compactRetryInterval)
	return true // the log may still exceed its limit, even if nothing is appended
}

// shrink compacts the log if that is needed, and aborts a snapshot transfer that prevents it. It returns false if
// another attempt is needed.
func (s *memoryStorage) shrink() (done bool) {
	r := s.replica
	// A batch can be short of memory even with a small log, if a snapshot transfer retains too many overwritten
	// values. That transfer must then be aborted.
	needsMemory := s.log.Bytes() > r.Budget().LogLimit || r.space.free() < r.space.neededBytes.Load()
	needsSnapshot := r.compactor.isUrgent()
	if !needsMemory && !needsSnapshot {
		return true
	}
	if s.snapshots.Receiving() {
		return false
	}
	if view := r.fsm.currentTransfer(); view != nil {
		// Compact the entries that the snapshot includes, because the next transfer may follow without a pause.
		if first, _ := s.log.FirstIndex(); first < view.meta.Index { // never fails in memory
			s.tryCompaction()
		}
		if !r.space.isExhausted() || r.fsm.currentTransfer() != view {
			return false
		}
		r.fsm.logAbortedTransfer(r.fsm.logBytes())
		view.Abort(errTransferTooSlow)
	}
	compacted := s.tryCompaction()
	_, lagging := s.firstRetained()
	return compacted && (!lagging || s.log.Bytes() <= r.Budget().LogLimit)
}

// tryCompaction compacts an in-memory log, and reports whether it succeeded. Failures are transient, for example
// during a change of the configuration.
func (s *memoryStorage) tryCompaction() bool {
	err := s.replica.compactor.compactNow(s.log, s.replica.Budget().LogLimit)
	if err != nil {
		s.replica.logger.Debug("failed to compact log", "bytes", s.log.Bytes(), "error", err)
	}
	return err == nil
}

// firstRetained returns the first index that compaction of an in-memory log must keep, and whether it is
// kept for a lagging follower.
//   - The last applied entry is always kept. A snapshot ends with that entry, and Raft looks it up to
//     resume replication. Raft's internal entries, such as barriers, never count as applied. If a barrier
//     were the only entry left, Raft would fail to find its predecessor and resend the same snapshot forever.
//   - A leader keeps the entries that a connected follower has not acknowledged, as long as an eighth of
//     the log budget is free. Otherwise, a follower that is descheduled for ten milliseconds and falls one
//     batch behind would need a full snapshot. A removed member acknowledges nothing more, so it does not count.
func (s *memoryStorage) firstRetained() (first uint64, lagging bool) {
	r := s.replica
	applied := r.fsm.applied().Index
	if !r.IsLeader() || r.space.isExhausted() {
		return applied, false
	}
	first, _ = s.log.FirstIndex() // never fails in memory
	slowest, ok := r.rpc.Progress.MinMatchIndex(r.Servers().IDs(), first)
	if !ok || slowest >= applied {
		return applied, false
	}
	return slowest, true
}

// snapshotView returns a view of the state, to be sent to a follower that needs log entries that this node
// has compacted.
//
// If the follower cannot hold both its old state and the snapshot, it must drop the old state. It may do so
// only if the snapshot is at least minSnapshotLead entries ahead of its log; see
// [stateMachine.dropStateIfNeeded]. To ensure that distance, the leader first appends empty batches. If
// they do not commit within maxBatchDelay, because the quorum needs that follower, the view is taken
// anyway.
func (s *memoryStorage) snapshotView() (snapshot.View, error) {
	r := s.replica
	first, err := s.log.FirstIndex()
	if err != nil {
		return nil, fmt.Errorf("reading first log index: %w", err)
	}
	s.advanceTo(first + minSnapshotLead - 1)
	// Before the view existed, a batch needed memory only for its log entry. Now it needs the same amount
	// again, because the view retains the values that the batch overwrites. Such a batch may already be in
	// flight, so close and reopen the view until that much memory is free.
	start := time.Now()
	for {
		v, err := r.fsm.view()
		if err != nil {
			return nil, err
		}
		batchFits := r.space.free() >= r.space.lastBatchBytes.Load()
		if batchFits || time.Since(start) > maxBatchDelay || r.life.ctx.Err() != nil {
			return v, nil
		}
		v.Close()
		r.compactor.request()
		wait.Sleep(r.life.ctx, viewRetryInterval)
	}
}

// advanceTo appends empty batches until the entry at index is applied, for at most maxBatchDelay.
func (s *memoryStorage) advanceTo(index uint64) {
	r := s.replica
	ctx, cancel := context.WithTimeout(r.life.ctx, maxBatchDelay)
	defer cancel()
	for ctx.Err() == nil {
		applied := r.fsm.applied().Index
		if applied >= index {
			return
		}
		r.trigger.RequestTimestamp()
		r.fsm.awaitApplied(ctx, applied+1)
	}
}

// retainingLog is an in-memory log whose compaction keeps the entries that are still needed.
type retainingLog struct {
	*logstore.Ring
	firstRetained func() (first uint64, lagging bool)
}

// DeleteRange implements raft.LogStore.
func (l retainingLog) DeleteRange(lowest, highest uint64) error {
	if l.isCompaction(lowest, highest) {
		keep, _ := l.firstRetained()
		if keep <= lowest {
			return nil
		}
		highest = min(highest, keep-1)
	}
	return l.Ring.DeleteRange(lowest, highest)
}

// isCompaction reports whether a DeleteRange removes the oldest entries and keeps the rest. Raft also
// deletes the newest entries after a conflict, and all entries after restoring a snapshot.
func (l retainingLog) isCompaction(lowest, highest uint64) bool {
	first, err := l.FirstIndex()
	if err != nil || lowest > first {
		return false
	}
	last, err := l.LastIndex()
	return err == nil && highest < last
}

// placeholderSnapshot is a snapshot without data.
type placeholderSnapshot struct{}

// Persist implements raft.FSMSnapshot.
func (placeholderSnapshot) Persist(sink raft.SnapshotSink) error { return snapshot.Persist(sink, nil) }

// Release implements raft.FSMSnapshot.
func (placeholderSnapshot) Release() {}
