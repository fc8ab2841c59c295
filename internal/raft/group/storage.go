package group

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/snapshot"
)

// snapshotStallTimeout is how long a snapshot transfer may make no progress before it is aborted.
const snapshotStallTimeout = 10 * time.Second

// errTransferTooSlow aborts a snapshot transfer for which the leader retains too much data.
var errTransferTooSlow = errors.New("snapshot transfer is too slow for the write rate")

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
	replica *Replica
}

// Set implements raft.StableStore.
func (s *stableStore) Set(key, value []byte) (err error) {
	defer panics.CatchError(s.replica.life.handlePanic, &err)
	return s.StableStore.Set(key, value)
}

// Get implements raft.StableStore.
func (s *stableStore) Get(key []byte) (value []byte, err error) {
	defer panics.CatchError(s.replica.life.handlePanic, &err)
	return s.StableStore.Get(key)
}

// GetUint64 implements raft.StableStore.
func (s *stableStore) GetUint64(key []byte) (n uint64, err error) {
	defer panics.CatchError(s.replica.life.handlePanic, &err)
	return s.StableStore.GetUint64(key)
}

// SetUint64 implements raft.StableStore. Raft stores its term at startup, and before it enters a new term.
func (s *stableStore) SetUint64(key []byte, n uint64) error {
	defer panics.CatchAndExit(s.replica.life.handlePanic) // Raft panics if it cannot store its term
	err := s.StableStore.SetUint64(key, n)
	if err == nil && string(key) == logstore.TermKey {
		s.replica.term.Store(n)
		s.replica.changed.Broadcast()
	}
	return err
}

// raftLogStore wraps the log for Raft. It recovers panics, and rejects changes while the state is dropped.
//
// Rejecting appends in intercept is not enough. An append can pass that check and then wait while Raft
// receives a snapshot. If the state is dropped and the transfer fails, Raft processes the append
// afterwards.
type raftLogStore struct {
	logStore
	replica *Replica
}

// IsMonotonic implements raft.MonotonicLogStore.
func (l raftLogStore) IsMonotonic() bool {
	defer panics.Catch(l.replica.life.handlePanic)
	return l.logStore.IsMonotonic()
}

// GetLog implements raft.LogStore.
//
// After a panic in the log, it cannot return an error, because Raft would panic in turn. It returns a placeholder, and
// ensures that the placeholder has no effect: the replica is disconnected, and its state and log no longer change.
// The replica also fails, so that its frozen state is not mistaken for a lost one; see [IsIncomplete].
func (l raftLogStore) GetLog(index uint64, log *raft.Log) error {
	defer panics.Catch(func(err error) {
		l.replica.life.handlePanic(err)
		l.replica.life.fail(err)
		l.replica.fsm.freeze()
		*log = l.replica.rpc.CloseForPlaceholder(index)
	})
	if err := l.logStore.GetLog(index, log); err != nil {
		return err
	}
	if l.replica.Versions.shouldWithholdEntry(log) {
		return raft.ErrLogNotFound
	}
	return nil
}

// StoreLog implements raft.LogStore.
func (l raftLogStore) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore.
func (l raftLogStore) StoreLogs(logs []*raft.Log) (err error) {
	defer panics.CatchError(l.replica.life.handlePanic, &err)
	if l.replica.fsm.stateDropped.Load() {
		return errStateDropped
	}
	for _, entry := range logs {
		if entry.Type != raft.LogCommand {
			continue
		}
		if err := l.replica.group.raiseProtocolVersion(command.ProtocolVersionOf(entry.Data)); err != nil {
			return err
		}
	}
	if l.replica.IsDurable() {
		g := l.replica.group
		g.Disk.Start()
		defer func() {
			g.cfg.Metrics.Syncs.Add(g.Disk.Stop(), 1)
			g.cfg.Metrics.Disk.Set(err)
		}()
	}
	err = l.logStore.StoreLogs(logs)
	failpoint.At("entries stored", l.replica.Clock().Source)
	return err
}

// DeleteRange implements raft.LogStore.
func (l raftLogStore) DeleteRange(lowest, highest uint64) (err error) {
	defer panics.CatchError(l.replica.life.handlePanic, &err)
	if l.replica.fsm.stateDropped.Load() {
		return errStateDropped
	}
	return l.logStore.DeleteRange(lowest, highest)
}
