package group

import (
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/snapshot"
)

// logStore is Raft's log, in memory or on disk. Its length is bounded in bytes, and by the entries
// that a transfer of the state needs.
type logStore interface {
	raft.LogStore
	// Bytes returns the size of all entries.
	Bytes() int64
	// Tail returns how many of the newest entries take up to bytes together, at least 1.
	Tail(bytes int64) uint64
	// Pin keeps the entries above index until Unpin.
	Pin(index uint64)
	Unpin()
	Close() error
}

// snapshotStore has Raft's snapshots.
type snapshotStore interface {
	raft.SnapshotStore
	// Received returns the state that Raft wants to restore. It has been built already.
	Received() (snapshot.Builder, bool)
	Newest() raft.SnapshotMeta
}

// storage has the log, the votes and the snapshots of a replica.
type storage struct {
	log       logStore
	stable    *stableStore
	snapshots snapshotStore
	resumed   bool // the storage has the data of a former process

	disk  *logstore.Durable     // the log and the votes; nil in memory
	files *snapshot.FileStore   // the snapshots; nil in memory
	lazy  *snapshot.MemoryStore // the snapshots; nil on disk
}

// stableStore is the stable store that Raft uses. It remembers Raft's current term, because raft
// 1.7 has no method for it.
type stableStore struct {
	raft.StableStore
	term atomic.Uint64
	fail func(error) // see [Replica.guard]
}

// Set implements raft.StableStore.
func (s *stableStore) Set(key, value []byte) (err error) {
	defer panics.Return(s.fail, &err)
	return s.StableStore.Set(key, value)
}

// Get implements raft.StableStore.
func (s *stableStore) Get(key []byte) (value []byte, err error) {
	defer panics.Return(s.fail, &err)
	return s.StableStore.Get(key)
}

// GetUint64 implements raft.StableStore.
func (s *stableStore) GetUint64(key []byte) (n uint64, err error) {
	defer panics.Return(s.fail, &err)
	return s.StableStore.GetUint64(key)
}

// SetUint64 implements raft.StableStore. Raft stores its term when it starts, and before it begins
// a new term.
func (s *stableStore) SetUint64(key []byte, n uint64) error {
	defer panics.Exit(s.fail) // Raft panics if it cannot store its term
	err := s.StableStore.SetUint64(key, n)
	if err == nil && string(key) == logstore.TermKey {
		s.term.Store(n)
	}
	return err
}
