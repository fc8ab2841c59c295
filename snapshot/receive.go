package snapshot

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/panics"
)

// A Builder constructs a new state machine state from a snapshot stream, without modifying the state in use.
type Builder interface {
	io.Writer
	// Close returns an error if the stream is incomplete.
	Close() error
	// Cancel discards the new state. The store calls it for every state that Raft will not restore,
	// even after Close.
	Cancel()
}

// receiver implements snapshot reception for both stores. Raft receives one snapshot at a time, and its
// main loop reads it without a timeout, so the transport must cancel a stalled transfer.
type receiver struct {
	fail  func(error) // stops the node after a panic; if it is nil, the panic propagates
	build func(*raft.SnapshotMeta) Builder

	mu       sync.Mutex
	newest   raft.SnapshotMeta // zero if there is no snapshot
	received *sink             // the incoming snapshot, from its first byte until Raft opens it; otherwise nil
	opened   Builder           // its Builder, from then until Received is called; otherwise nil
	writing  bool              // a FileStore sink is open
}

// startWriting reserves the store for a snapshot at index, and returns the metadata of the newest one. It
// returns false if the store is already reserved or holds a snapshot with a higher index.
func (r *receiver) startWriting(index uint64) (newest raft.SnapshotMeta, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.writing || index < r.newest.Index {
		return newest, false
	}
	r.writing = true
	return r.newest, true
}

func (r *receiver) stopWriting() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.writing = false
}

// Newest returns the metadata of the newest snapshot. The ID is empty if there is none.
func (r *receiver) Newest() raft.SnapshotMeta {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.newest
}

// Receiving reports whether a snapshot is being received or is waiting for Raft to restore it.
func (r *receiver) Receiving() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.received != nil
}

// Received returns the Builder of the received snapshot that Raft opened last, for the state
// machine to restore. It returns each Builder only once, and false if there is none.
func (r *receiver) Received() (Builder, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	b := r.opened
	r.opened = nil
	return b, b != nil
}

// openReceived opens a snapshot that has been received but not yet restored. The reader is empty, because
// the state was built as the bytes arrived.
func (r *receiver) openReceived(id string) (*raft.SnapshotMeta, io.ReadCloser, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.received
	if s == nil || s.meta.ID != id {
		return nil, nil, false
	}
	r.received = nil
	r.opened = s.builder
	return &s.meta, io.NopCloser(strings.NewReader("")), true
}

// A sink writes a snapshot that this node either receives or takes locally. Raft does not say which when it
// creates the sink, so a snapshot counts as received unless it is passed to Persist.
type sink struct {
	raft.SnapshotSink // the file, or raft.DiscardSnapshotSink
	store             *receiver
	meta              raft.SnapshotMeta
	local             bool    // this node took the snapshot
	builder           Builder // nil for a local snapshot, and before the first Write
	closed            bool
}

// Persist writes view, a snapshot of this node's own state, to a sink and closes the sink. The sink
// must have been created by a store of this package. For a [MemoryStore], pass a nil view, because
// that store reads the state only when a follower needs it.
func Persist(dst raft.SnapshotSink, view io.WriterTo) error {
	s, ok := dst.(*sink)
	if !ok {
		return fmt.Errorf("writing snapshot: unexpected sink type %T", dst)
	}
	s.local = true
	if view != nil {
		if _, err := view.WriteTo(s); err != nil {
			return errors.Join(fmt.Errorf("writing snapshot %s: %w", s.meta.ID, err), s.Cancel())
		}
	}
	return s.Close()
}

// ID implements raft.SnapshotSink.
func (s *sink) ID() string { return s.meta.ID }

// Write implements raft.SnapshotSink.
func (s *sink) Write(b []byte) (n int, err error) {
	defer panics.CatchError(s.store.fail, &err)
	if !s.local {
		s.startBuilder()
		if n, err := s.builder.Write(b); err != nil {
			return n, err
		}
	}
	n, err = s.SnapshotSink.Write(b)
	s.meta.Size += int64(n)
	return n, err
}

// startBuilder creates the builder if it does not exist yet.
func (s *sink) startBuilder() {
	if s.builder != nil {
		return
	}
	s.builder = s.store.build(&s.meta)
	s.store.mu.Lock()
	defer s.store.mu.Unlock()
	s.store.received = s
}

// Close implements raft.SnapshotSink. Raft closes a sink again after Persist.
func (s *sink) Close() (err error) {
	defer panics.CatchError(s.store.fail, &err)
	if s.closed {
		return nil
	}
	if err := s.finish(); err != nil {
		return errors.Join(fmt.Errorf("snapshot %s: %w", s.meta.ID, err), s.Cancel())
	}
	s.closed = true
	s.store.mu.Lock()
	defer s.store.mu.Unlock()
	// Change both under one lock, or a Create in between could remove this snapshot.
	s.store.newest = s.meta
	s.store.writing = false
	return nil
}

func (s *sink) finish() error {
	if !s.local {
		s.startBuilder() // for an empty stream, the builder reports that it is incomplete
		if err := s.builder.Close(); err != nil {
			return err
		}
	}
	return s.SnapshotSink.Close()
}

// Cancel implements raft.SnapshotSink.
func (s *sink) Cancel() (err error) {
	defer panics.CatchError(s.store.fail, &err)
	if s.closed {
		return nil
	}
	s.closed = true
	defer s.store.stopWriting()
	if s.builder != nil {
		s.builder.Cancel()
		s.store.dropReceived()
	}
	return s.SnapshotSink.Cancel()
}

// dropReceived discards the snapshot that is being received.
func (r *receiver) dropReceived() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.received = nil
}
