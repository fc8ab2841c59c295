package datadir

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/inelpandzic/imdgo/internal/testutil/golden"
	"github.com/inelpandzic/imdgo/internal/transport"
)

func TestGoldenIdentity(t *testing.T) {
	want := newIdentity("a:1", 5, 7)
	want.Release, want.ClusterName, want.Moving, want.RetainsPartitions = "v1.0.0", "shop", true, true
	want.Replaced = formatClusters([]transport.ClusterID{2, 3})
	want.SplitBrain = formatClusters([]transport.ClusterID{9})
	want.Checksum = want.computeChecksum()
	path := filepath.Join(t.TempDir(), "identity")
	must(t, want.write(path))
	b, err := os.ReadFile(path)
	must(t, err)
	golden.Bytes(t, "identity", b)
	if got, err := readIdentity(path); !reflect.DeepEqual(got, want) {
		t.Errorf("readIdentity = %+v, %v; want %+v", got, err, want)
	}
}

// The golden directory of package integration does not hold this subdirectory.
func TestGoldenSubdirectories(t *testing.T) {
	golden.Bytes(t, "subdirectories", fmt.Appendln(nil, new(Dir).stagingPath()))
}
