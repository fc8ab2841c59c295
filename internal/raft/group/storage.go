package group

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/internal/raft/proposer"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
	"github.com/inelpandzic/imdgo/snapshot"
)

const (
	// compactRetryInterval is the delay between attempts to compact the log.
	compactRetryInterval = 20 * time.Millisecond
	// snapshotStallTimeout is how long a snapshot transfer may make no progress before it is aborted.
	snapshotStallTimeout = 10 * time.Second
)

// errTransferTooSlow aborts a snapshot transfer for which the leader retains too much data.
var errTransferTooSlow = errors.New("snapshot transfer is too slow for the write rate")

// storage holds a replica's log, stable store and snapshots, and keeps the log within its budget.
type storage struct {
	medium
	log       logStore
	stable    raft.StableStore
	snapshots snapshotStore
	compactor *compactor
	space     *logSpace
	resumed   bool // the replica started from existing state
}

// A medium is everything that depends on where a replica is stored. It is a [memoryStorage] or a [diskStorage].
type medium interface {
	// isDurable reports whether the replica survives its process.
	isDurable() bool
	// logMemory returns how much memory a log of the given size uses.
	logMemory(logBytes int64) int64
	// canAppend reports whether the log can hold entries of the given total size. If not, it requests a compaction.
	canAppend(bytes int64) bool
	// beginAppend and endAppend are called around each append to the log.
	beginAppend()
	endAppend(error)
	// awaitApplyMemory is called before a log entry of the given size is applied, and may delay it.
	awaitApplyMemory(bytes int)
	// observeOldTimestamp is called with a timestamp from the log or a snapshot that may be arbitrarily old.
	observeOldTimestamp(timestamp int64)

	// takeSnapshot returns the snapshot that Raft needs to compact the log. The state machine must be locked.
	takeSnapshot() (raft.FSMSnapshot, error)
	// isSnapshotBehind reports whether a follower whose log ends at last would reject the snapshot that Raft sends.
	isSnapshotBehind(last protocol.LogPosition) bool
	// diskBytesForTransfers returns the size of the log entries on disk that follow snapshots being sent.
	diskBytesForTransfers() int64
	// removeOlderSnapshot deletes all but the newest snapshot. It is called on a stopped replica, to make room for
	// the first snapshot of its successor.
	removeOlderSnapshot() error

	// setCluster records the cluster that the log belongs to.
	setCluster(transport.ClusterID) error
	// markSealed prevents the replica from running again after a restart.
	markSealed() error
}

// storageConfig holds what both kinds of storage need.
type storageConfig struct {
	node      *raftNode
	life      *lifetime
	fsm       *stateMachine
	trigger   *proposer.Trigger
	budget    func() memory.Budget
	otherLogs func() (bytes int64, useReserve bool) // the other logs that count against the same budget
	metrics   *metrics.Node
	logger    hclog.Logger
}

// openStorage opens the storage in disk.dir, or creates one in memory if that is empty.
func openStorage(cfg storageConfig, disk diskConfig) (*storage, error) {
	if disk.dir == "" {
		return newMemoryStorage(cfg), nil
	}
	return openDiskStorage(cfg, disk)
}

// logStore is a Raft log, in memory or on disk. It is bounded in bytes, and retains the entries that a
// snapshot transfer needs.
type logStore interface {
	raft.LogStore
	raft.MonotonicLogStore
	// Bytes returns the total size of the entries.
	Bytes() int64
	// SetLimit sets the size above which an append requests a compaction.
	SetLimit(bytes int64)
	// TailLen returns how many of the newest entries fit in bytes, but at least 1.
	TailLen(bytes int64) uint64
	// Pin protects the entries above index from compaction until Unpin is called.
	Pin(index uint64)
	Unpin()
	Close() error
}

// snapshotStore is a Raft snapshot store that decodes snapshots as they arrive.
type snapshotStore interface {
	raft.SnapshotStore
	// Received returns the already decoded snapshot that Raft is about to restore.
	Received() (snapshot.Builder, bool)
	// Newest returns the metadata of the newest snapshot.
	Newest() raft.SnapshotMeta
}

// A compactor runs the task that compacts a log, on request. The [medium] decides whether a compaction is due.
//
// Raft's automatic compaction is unsuitable: it counts log entries, of which ten thousand can take gigabytes, and it
// checks only every two minutes.
type compactor struct {
	node    *raftNode
	life    *lifetime
	fsm     *stateMachine
	compact func() (again bool) // one attempt; again requests another

	requested   chan struct{} // holds a pending request
	running     atomic.Bool   // the task is running
	forFollower atomic.Bool   // a follower is waiting for a snapshot, so compact regardless of size
}

func newCompactor(cfg storageConfig, compact func() (again bool)) *compactor {
	return &compactor{node: cfg.node, life: cfg.life, fsm: cfg.fsm, compact: compact, requested: make(chan struct{}, 1)}
}

// request wakes the task, and starts it if necessary. It does not block.
func (c *compactor) request() {
	wait.Notify(c.requested)
	if c.running.CompareAndSwap(false, true) {
		c.life.calls.Go(c.run)
	}
}

// run makes attempts to compact the log until no request is pending.
func (c *compactor) run() {
	for c.takeRequest(c.life.ctx) {
		if c.fsm.stateDropped.Load() {
			wait.Sleep(c.life.ctx, compactRetryInterval)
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
func (c *compactor) isUrgent() bool { return c.forFollower.Load() || c.fsm.snapshotPredatesDowngrade() }

// compactNow takes a snapshot and compacts the log to half its limit, so that a slightly lagging follower
// can catch up without a snapshot. If a follower is waiting for a snapshot, compactNow keeps at most half
// of the current log.
func (c *compactor) compactNow(log logStore, limit int64) error {
	config := c.node.raft.ReloadableConfig()
	config.TrailingLogs = log.TailLen(limit / 2)
	if c.forFollower.Swap(false) {
		config.TrailingLogs = min(config.TrailingLogs, log.TailLen(log.Bytes()/2))
	}
	if err := c.node.raft.ReloadConfig(config); err != nil {
		return err
	}
	err := c.node.raft.Snapshot().Error()
	failpoint.At("log compacted", c.fsm.clock.Source)
	return err
}

// stableStore wraps a raft.StableStore to recover panics, and to track the current term.
type stableStore struct {
	raft.StableStore
	node    *raftNode
	onPanic func(error) // called with a recovered panic
}

func newStableStore(cfg storageConfig, store raft.StableStore) *stableStore {
	return &stableStore{StableStore: store, node: cfg.node, onPanic: cfg.life.handlePanic}
}

// Set implements raft.StableStore.
func (s *stableStore) Set(key, value []byte) (err error) {
	defer panics.CatchError(s.onPanic, &err)
	return s.StableStore.Set(key, value)
}

// Get implements raft.StableStore.
func (s *stableStore) Get(key []byte) (value []byte, err error) {
	defer panics.CatchError(s.onPanic, &err)
	return s.StableStore.Get(key)
}

// GetUint64 implements raft.StableStore.
func (s *stableStore) GetUint64(key []byte) (n uint64, err error) {
	defer panics.CatchError(s.onPanic, &err)
	return s.StableStore.GetUint64(key)
}

// SetUint64 implements raft.StableStore. Raft stores its term at startup, and before it enters a new term.
func (s *stableStore) SetUint64(key []byte, n uint64) error {
	defer panics.CatchAndExit(s.onPanic) // Raft panics if it cannot store its term
	err := s.StableStore.SetUint64(key, n)
	if err == nil && string(key) == logstore.TermKey {
		s.node.term.Store(n)
		s.node.changed.Broadcast()
	}
	return err
}

// A directory is the data directory of a node: a [datadir.Dir], or [noDirectory].
type directory interface {
	Path() string
	Join(transport.Incarnation, transport.ClusterID) error
	// RaiseProtocolVersion records that the directory contains data in the given protocol version, so that an older
	// release can tell that it cannot use it. It must be called before any such data is stored.
	RaiseProtocolVersion(uint8) error
	RecordFiles() error
	Watch(context.Context) error
}

// noDirectory is the directory of a node that keeps everything in memory.
type noDirectory struct{}

func (noDirectory) Path() string                                          { return "" }
func (noDirectory) Join(transport.Incarnation, transport.ClusterID) error { return nil }
func (noDirectory) RaiseProtocolVersion(uint8) error                      { return nil }
func (noDirectory) RecordFiles() error                                    { return nil }
func (noDirectory) Watch(context.Context) error                           { return nil }
