package group

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
	"github.com/inelpandzic/imdgo/snapshot"
)

const (
	// maxSnapshotWait is the longest that applying a log entry is delayed while a snapshot is being written
	// to disk. It is chosen for a disk that writes 2 MiB/s: the memory budget allows an eighth of the cache
	// to be overwritten during a snapshot, and the delay slows writes to one 256 KiB batch per second, an
	// eighth of that rate.
	maxSnapshotWait = time.Second
	// snapshotPollInterval is how often awaitApplyMemory checks for free memory. Nothing can signal that: the
	// snapshot releases values one by one, in package fsm.
	snapshotPollInterval = time.Millisecond
)

// diskStorage is the storage of a replica that keeps its log, its votes and its snapshots in a directory.
type diskStorage struct {
	replica   *Replica
	dir       string
	log       *logstore.Durable // also the stable store
	snapshots *snapshot.FileStore
}

// openDiskStorage opens the replica's storage in dir.
func (r *Replica) openDiskStorage(dir string) (err error) {
	s := &diskStorage{replica: r, dir: dir}
	r.disk = s
	r.compactor.compact = s.compact
	// The log must exist once the node has joined a cluster. That of a partition is written by [Epochs.Start].
	create := r.group.isMetadata() && r.Cluster() == 0
	s.log, err = logstore.OpenDurable(logstore.DurableConfig{
		Path:             datadir.LogPathIn(dir),
		Incarnation:      uint64(r.Incarnation),
		Cluster:          uint64(r.Cluster()),
		Create:           create,
		StateSize:        r.Budget().Entries,
		Limit:            r.Budget().LogLimit,
		OnFull:           r.compactor.request,
		OnFailure:        s.onDiskFailure,
		WaitDisconnected: r.life.waitDisconnected,
	})
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.log.Close())
		}
	}()
	r.log = s.log
	if err := s.openSnapshots(); err != nil {
		return err
	}
	if err := datadir.Sync(dir); err != nil {
		return err
	}
	r.snapshots = s.snapshots
	r.stable = &stableStore{StableStore: raftrpc.OrderVotes(s.log), replica: r}
	r.resumed, err = raft.HasExistingState(r.log, r.stable, r.snapshots)
	return err
}

// openSnapshots loads the newest usable snapshot, and discards the log unless it continues from that
// snapshot.
func (s *diskStorage) openSnapshots() (err error) {
	r := s.replica
	s.snapshots, err = snapshot.NewFileStore(snapshot.FileStoreConfig{
		Dir:      s.dir,
		Cluster:  func() uint64 { return uint64(r.Cluster()) },
		Build:    r.fsm.newSnapshotBuilder,
		Finished: s.log.SetSnapshotIndex,
		Timeout:  snapshotStallTimeout,
		Fail:     r.life.handlePanic,
		Log:      r.raftLogger,
	})
	if err != nil {
		return err
	}
	first, _ := s.log.FirstIndex() // cannot fail: Durable keeps both numbers in memory
	last, _ := s.log.LastIndex()
	snapshotIndex, err := s.log.SnapshotIndex()
	if err != nil {
		return err
	}
	snap, err := s.snapshots.Load(snapshot.LogRange{First: first, Last: last, Snapshot: snapshotIndex})
	if loadErr := s.snapshots.LoadErrors(); loadErr != nil {
		r.logger.Warn("falling back to older snapshot", "event", "snapshot_fallback", "index",
			snap.Index, "error", loadErr)
	}
	if err != nil {
		return err
	}
	if snap.Index == 0 || last == 0 || s.logContinues(snap, first, last) {
		return nil
	}
	// The previous process received a snapshot, but exited before it deleted the old log.
	return s.log.DeleteRange(first, last)
}

// logContinues reports whether the log, which holds the indexes first to last, either contains the
// snapshot's last entry or starts right after it.
func (s *diskStorage) logContinues(snap raft.SnapshotMeta, first, last uint64) bool {
	if last < snap.Index || first > snap.Index {
		return first == snap.Index+1
	}
	var entry raft.Log
	return s.log.GetLog(snap.Index, &entry) == nil && entry.Term == snap.Term
}

// onDiskFailure fails the replica after a disk error that Raft cannot safely continue from.
func (s *diskStorage) onDiskFailure(err error) {
	s.replica.life.fail(fmt.Errorf("unrecoverable storage failure: %w", err))
}

// awaitApplyMemory delays applying a log entry of the given size until there is memory for it. That is
// necessary while a snapshot is being written to disk, because the snapshot retains overwritten values. The
// delay slows writes down to the speed of the disk, so that the snapshot can finish instead of being
// aborted. [logSpace.Await] does the same for in-memory replicas.
func (s *diskStorage) awaitApplyMemory(bytes int) {
	r := s.replica
	if r.State().Views.RetainedBytes() == 0 {
		return
	}
	need := min(4*int64(bytes), r.Budget().Log/2) // small values need several times their encoded size
	start := time.Now()
	defer func() { r.group.cfg.Metrics.SnapshotWait.Add(int64(time.Since(start))) }()
	for time.Since(start) < maxSnapshotWait && r.life.ctx.Err() == nil {
		u := r.fsm.usage()
		// Stop waiting if the snapshot retains nothing, or if there is room. The change logs of watchers count as room,
		// because they give way to entries.
		if u.Retained == u.Changes || u.Budget-u.Accounted+u.Changes >= need {
			return
		}
		wait.Sleep(r.life.ctx, snapshotPollInterval)
	}
}

// takeSnapshot returns the snapshot that Raft needs to compact the log. The state machine must be locked.
func (s *diskStorage) takeSnapshot() (raft.FSMSnapshot, error) {
	r := s.replica
	view, err := r.State().View()
	if err != nil {
		return nil, err
	}
	// Raft's Shutdown can deadlock with a snapshot in progress, so abort the snapshot first.
	ctx := r.life.ctx
	stopAbortHook := panics.AfterDone(r.life.fail, ctx, func() { view.Abort(ctx.Err()) })
	return &diskSnapshot{view: view, onPanic: r.life.handlePanic, stopAbortHook: stopAbortHook}, nil
}

// isSnapshotBehind reports whether a follower whose log ends at last would reject the snapshot that Raft sends.
func (s *diskStorage) isSnapshotBehind(last protocol.LogPosition) bool {
	newest := s.snapshots.Newest()
	return newest.Index <= last.Index || newest.Term < last.Term
}

// diskBytesForTransfers returns the size of the group's log entries on disk that follow snapshots being sent.
func (g *Group) diskBytesForTransfers() int64 {
	r := g.Replica()
	if r == nil || !r.IsDurable() {
		return 0
	}
	index, ok := r.disk.snapshots.Transferring(transferGracePeriod)
	if !ok {
		return 0
	}
	return r.disk.log.BytesAfter(index)
}

// removeOlderSnapshot deletes all but the newest snapshot on disk. It is called on a stopped replica, to make room for
// the first snapshot of its successor.
func (r *Replica) removeOlderSnapshot() error {
	if !r.IsDurable() {
		return nil
	}
	if err := r.disk.snapshots.RemoveOlder(); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("removing an older snapshot: %w", err)
	}
	return nil
}

// diskSnapshot is a snapshot to be written to disk. Until it is released, the old values of overwritten
// cache entries stay in memory. It holds no log position, because Raft records that itself.
type diskSnapshot struct {
	view          *fsm.View
	onPanic       func(error)
	stopAbortHook func() bool // cancels the hook that aborts the view when the replica stops
}

// Persist implements raft.FSMSnapshot.
func (s *diskSnapshot) Persist(sink raft.SnapshotSink) (err error) {
	defer panics.CatchError(s.onPanic, &err)
	return snapshot.Persist(sink, s.view)
}

// Release implements raft.FSMSnapshot.
func (s *diskSnapshot) Release() {
	defer panics.Catch(s.onPanic)
	s.stopAbortHook()
	s.view.Close()
}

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

// compactIfDue writes a snapshot and compacts the log, by the rules above.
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

// sealedFile is the name of the empty file that marks a replica as sealed.
const sealedFile = "stopped"

// markSealed prevents the replica in dir from running again after a restart.
func markSealed(dir string) error {
	return errors.Join(os.MkdirAll(dir, 0o700), // the directory may have been deleted
		os.WriteFile(filepath.Join(dir, sealedFile), nil, 0o600), datadir.Sync(dir))
}

// IsSealed reports whether the replica in dir is sealed.
func IsSealed(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, sealedFile))
	return err == nil
}

// BelongsTo reports whether the replica in dir was written by the given incarnation.
func BelongsTo(dir string, incarnation transport.Incarnation) bool {
	return logstore.BelongsTo(datadir.LogPathIn(dir), uint64(incarnation))
}

func isCorrupt(err error) bool {
	return errors.Is(err, datadir.ErrCorrupt) || errors.Is(err, logstore.ErrCorrupt) ||
		errors.Is(err, snapshot.ErrCorrupt)
}

// WithAdvice appends instructions for the operator to err if it reports that the data directory dir is
// corrupt. It returns other errors unchanged.
func WithAdvice(err error, dir string) error {
	if !isCorrupt(err) {
		return err
	}
	return fmt.Errorf("%w; remove %s to rejoin the cluster as a new instance", err, dir)
}

// IsIncomplete reports whether err means that a replica is corrupt, or is missing part of its log or state.
func IsIncomplete(err error) bool {
	return isCorrupt(err) || errors.Is(err, ErrNoReplica) || errors.Is(err, errStateDropped) ||
		errors.Is(err, raft.ErrLogNotFound)
}

// raiseProtocolVersion records that the data directory, if any, contains data in the given protocol version, so that
// an older release can tell that it cannot use it. It must be called before any such data is stored.
func (g *Group) raiseProtocolVersion(version uint8) error {
	if g.metadata.dir == nil {
		return nil
	}
	return g.metadata.dir.RaiseProtocolVersion(version)
}

// watchDirectory starts a task that stops the node if files disappear from its data directory. It lists the files
// before it starts the task, because a write can be acknowledged before the task first runs.
func (r *Replica) watchDirectory(dir *datadir.Dir) {
	err := dir.RecordFiles()
	r.life.tasks.Go(func() {
		if err == nil {
			err = dir.Watch(r.life.ctx)
		}
		if err != nil {
			r.life.onFailure(err)
		}
	})
}
