package snapshot_test

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/snapshot"
)

// builder collects the records of a snapshot.
type builder struct {
	*snapshot.Decoder
	meta     raft.SnapshotMeta
	records  []string
	canceled int
}

func (b *builder) Cancel() { b.canceled++ }

// builders records the builders that a store has created.
type builders []*builder

func (all *builders) build(meta *raft.SnapshotMeta) snapshot.Builder {
	b := &builder{meta: *meta}
	b.Decoder = snapshot.NewDecoder(func(record []byte) error {
		b.records = append(b.records, string(record))
		return nil
	})
	*all = append(*all, b)
	return b
}

// newest returns the last builder.
func (all builders) newest() *builder { return all[len(all)-1] }

// receivingStore is the interface common to both stores.
type receivingStore interface {
	raft.SnapshotStore
	Received() (snapshot.Builder, bool)
	Receiving() bool
	Newest() raft.SnapshotMeta
}

// eachStore runs test with a MemoryStore and with a FileStore. dir is the FileStore's snapshot directory.
func eachStore(t *testing.T, test func(t *testing.T, s receivingStore, built *builders, dir string)) {
	t.Helper()
	t.Run("MemoryStore", func(t *testing.T) {
		built := &builders{}
		test(t, snapshot.NewMemoryStore(nil, built.build, time.Minute, nil), built, t.TempDir())
	})
	t.Run("FileStore", func(t *testing.T) {
		built, c := &builders{}, fileStoreConfig(t.TempDir())
		c.Build = built.build
		test(t, newFileStore(t, c), built, filepath.Join(c.Dir, "snapshots"))
	})
}

func fileStoreConfig(dir string) snapshot.FileStoreConfig {
	return snapshot.FileStoreConfig{Dir: dir, Cluster: func() uint64 { return 7 }, Build: new(builders).build,
		Finished: func(uint64) error { return nil }, Timeout: time.Minute, Log: hclog.NewNullLogger()}
}

func newFileStore(t *testing.T, c snapshot.FileStoreConfig) *snapshot.FileStore {
	t.Helper()
	f, err := snapshot.NewFileStore(c)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func create(t *testing.T, s raft.SnapshotStore, index uint64) raft.SnapshotSink {
	t.Helper()
	voters := raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a:1"}, {ID: "b", Address: "b:1"}}}
	sink, err := s.Create(1, index, 2, voters, 1, &raft.InmemTransport{})
	if err != nil {
		t.Fatal(err)
	}
	return sink
}

// restore opens a snapshot as Raft does to restore it, and checks its only record.
func restore(t *testing.T, s receivingStore, id string, index uint64, record string) {
	t.Helper()
	meta, from, err := s.Open(id)
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	if meta.Index != index || meta.Term != 2 {
		t.Errorf("the snapshot is of index %d, term %d, want %d, 2", meta.Index, meta.Term, index)
	}
	state, ok := s.Received()
	if !ok {
		t.Fatal("the store has no state for the snapshot")
	}
	if b := state.(*builder); len(b.records) != 1 || b.records[0] != record || b.meta.Index != index ||
		b.canceled != 0 {
		t.Errorf("the state has the records %q at index %d, canceled %d times; want %q at %d", b.records, b.meta.Index,
			b.canceled, record, index)
	}
	if _, again := s.Received(); again {
		t.Error("the store returns the state twice")
	}
}

func TestReceivedSnapshotIsRestored(t *testing.T) {
	eachStore(t, func(t *testing.T, s receivingStore, _ *builders, _ string) {
		stream := stream(t, [][]byte{[]byte("the state")})
		sink := create(t, s, 7)
		if s.Receiving() {
			t.Error("Receiving is true before the first byte")
		}
		if _, err := sink.Write(stream[:10]); err != nil || !s.Receiving() || s.Newest().Index != 0 {
			t.Errorf("after 10 bytes: error %v, Receiving() = %v, Newest() = %+v; want nil, true, none", err,
				s.Receiving(), s.Newest())
		}
		if _, err := sink.Write(stream[10:]); err != nil {
			t.Fatal(err)
		}
		if err := sink.Close(); err != nil {
			t.Fatal(err)
		}
		if _, early := s.Received(); early || !s.Receiving() {
			t.Errorf("before Open: Received() ok = %v, Receiving() = %v; want false, true", early, s.Receiving())
		}
		if n := s.Newest(); n.ID != sink.ID() || n.Index != 7 || n.Size != int64(len(stream)) {
			t.Errorf("Newest() = %+v, want the received snapshot at index 7", n)
		}
		restore(t, s, sink.ID(), 7, "the state")
		if s.Receiving() {
			t.Error("Receiving is true after Raft has opened the snapshot")
		}
	})
}

func TestIncompleteSnapshotIsDiscarded(t *testing.T) {
	complete := stream(t, [][]byte{[]byte("the state")})
	corrupt := bytes.Clone(complete)
	corrupt[len(corrupt)/2] ^= 1
	eachStore(t, func(t *testing.T, s receivingStore, built *builders, dir string) {
		for name, c := range map[string]struct {
			stream []byte
			cancel bool
		}{
			"corrupt":          {stream: corrupt},
			"truncated":        {stream: complete[:len(complete)-1]},
			"foreign format":   {stream: []byte("something else altogether")},
			"empty":            {},
			"canceled":         {stream: complete, cancel: true},
			"canceled halfway": {stream: complete[:len(complete)/2], cancel: true},
		} {
			sink := create(t, s, 7)
			_, err := sink.Write(c.stream)
			if err == nil && !c.cancel {
				err = sink.Close()
			}
			if errors.Is(err, snapshot.ErrCorrupt) == c.cancel {
				t.Errorf("%s: got error %v, want ErrCorrupt = %v", name, err, !c.cancel)
			}
			if err := errors.Join(sink.Cancel(), sink.Cancel()); err != nil { // Raft cancels after an error
				t.Errorf("%s: Cancel() = %v, want nil", name, err)
			}
			if n := built.newest().canceled; n != 1 {
				t.Errorf("%s: builder was canceled %d times, want 1", name, n)
			}
			if list, err := s.List(); err != nil || len(list) != 0 || s.Newest().ID != "" || s.Receiving() {
				t.Errorf("%s: List() = %v, %v, Newest() = %v, Receiving() = %v; want an empty store", name, list, err,
					s.Newest(),
					s.Receiving())
			}
			if files, err := os.ReadDir(dir); err == nil && len(files) != 0 {
				t.Errorf("%s: files left on disk: %v", name, files)
			}
		}
	})
}

func TestPersistRejectsSinkOfAnotherStore(t *testing.T) {
	if err := snapshot.Persist(create(t, raft.NewDiscardSnapshotStore(), 1), io.WriterTo(nil)); err == nil {
		t.Error("Persist accepts the sink of another store")
	}
}
