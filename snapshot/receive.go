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

// Builder builds a state from the stream of a snapshot, next to the state in use.
type Builder interface {
	io.Writer
	// Close returns an error if the stream is not complete.
	Close() error
	// Cancel discards the state. The store cancels each state that Raft will not
	// restore, whether the state was closed or not.
	Cancel()
}

// receiver receives snapshots for both stores. Raft receives one at a time. Its main
// loop reads the snapshot without a time limit, so the transport must end a transfer
// that stalls.
type receiver struct {
	// Fail stops the node after a panic. Set it when Raft is about to start its goroutines.
	Fail  func(error)
	build func(*raft.SnapshotMeta) Builder

	mu       sync.Mutex
	newest   raft.SnapshotMeta // zero if there is no snapshot
	received *sink             // from the first byte until Raft opens the snapshot
	opened   Builder           // from then until Received returns it
	writing  bool              // a sink of a FileStore is open
}

// startWriting reserves the store for a snapshot at index, and describes the newest one. It returns
// false if the store is reserved already, or if the newest snapshot has a higher index.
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

// Newest describes the newest snapshot. Its ID is empty if there is none.
func (r *receiver) Newest() raft.SnapshotMeta {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.newest
}

// Receiving reports whether a snapshot arrives, or waits for Raft to restore it.
func (r *receiver) Receiving() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.received != nil
}

// Received returns the state that Raft has opened last, so that the state machine
// can restore it. Received returns each state once.
func (r *receiver) Received() (Builder, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	b := r.opened
	r.opened = nil
	return b, b != nil
}

// openReceived opens a snapshot that was received and not restored yet. Its reader
// is empty, because its state has been built while the bytes arrived.
func (r *receiver) openReceived(id string) (*raft.SnapshotMeta, io.ReadCloser, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.received
	if s == nil || s.meta.ID != id {
		return nil, nil, false
	}
	r.received, r.opened = nil, s.builder
	return &s.meta, io.NopCloser(strings.NewReader("")), true
}

// sink is a snapshot that this node receives, or takes of its own state. Raft does
// not say which of the two it creates a sink for; Persist does.
type sink struct {
	raft.SnapshotSink // the file, or raft.DiscardSnapshotSink
	store             *receiver
	meta              raft.SnapshotMeta
	own               bool // the snapshot is of this node's state
	builder           Builder
	closed            bool
}

// Persist writes this node's state to a sink of a store, and closes the sink. For a
// [MemoryStore], view is nil: that store reads the state when a follower needs it.
func Persist(to raft.SnapshotSink, view io.WriterTo) error {
	s, ok := to.(*sink)
	if !ok {
		return fmt.Errorf("writing a snapshot: %T is not a sink of package snapshot", to)
	}
	s.own = true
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
	defer panics.Return(s.store.Fail, &err)
	if !s.own {
		s.begin()
		if n, err := s.builder.Write(b); err != nil {
			return n, err
		}
	}
	n, err = s.SnapshotSink.Write(b)
	s.meta.Size += int64(n)
	return n, err
}

// begin begins to build the state, once.
func (s *sink) begin() {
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
	defer panics.Return(s.store.Fail, &err)
	if s.closed {
		return nil
	}
	if err := s.finish(); err != nil {
		return errors.Join(fmt.Errorf("snapshot %s: %w", s.meta.ID, err), s.Cancel())
	}
	s.closed = true
	s.store.mu.Lock()
	defer s.store.mu.Unlock()
	s.store.newest, s.store.writing = s.meta, false // together, or the next Create could remove this snapshot
	return nil
}

func (s *sink) finish() error {
	if !s.own {
		s.begin() // without a byte, the builder reports that the stream is not complete
		if err := s.builder.Close(); err != nil {
			return err
		}
	}
	return s.SnapshotSink.Close()
}

// Cancel implements raft.SnapshotSink.
func (s *sink) Cancel() (err error) {
	defer panics.Return(s.store.Fail, &err)
	if s.closed {
		return nil
	}
	s.closed = true
	defer s.store.stopWriting()
	if s.builder != nil {
		s.builder.Cancel()
		s.store.forget()
	}
	return s.SnapshotSink.Cancel()
}

// forget drops the snapshot that arrives.
func (r *receiver) forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.received = nil
}
