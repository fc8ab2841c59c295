package group

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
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

// diskStorage is the [medium] of a replica that keeps its log, its votes and its snapshots in a directory.
// See diskcompaction.go for when the log is compacted.
type diskStorage struct {
	storageConfig
	diskConfig
	log       *logstore.Durable // also the stable store
	snapshots *snapshot.FileStore
	compactor *compactor
}

// diskConfig holds what only a diskStorage needs.
type diskConfig struct {
	dir        string
	create     bool               // the log must be created; otherwise it must exist
	timer      *metrics.Stopwatch // measures the duration of appends
	raftLogger hclog.Logger
	// nodeBytesForTransfers returns the sum of diskBytesForTransfers over all replicas on this node.
	nodeBytesForTransfers func() int64
}

// openDiskStorage opens the storage in disk.dir.
func openDiskStorage(cfg storageConfig, disk diskConfig) (_ *storage, err error) {
	s := &diskStorage{storageConfig: cfg, diskConfig: disk}
	s.compactor = newCompactor(cfg, s.compact)
	s.log, err = logstore.OpenDurable(logstore.DurableConfig{
		Path:             datadir.LogPathIn(disk.dir),
		Incarnation:      uint64(cfg.node.self.Incarnation),
		Cluster:          uint64(cfg.node.self.Cluster()),
		Create:           disk.create,
		Limit:            cfg.budget().LogLimit,
		OnFull:           s.compactor.request,
		OnFailure:        s.onDiskFailure,
		WaitDisconnected: cfg.life.waitDisconnected,
	})
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.log.Close())
		}
	}()
	if err := s.openSnapshots(); err != nil {
		return nil, err
	}
	if err := datadir.Sync(disk.dir); err != nil {
		return nil, err
	}
	stable := newStableStore(cfg, raftrpc.OrderVotes(s.log))
	resumed, err := raft.HasExistingState(s.log, stable, s.snapshots)
	if err != nil {
		return nil, err
	}
	return &storage{
		medium:    s,
		log:       s.log,
		stable:    stable,
		snapshots: s.snapshots,
		compactor: s.compactor,
		space:     newLogSpace(cfg, s.compactor),
		resumed:   resumed,
	}, nil
}

// openSnapshots loads the newest usable snapshot, and discards the log unless it continues from that
// snapshot.
func (s *diskStorage) openSnapshots() (err error) {
	s.snapshots, err = snapshot.NewFileStore(snapshot.FileStoreConfig{
		Dir:      s.dir,
		Cluster:  func() uint64 { return uint64(s.node.self.Cluster()) },
		Build:    s.fsm.newSnapshotBuilder,
		Finished: s.log.SetSnapshotIndex,
		Timeout:  snapshotStallTimeout,
		Fail:     s.life.handlePanic,
		Log:      s.raftLogger,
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
		s.logger.Warn("falling back to older snapshot", "event", "snapshot_fallback", "index",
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
	s.life.fail(fmt.Errorf("unrecoverable storage failure: %w", err))
}

func (*diskStorage) isDurable() bool       { return true }
func (*diskStorage) logMemory(int64) int64 { return 0 }
func (*diskStorage) canAppend(int64) bool  { return true }

func (s *diskStorage) beginAppend() { s.timer.Start() }

func (s *diskStorage) endAppend(err error) {
	s.metrics.Syncs.Add(s.timer.Stop(), 1)
	s.metrics.Disk.Set(err)
}

// awaitApplyMemory delays applying a log entry of the given size until there is memory for it. That is
// necessary while a snapshot is being written to disk, because the snapshot retains overwritten values. The
// delay slows writes down to the speed of the disk, so that the snapshot can finish instead of being
// aborted. [logSpace.Await] does the same for in-memory replicas.
func (s *diskStorage) awaitApplyMemory(bytes int) {
	if s.fsm.state.Views.RetainedBytes() == 0 {
		return
	}
	need := min(4*int64(bytes), s.budget().Log/2) // small values need several times their encoded size
	start := time.Now()
	defer func() { s.metrics.SnapshotWait.Add(int64(time.Since(start))) }()
	for time.Since(start) < maxSnapshotWait && s.life.ctx.Err() == nil {
		u := s.fsm.usage()
		if u.Retained == u.Changes || u.Budget-u.Accounted+u.Changes >= need {
			return
		}
		wait.Sleep(s.life.ctx, snapshotPollInterval)
	}
}

// observeOldTimestamp ignores the timestamp, because the node may have been down for a long time since it was logged.
func (*diskStorage) observeOldTimestamp(int64) {}

func (s *diskStorage) takeSnapshot() (raft.FSMSnapshot, error) {
	view, err := s.fsm.state.View()
	if err != nil {
		return nil, err
	}
	// Raft's Shutdown can deadlock with a snapshot in progress, so abort the snapshot first.
	ctx := s.life.ctx
	stopAbortHook := panics.AfterDone(s.life.fail, ctx, func() { view.Abort(ctx.Err()) })
	return &diskSnapshot{view: view, onPanic: s.life.handlePanic, stopAbortHook: stopAbortHook}, nil
}

func (s *diskStorage) isSnapshotBehind(last protocol.LogPosition) bool {
	newest := s.snapshots.Newest()
	return newest.Index <= last.Index || newest.Term < last.Term
}

func (s *diskStorage) diskBytesForTransfers() int64 {
	index, ok := s.snapshots.Transferring(transferGracePeriod)
	if !ok {
		return 0
	}
	return s.log.BytesAfter(index)
}

func (s *diskStorage) removeOlderSnapshot() error {
	if err := s.snapshots.RemoveOlder(); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("removing an older snapshot: %w", err)
	}
	return nil
}

func (s *diskStorage) setCluster(cluster transport.ClusterID) error {
	return s.log.SetCluster(uint64(cluster))
}

func (s *diskStorage) markSealed() error { return markSealed(s.dir) }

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
