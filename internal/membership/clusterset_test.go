package membership

import (
	"context"
	"slices"
	"testing"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// A node that restarts forgets which clusters its previous cluster replaced. Otherwise a cluster that it bootstraps
// would claim to replace them too.
func TestStoppedIncarnationAddsNoReplacedClusters(t *testing.T) {
	var replaced ClusterSet
	incarnation, stop := context.WithCancel(t.Context())
	ids := []transport.ClusterID{1, 2}
	replaced.addUnlessDone(incarnation, ids)
	if got := replaced.All(); !slices.Equal(got, ids) {
		t.Fatalf("while running: %v, want %v", got, ids)
	}
	stop()
	replaced.Clear()
	replaced.addUnlessDone(incarnation, ids)
	if got := replaced.All(); len(got) != 0 {
		t.Errorf("after a late response: %v, want none", got)
	}
}
