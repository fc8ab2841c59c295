package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// A node that restarts from its data directory hears from the leader before it polls its seeds. New must not keep
// waiting for that poll.
func TestAwaitMismatchEndsWithALeader(t *testing.T) {
	testtier.Long(t)
	if !logstore.DurableSupported {
		t.Skip("no data directories on this platform")
	}
	synctest.Test(t, func(t *testing.T) {
		c := newTestClusterIn(t, 3, t.TempDir())
		if err := c.nodes[2].Close(); err != nil {
			t.Fatal(err)
		}
		c.nodes[2] = c.start(2)
		start := time.Now()
		err := c.nodes[2].Readiness.AwaitMismatch()
		if waited := time.Since(start); err != nil || waited > time.Second {
			t.Errorf("AwaitMismatch returns %v after %v, want nil within a second", err, waited)
		}
	})
}
