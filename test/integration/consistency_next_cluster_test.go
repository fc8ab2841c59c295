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
func TestLinearizableReadRejectsLeaderOfNextCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 0, imdgotest.WithCacheOptions(imdgo.WithMembers(pods(1, 3)...)))
		start := func(value string) {
			for _, name := range pods(1, 3) {
				c.Start(name)
			}
			a := c.Node(pod(1)).Cache
			for _, name := range pods(1, 3) {
				ok(t, c.Node(name).Cache.WaitReady(ctx))
			}
			ok(t, a.Cluster().TransferLeadership(ctx, a.Stats().NodeID))
			ok(t, open[string, string](t, a, "m").Set(ctx, "k", value))
		}
		start("old")
		m := open[string, string](t, c.Start(pod(4)).Cache, "m")
		c.WaitReady()
		for range 50 { // the old log must be the longer one
			ok(t, m.Set(ctx, "other", ""))
		}
		for _, name := range pods(1, 3) {
			c.Kill(name)
		}
		start("new")
		if e, err := m.GetEntry(within(t, 500*time.Millisecond), "k", imdgo.Linearizable); err == nil && e.Value != "new" {
			t.Errorf("linearizable read = %q, after the write of %q was acknowledged", e.Value, "new")
		}
		time.Sleep(10 * time.Second)
	})
}
