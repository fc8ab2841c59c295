package snapshot_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/snapshot"
)

// view is a fake snapshot.View at log index 10.
type view struct {
	content string
	aborted atomic.Bool
	closed  int
}

func (v *view) Meta() (uint64, uint64, raft.Configuration, uint64) {
	return 10, 3, raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}}}, 2
}
func (v *view) Size() int64 { return int64(len(v.content)) }
func (v *view) WriteTo(w io.Writer) (int64, error) {
	return io.Copy(w, bytes.NewBufferString(v.content))
}
func (v *view) Abort(err error) { v.aborted.Store(err != nil) }
func (v *view) Close()          { v.closed++ }

func storeOf(v *view) *snapshot.MemoryStore {
	open := func() (snapshot.View, error) { return v, nil }
	return snapshot.NewMemoryStore(open, new(builders).build, 10*time.Second, nil)
}

func TestMemoryStoreSendsCurrentState(t *testing.T) {
	v := &view{content: "state of ten"}
	s := storeOf(v)
	if list, err := s.List(); err != nil || len(list) != 0 {
		t.Errorf("List() = %v, %v; want no snapshots", list, err)
	}
	sink := create(t, s, 5)
	if err := errors.Join(snapshot.Persist(sink, nil), sink.Close()); err != nil { // Raft closes it again
		t.Fatal(err)
	}
	if list, err := s.List(); err != nil || len(list) != 1 || list[0].ID != sink.ID() || list[0].Index != 5 ||
		list[0].Term != 2 {
		t.Errorf("List() = %v, %v; want the created snapshot", list, err)
	}
	for range 2 { // for two followers
		meta, from, err := s.Open(sink.ID())
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(from)
		if err != nil || string(got) != v.content || meta.Index != 10 || meta.Term != 3 ||
			meta.ConfigurationIndex != 2 ||
			len(meta.Configuration.Servers) != 1 || meta.Size != int64(len(got)) {
			t.Errorf("read %q, %v with metadata %+v; want the view and its metadata", got, err, meta)
		}
		if err := errors.Join(from.Close(), from.Close()); err != nil || v.closed != 1 {
			t.Errorf("Close() = %v, view closed %d times; want nil, 1", err, v.closed)
		}
		v.closed = 0
	}
}

func TestReceivedSnapshotIsSentAsCurrentState(t *testing.T) {
	s := storeOf(&view{content: "state of ten"})
	sink := create(t, s, 7)
	if _, err := sink.Write(stream(t, [][]byte{[]byte("state of seven")})); err != nil {
		t.Fatal(err)
	}
	if err := sink.Close(); err != nil {
		t.Fatal(err)
	}
	restore(t, s, sink.ID(), 7, "state of seven")
	meta, from, err := s.Open(sink.ID())
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	if got, err := io.ReadAll(from); err != nil || string(got) != "state of ten" || meta.Index != 10 {
		t.Errorf("read %q, %v at index %d; want the state at index 10", got, err, meta.Index)
	}
}

func TestMemoryStoreOpenFails(t *testing.T) {
	noView := errors.New("no view now")
	open := func() (snapshot.View, error) { return nil, noView }
	s := snapshot.NewMemoryStore(open, new(builders).build, time.Minute, nil)
	for _, id := range []string{"", "1-2-3"} {
		if _, _, err := s.Open(id); !errors.Is(err, snapshot.ErrUnknown) {
			t.Errorf("Open(%q) on an empty store = %v, want ErrUnknown", id, err)
		}
	}
	sink := create(t, s, 5)
	if err := snapshot.Persist(sink, nil); err != nil {
		t.Fatal(err)
	}
	if _, _, err := s.Open(sink.ID()); !errors.Is(err, noView) {
		t.Errorf("Open() = %v, want the error of the view function", err)
	}
}

func TestStalledTransferIsAborted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := &view{content: string(make([]byte, 1<<20))}
		s := storeOf(v)
		sink := create(t, s, 5)
		if err := snapshot.Persist(sink, nil); err != nil {
			t.Fatal(err)
		}
		_, from, err := s.Open(sink.ID())
		if err != nil {
			t.Fatal(err)
		}
		for range 3 {
			if _, err := io.ReadFull(from, make([]byte, 100)); err != nil || v.aborted.Load() {
				t.Fatalf("slow transfer: error %v, aborted = %v; want nil, false", err, v.aborted.Load())
			}
			time.Sleep(9 * time.Second)
		}
		time.Sleep(2 * time.Second)
		if _, err := io.ReadAll(from); err == nil || !v.aborted.Load() {
			t.Errorf("11 s after the last read: error %v, aborted = %v; want an aborted transfer", err,
				v.aborted.Load())
		}
		if err := from.Close(); err != nil || v.closed != 1 {
			t.Errorf("Close() = %v, view closed %d times; want nil, 1", err, v.closed)
		}
	})
}

func ExampleMemoryStore() {
	store := storeOf(&view{content: "the state at index 10"})
	sink, _ := store.Create(1, 5, 2, raft.Configuration{}, 1, nil) // Raft takes a snapshot at index 5
	_ = snapshot.Persist(sink, nil)

	meta, from, _ := store.Open(sink.ID()) // later, a follower needs a snapshot
	state, _ := io.ReadAll(from)
	fmt.Printf("%d: %s, %v\n", meta.Index, state, from.Close())
	// Output: 10: the state at index 10, <nil>
}
