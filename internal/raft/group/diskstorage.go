package group

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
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
// See diskcompaction.go for when the log is compacted.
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
