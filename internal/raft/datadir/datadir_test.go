package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/internal/transport"
)

func mustOpen(t *testing.T, path string) *Dir {
	t.Helper()
	d, err := Open(path, "a:1", "", "v1.0.0")
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func mustClose(t *testing.T, d *Dir) {
	t.Helper()
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
}

func mustIdentify(t *testing.T, d *Dir) (transport.Incarnation, transport.ClusterID) {
	t.Helper()
	incarnation, cluster, err := d.Identity()
	if err != nil {
		t.Fatal(err)
	}
	return incarnation, cluster
}

// fill creates the files that an incarnation leaves in its directory.
func fill(t *testing.T, d *Dir) {
	t.Helper()
	if err := os.WriteFile(d.LogPath(), []byte("votes"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(d.snapshotsPath(), 0o700); err != nil {
		t.Fatal(err)
	}
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// An incarnation survives a restart only if it has joined a cluster. Otherwise each process starts a new
// one with an empty directory.
func TestIncarnationResumesOnlyWithCluster(t *testing.T) {
	path := filepath.Join(t.TempDir(), "created", "on demand")
	d := mustOpen(t, path)
	first, cluster := mustIdentify(t, d)
	if cluster != 0 {
		t.Errorf("new directory: cluster = %s, want 0", cluster)
	}
	fill(t, d)
	mustClose(t, d) // without joining a cluster

	d = mustOpen(t, path)
	second, _ := mustIdentify(t, d)
	if second == first || exists(d.LogPath()) || exists(d.snapshotsPath()) {
		t.Errorf("an incarnation without a cluster was resumed")
	}
	fill(t, d)
	const id = transport.ClusterID(77)
	if d.Join(first, id) == nil {
		t.Error("a retired incarnation joined a cluster")
	}
	if err := d.Join(second, id); err != nil {
		t.Fatal(err)
	}
	mustClose(t, d)

	d = mustOpen(t, path)
	if incarnation, cluster := mustIdentify(t, d); incarnation != second || cluster != id || !exists(d.LogPath()) {
		t.Errorf("got incarnation %s, cluster %s, log exists = %v; want the joined incarnation and its log",
			incarnation, cluster, exists(d.LogPath()))
	}
	d.Invalidate(false)
	third, cluster := mustIdentify(t, d)
	if third == second || cluster != 0 || exists(d.LogPath()) || exists(d.snapshotsPath()) {
		t.Errorf("an invalidated incarnation was resumed")
	}
	if d.Join(second, id) == nil {
		t.Error("an invalidated incarnation joined a cluster")
	}
	fill(t, d)
	if err := d.Clear(); err != nil {
		t.Fatal(err)
	}
	if left, err := os.ReadDir(path); err != nil || len(left) != 0 {
		t.Errorf("after Clear: ReadDir() = %v, %v; want no files", left, err)
	}
	mustClose(t, d)
}

func TestOnlyDirectoryWithDataBelongsToItsAddress(t *testing.T) {
	for name, tt := range map[string]struct {
		cluster           transport.ClusterID
		retainsPartitions bool
		wantRejected      bool
	}{
		"in a cluster":                      {cluster: 7, wantRejected: true},
		"between clusters, with partitions": {retainsPartitions: true, wantRejected: true},
		"never in a cluster":                {},
	} {
		path := t.TempDir()
		id := newIdentity("a:1", 5, tt.cluster)
		id.RetainsPartitions = tt.retainsPartitions
		must(t, id.write(filepath.Join(path, "identity")))
		d, err := Open(path, "b:1", "", "v1.0.0")
		if (err != nil) != tt.wantRejected {
			t.Errorf("%s: Open at another address = %v, want rejected = %t", name, err, tt.wantRejected)
		}
		if err == nil {
			mustClose(t, d)
		}
	}
}

// The identity file holds either the old or the new identity, even after a crash during a write. If it is
// corrupt, the error includes its path.
func TestIdentityWriteIsAtomic(t *testing.T) {
	path := filepath.Join(t.TempDir(), "identity")
	want := newIdentity("a:1", 5, 7)
	if err := want.write(path); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path+".next", []byte(`{"protocolVersion": 1, "na`), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := readIdentity(path); err != nil || got.computeChecksum() != want.computeChecksum() {
		t.Errorf("readIdentity = %+v, %v; want %+v", got, err, want)
	}
	want = newIdentity("a:1", 6, 0)
	if err := want.write(path); err != nil {
		t.Fatal(err)
	}
	if got, err := readIdentity(path); err != nil || got.computeChecksum() != want.computeChecksum() {
		t.Errorf("readIdentity = %+v, %v; want %+v", got, err, want)
	}
	for _, corrupt := range []string{"", "{}", `{"protocolVersion":1,"name":"a:1","incarnation":"5"}`,
		`{"protocolVersion":1,"incarnation":"0000000000000000"}`,
		`{"protocolVersion":1,"incarnation":"0000000000000005","cluster":"x"}`,
		`{"protocolVersion":0,"incarnation":"0000000000000005"}`} {
		if err := os.WriteFile(path, []byte(corrupt), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := readIdentity(path); err == nil || !strings.Contains(err.Error(), path) {
			t.Errorf("%s: readIdentity() = %v, want an error that names the file", corrupt, err)
		}
	}
}

// openWatched returns an open directory whose files have been recorded.
func openWatched(t *testing.T, path string) *Dir {
	t.Helper()
	d := mustOpen(t, path)
	t.Cleanup(func() { mustClose(t, d) })
	mustIdentify(t, d)
	fill(t, d)
	if err := d.RecordFiles(); err != nil {
		t.Fatal(err)
	}
	return d
}

// A Dir opened with a relative path must keep working after the process changes its working directory.
func TestRelativePathSurvivesChdir(t *testing.T) {
	t.Chdir(t.TempDir())
	d := openWatched(t, "data")
	t.Chdir(t.TempDir())
	if err := d.Check(); err != nil {
		t.Error(err)
	}
	if err := d.Join(d.incarnation, 77); err != nil {
		t.Error(err)
	}
}

// Some file systems renumber the snapshot directory's inode while it is in use. The test simulates that by
// replacing the directory.
func TestCheckIgnoresInodeOfClosedFile(t *testing.T) {
	d := openWatched(t, t.TempDir())
	if err := os.Rename(d.snapshotsPath(), d.snapshotsPath()+".old"); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(d.snapshotsPath(), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := d.Check(); err != nil {
		t.Error(err)
	}
}

func TestCreateSyncsTheParentOfEachNewDirectory(t *testing.T) {
	root := t.TempDir()
	path := filepath.Join(root, "a", "b")
	var synced []string
	for range 2 { // the second call creates nothing
		err := create(path, func(dir string) error {
			synced = append(synced, dir)
			return nil
		})
		if want := []string{root, filepath.Dir(path)}; err != nil || !slices.Equal(synced, want) {
			t.Fatalf("synced %q with the error %v, want %q", synced, err, want)
		}
	}
}

func TestCreateSkipsOnlyAParentThatCannotBeOpened(t *testing.T) {
	for op, want := range map[string]error{"open": nil, "sync": fs.ErrPermission} {
		err := create(filepath.Join(t.TempDir(), "a"), func(dir string) error {
			return &fs.PathError{Op: op, Path: dir, Err: fs.ErrPermission}
		})
		if !errors.Is(err, want) {
			t.Errorf("if %s fails, the error is %v, want %v", op, err, want)
		}
	}
}
