package integration

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// All voters restart and form a new cluster, whose leader has the name of the old one. For about a second, a non-voter
// of the old cluster still follows that name. The new leader's read index says nothing about its log.
func TestReadsRejectLeaderOfNextCluster(t *testing.T) {
	t.Parallel()
	const staleness = time.Second
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 0, imdgotest.WithCacheOptions(imdgo.WithMembers(pods(1, 3)...)))
		openMap := func(n *imdgotest.Node) *imdgo.Map[string, string] {
			return open[string, string](t, n.Cache, "m", imdgo.MaxStaleness(staleness))
		}
		startVoters := func(value string) {
			for _, name := range pods(1, 3) {
				c.Start(name)
			}
			for _, name := range pods(1, 3) {
				ok(t, c.Node(name).Cache.WaitReady(ctx))
			}
			leader := c.Node(pod(1))
			ok(t, leader.Cache.Cluster().TransferLeadership(ctx, nodeID(leader)))
			ok(t, openMap(leader).Set(ctx, "k", value))
		}
		startVoters("old")
		m := openMap(c.Start(pod(4)))
		c.WaitReady()
		for range 50 { // the old log must be the longer one
			ok(t, m.Set(ctx, "other", ""))
		}
		for _, name := range pods(1, 3) {
			c.Kill(name)
		}
		startVoters("new")

		e, err := m.GetEntry(within(t, 100*time.Millisecond), "k", imdgo.Linearizable)
		if err == nil && e.Value != "new" {
			t.Errorf("a linearizable read returns %q after the write of %q", e.Value, "new")
		}
		time.Sleep(staleness)
		got, found := m.Get("k")
		if found && got != "new" {
			t.Errorf("Get returns %q beyond MaxStaleness, so the new leader has renewed the read lease", got)
		}
		c.WaitReady()
	})
}
