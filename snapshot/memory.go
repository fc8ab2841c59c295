package snapshot

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/panics"
)

// ErrUnknown is returned by [MemoryStore.Open] for a snapshot that the store no longer holds.
var ErrUnknown = errors.New("unknown snapshot")

// A View is a read-only, point-in-time copy of the state machine's state. It can be serialized while the
// state continues to change.
type View interface {
	// Meta returns the log position and Raft configuration at which the view was taken.
	Meta() (index, term uint64, configuration raft.Configuration, configurationIndex uint64)
	// Size returns the exact number of bytes that WriteTo will write.
	Size() int64
	// WriteTo writes the view as a snapshot stream.
	WriteTo(io.Writer) (int64, error)
	// Abort causes WriteTo to fail with err.
	Abort(err error)
	// Close releases the view.
	Close()
}

// MemoryStore is a [raft.SnapshotStore] for nodes that keep their state in memory only. It stores
// no copy of the state: a snapshot is merely a placeholder that lets Raft compact its log. When a
// follower needs a snapshot, the store streams a [View] of the current state.
//
// [raft.InmemSnapshotStore] is unsuitable because it keeps a full copy, and because it publishes a snapshot
// before it is complete, so a new node can restore part of one and be considered up to date.
type MemoryStore struct {
	receiver
	openView  func() (View, error)
	timeout   time.Duration // how long a transfer to a follower may stall
	sinkCount int           // number of sinks created, for unique IDs
}

// NewMemoryStore returns a store that calls openView to send a snapshot and build to receive one. A transfer
// to a follower is aborted if it stalls for the given timeout. fail is called to stop the node after a panic.
func NewMemoryStore(openView func() (View, error), build func(*raft.SnapshotMeta) Builder,
	timeout time.Duration, fail func(error)) *MemoryStore {
	return &MemoryStore{build: build, fail: fail, openView: openView, timeout: timeout}
}

// Create implements [raft.SnapshotStore].
func (m *MemoryStore) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sinkCount++
	return &sink{SnapshotSink: &raft.DiscardSnapshotSink{}, store: &m.receiver, meta: raft.SnapshotMeta{
		Version: version, ID: fmt.Sprintf("%d-%d-%d", term, index, m.sinkCount), Index: index, Term: term,
		Configuration: configuration, ConfigurationIndex: configurationIndex}}, nil
}

// List implements [raft.SnapshotStore]. It returns only the newest snapshot.
func (m *MemoryStore) List() ([]*raft.SnapshotMeta, error) {
	meta := m.Newest()
	if meta.ID == "" {
		return nil, nil
	}
	return []*raft.SnapshotMeta{&meta}, nil
}

// Open implements [raft.SnapshotStore]. When Raft opens a snapshot to send it to a follower, Open
// streams the current state, so the returned index may be higher than the one the snapshot was
// created with.
func (m *MemoryStore) Open(id string) (found *raft.SnapshotMeta, state io.ReadCloser, err error) {
	defer panics.CatchError(m.fail, &err)
	if meta, rc, ok := m.openReceived(id); ok {
		return meta, rc, nil
	}
	meta := m.Newest()
	if id == "" || meta.ID != id {
		return nil, nil, fmt.Errorf("%w: %q", ErrUnknown, id)
	}
	view, err := m.openView()
	if err != nil {
		return nil, nil, fmt.Errorf("reading state for snapshot: %w", err)
	}
	meta.Index, meta.Term, meta.Configuration, meta.ConfigurationIndex = view.Meta()
	meta.Size = view.Size()
	return &meta, newViewReader(view, m.timeout, m.fail), nil
}
