package snapshot_test

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/snapshot"
)

// failingView fails after a partial write.
type failingView struct{}

func (failingView) WriteTo(w io.Writer) (int64, error) {
	n, err := w.Write([]byte("half"))
	return int64(n), errors.Join(err, io.ErrShortWrite)
}

func TestFailedPersistLeavesNoSnapshot(t *testing.T) {
	f := newFileStore(t, fileStoreConfig(t.TempDir()))
	if err := snapshot.Persist(create(t, f, 7), failingView{}); !errors.Is(err, io.ErrShortWrite) {
		t.Error(err)
	}
	if list, err := f.List(); err != nil || len(list) != 0 || f.Newest().ID != "" {
		t.Errorf("List() = %v, %v, Newest() = %v; want no snapshots", list, err, f.Newest())
	}
}

func TestFileStoreReportsTransfers(t *testing.T) {
	f := newFileStore(t, fileStoreConfig(t.TempDir()))
	id := persist(t, f, 8)
	_, from, err := f.Open(id)
	if err != nil {
		t.Fatal(err)
	}
	whole := stream(t, [][]byte{[]byte("the state")})
	if b, err := io.ReadAll(from); err != nil || !bytes.Equal(b, whole) {
		t.Errorf("read %d bytes, want the %d that were written; error %v", len(b), len(whole), err)
	}
	if index, ok := f.Transferring(0); !ok || index != 8 {
		t.Errorf("Transferring() during the transfer = %d, %v; want 8, true", index, ok)
	}
	if err := from.Close(); err != nil {
		t.Error(err)
	}
	if index, ok := f.Transferring(time.Minute); !ok || index != 8 {
		t.Errorf("Transferring() within the grace period = %d, %v; want 8, true", index, ok)
	}
	if _, ok := f.Transferring(-1); ok {
		t.Error("the transfer is still reported after its grace period")
	}
	_, from, err = f.Open(id)
	if err != nil {
		t.Fatal(err)
	}
	f.CancelTransfers()
	if _, err := from.Read(make([]byte, 1)); err == nil {
		t.Error("a canceled transfer continues")
	}
	if err := from.Close(); err != nil {
		t.Error(err)
	}
}

// At most two snapshots may occupy the disk, counting one that is being written and a deleted one that a
// transfer still has open.
func TestFileStoreHoldsAtMostTwoSnapshots(t *testing.T) {
	config := fileStoreConfig(t.TempDir())
	f := newFileStore(t, config)
	_, transfer, err := f.Open(persist(t, f, 1))
	if err != nil {
		t.Fatal(err)
	}
	defer transfer.Close()
	newest := persist(t, f, 2)
	third := create(t, f, 3)
	if found, err := os.ReadDir(filepath.Join(config.Dir, "snapshots")); err != nil || len(found) != 2 ||
		found[0].Name() != newest {
		t.Errorf("the directory contains %v, %v, want %s and the unfinished snapshot", found, err, newest)
	}
	if _, err := transfer.Read(make([]byte, 1)); err == nil {
		t.Error("the transfer of the removed snapshot continues")
	}
	if _, err := f.Create(1, 4, 2, raft.Configuration{}, 1, nil); err == nil {
		t.Error("Create succeeds while another snapshot is being written")
	}
	if err := third.Cancel(); err != nil {
		t.Error(err)
	}
	if _, err := f.Create(1, 1, 2, raft.Configuration{}, 1, nil); err == nil {
		t.Error("Create succeeds for an index below that of the newest snapshot")
	}
	persist(t, f, 4)
}

// Docker or a restored backup may have created the directories with another mode.
func TestSnapshotsArePrivate(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("needs permission bits")
	}
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "snapshots"), 0o755); err != nil {
		t.Fatal(err)
	}
	newFileStore(t, fileStoreConfig(dir))
	info, err := os.Stat(filepath.Join(dir, "snapshots"))
	if err != nil {
		t.Fatal(err)
	}
	if mode := info.Mode().Perm(); mode != 0o700 {
		t.Errorf("the directory has the mode %#o, want 0700", mode)
	}
}
