package group

import (
	"errors"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/internal/raft/proposer"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/snapshot"
)

// snapshotStallTimeout is how long a snapshot transfer may make no progress before it is aborted.
const snapshotStallTimeout = 10 * time.Second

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
