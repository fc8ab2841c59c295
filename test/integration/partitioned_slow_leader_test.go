package integration

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/imdgotest"
)

// The followers replace a leader whose links have turned slow. That leader has the longest log, so it denies the vote
// when the request finally arrives. If it campaigned then, it would depose its successor. The third leader would need
// another second to notice the slow node, and that node's partitions would be unavailable for more than 3 s.
func TestSlowLeaderDoesNotDeposeItsSuccessor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		slow := c.Nodes()[0] // the smallest ID is the first to campaign
		ok(t, slow.Cache.Cluster().TransferLeadership(ctx, nodeAddr(slow.Cache)))
		c.WaitReady()
		m := mapOn[int](t, c, slow.Name, "m")
		ok(t, m.Set(ctx, "k", 1))
		synctest.Wait() // the followers have the same log, so the first candidate wins
		term := slow.Cache.Stats().Term

		for _, n := range c.Followers() {
			c.Delay(slow.Name, n.Name, 600*time.Millisecond)
		}
		ok(t, m.Set(ctx, "k", 2))
		time.Sleep(3 * time.Second)
		leader := c.Leader()
		if elections := leader.Cache.Stats().Term - term; leader == slow || elections != 1 {
			t.Errorf("%s leads after %d elections, want one that replaces %s", leader.Name, elections, slow.Name)
		}
	})
}
