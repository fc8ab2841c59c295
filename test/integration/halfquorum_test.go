package integration

import (
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// The seeds are being changed from n1, n2, n3 to n2, n3, n4, so there are briefly four voters. A network
// partition then separates the nodes with the old seeds from those with the new ones. Each half is a
// majority of its own seeds.
func TestHalvesWithDifferentSeedsDoNotBothRecover(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	next := imdgo.WithMembers("n2", "n3", "n4")
	n := rounds(15)
	for i := range n {
		after := time.Duration(i) * 1500 * time.Millisecond / time.Duration(n)
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 3)
			c.Stop("n3")
			c.Start("n3", next)
			c.Start("n4", next)
			c.WaitReady()
			time.Sleep(3 * time.Second)
			ok(t, c.Leader().Cache.Cluster().TransferLeadership(ctx, c.Node("n3").Cache.Stats().NodeID))
			time.Sleep(after)
			c.Partition([]string{"n1", "n2"}, []string{"n3", "n4"})
			time.Sleep(healTime)
			if all := writableClusters(t, c); len(all) > 1 {
				t.Errorf("partitioned after %v, %d clusters accept writes: %v", after, len(all), all)
			}
		})
	}
}

// Two of four voters crash before they vote for the node that bootstrapped the cluster. The third voter has
// voted, so it belongs to the cluster, but its log is empty. It must not block the next bootstrap.
func TestClusterRecoversFromQuorumLossBeforeFirstElection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log lockedBuffer
		c := imdgotest.NewCluster(t, 4, imdgotest.WithManualStart(),
			imdgotest.WithCacheOptions(imdgo.WithBootstrapQuorum(4),
				imdgo.WithLogger(slog.New(slog.NewTextHandler(&log, nil)))))
		near, late := []string{"n1", "n2"}, []string{"n3", "n4"}
		for i := range 4 {
			c.Delay(near[i/2], late[i%2], 20*time.Millisecond)
		}
		for _, name := range slices.Concat(near, late) {
			c.Start(name)
		}
		for log.count("event=cluster_bootstrapped") == 0 {
			time.Sleep(time.Millisecond)
		}
		if log.count(`members="n3`)+log.count(`members="n4`) > 0 { // the bootstrapping node is listed first
			late = near
		}
		time.Sleep(5 * time.Millisecond) // the near node has voted, and the other requests are in flight
		for _, name := range late {
			c.Kill(name)
		}
		for _, name := range late {
			c.Start(name)
		}
		c.WaitReady()
		if log.count("event=quorum_lost") == 0 {
			t.Errorf("the cluster has not lost its quorum:\n%s", &log)
		}
	})
}
