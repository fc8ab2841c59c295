package group

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"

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
