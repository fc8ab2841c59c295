package integration

import (
	"archive/zip"
	"bytes"
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/testutil/golden"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

type goldenUser struct {
	Name string
	Seen time.Time
}

// goldenMaps starts a node on dir and opens the maps of the golden directory.
func goldenMaps(t *testing.T, dir string) (*imdgo.Cache, *imdgo.Map[string, goldenUser],
	*imdgo.PartitionedMap[int, int]) {
	c, err := imdgo.New(imdgo.WithDataDir(dir), imdgo.WithMemoryBytes(16<<20), imdgo.WithTimeout(time.Minute))
	ok(t, err)
	t.Cleanup(func() { ok(t, c.Close()) })
	squares, err := imdgo.OpenPartitionedMap[int, int](c, "squares")
	ok(t, err)
	return c, open[string, goldenUser](t, c, "users"), squares
}

// Every release must be able to start from a data directory of the first release: its identity, logs,
// snapshots and placement table, and the partition of each key. test/compat/stored checks many more types of map.
func TestGoldenDirectory(t *testing.T) {
	testtier.Standard(t)
	user := goldenUser{"Ada", time.Unix(1e9, 1).UTC()}
	zipped := golden.File(t, "directory.zip", func() []byte {
		dir := t.TempDir()
		c, users, squares := goldenMaps(t, dir)
		ok(t, users.Set(t.Context(), "for ever", user))
		ok(t, users.Set(t.Context(), "for long", user, imdgo.TTL(40*365*24*time.Hour)))
		for i := range 100 {
			ok(t, squares.Set(t.Context(), i, i*i))
		}
		ok(t, c.Close())
		var b bytes.Buffer
		w := zip.NewWriter(&b)
		ok(t, w.AddFS(os.DirFS(dir)))
		ok(t, w.Close())
		return b.Bytes()
	})
	files, err := zip.NewReader(bytes.NewReader(zipped), int64(len(zipped)))
	ok(t, err)
	dir := t.TempDir()
	ok(t, os.CopyFS(dir, files))
	c, users, squares := goldenMaps(t, dir)
	ok(t, c.WaitReady(t.Context()))
	for _, key := range []string{"for ever", "for long"} {
		if got, _ := users.Get(key); got != user {
			t.Errorf("%q is %+v", key, got)
		}
	}
	for i := range 100 {
		if got, err := squares.GetEntry(t.Context(), i, imdgo.Linearizable); err != nil || got.Value != i*i {
			t.Fatalf("square of %d = %d, error %v", i, got.Value, err)
		}
	}
}

// The directory of a later release may hold the only copy of the entries, so New leaves the decision to the operator.
func TestDirectoryOfLaterRelease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		path := fillDirectory(t)
		dir, err := datadir.Open(path, datadir.NoPort, "", "v1.5.0")
		ok(t, err)
		ok(t, errors.Join(dir.RaiseProtocolVersion(protocol.Newest+1), dir.Close()))
		wantDirectoryRejected(t, path, "run imdgo v1.5.0")
		wantDirectoryRejected(t, path, "remove the directory on one instance at a time, and wait for WaitReady")
	})
}
