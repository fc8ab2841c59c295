package group

import (
	"time"

	"github.com/inelpandzic/imdgo/internal/wait"
)

// An on-disk log is compacted whenever a snapshot is written. A snapshot holds the whole state, so one is written only
//   - when the entries after the newest snapshot exceed both [memory.Budget.LogLimit] and the size of that snapshot,
//     which is checked after each append to a log above that limit, and when the budget changes;
//   - when a follower needs a snapshot that Raft would not send otherwise; see [Replica.SendSnapshot];
//   - after a downgrade of the protocol version, so that an older release can read the newest snapshot.
//
// None is written while one is being received. The first case also waits while an older snapshot is being sent.
//
// Compaction keeps the entries after the second-newest snapshot, in case the newest one turns out to be corrupt. It
// also keeps those after any snapshot that is being sent, and the newest entries up to half of the limit.

const (
	// transferGracePeriod is how long after a snapshot transfer an on-disk log keeps the entries that
	// follow that snapshot, so that the receiver can catch up from the log.
	transferGracePeriod = 3 * time.Second
	// maxTransferLogBudgets limits the log entries that a node keeps on disk for snapshot transfers, as a
	// multiple of its memory budget.
	maxTransferLogBudgets = 2
	// snapshotRetryInterval is the delay after a snapshot could not be written to disk.
	snapshotRetryInterval = time.Second
)

// compact is one attempt of the [compactor].
func (s *diskStorage) compact() (again bool) {
	r := s.replica
	s.limitTransfers()
	err := s.compactIfDue()
	if err != nil && r.life.ctx.Err() == nil {
		r.logger.Warn("failed to write snapshot", "event", "snapshot_failed", "error", err)
		wait.Sleep(r.life.ctx, snapshotRetryInterval)
	}
	wait.Sleep(r.life.ctx, compactRetryInterval)
	return r.Versions.snapshotPredatesDowngrade()
}

// compactIfDue writes a snapshot and compacts the log, by the rules at the top of this file.
func (s *diskStorage) compactIfDue() error {
	urgent := s.replica.compactor.isUrgent()
	if s.snapshots.Receiving() {
		return nil // the incoming snapshot will replace the whole log
	}
	if !urgent && !s.isSnapshotDue() {
		return nil
	}
	keep := s.snapshots.Newest().Index
	if lowest, ok := s.snapshots.Transferring(transferGracePeriod); ok && lowest < keep {
		if !urgent {
			return nil // a new snapshot would remove the one that is being sent
		}
		keep = lowest
	}
	s.log.Pin(keep)
	return s.replica.compactor.compactNow(s.log, s.replica.Budget().LogLimit)
}

// isSnapshotDue reports whether the log has grown enough since the newest snapshot.
func (s *diskStorage) isSnapshotDue() bool {
	newest := s.snapshots.Newest()
	return s.log.BytesAfter(newest.Index) > max(s.replica.Budget().LogLimit, newest.Size)
}

// limitTransfers cancels this replica's snapshot transfers if the node retains too many log entries for
// transfers. Otherwise, a slow follower could fill the leader's disk.
func (s *diskStorage) limitTransfers() {
	if _, ok := s.snapshots.Transferring(transferGracePeriod); !ok {
		return
	}
	metadata := s.replica.group.metadata
	retained := metadata.diskBytesForTransfers()
	for _, g := range metadata.partitionGroups() {
		retained += g.diskBytesForTransfers()
	}
	if retained/maxTransferLogBudgets > s.replica.Budget().Total {
		s.snapshots.CancelTransfers()
		s.replica.fsm.logAbortedTransfer(retained)
	}
}
