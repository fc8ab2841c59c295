package integration

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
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
		slowLinks(c, 5*time.Millisecond) // or the successor's first heartbeat would arrive with its request for a vote
		m := mapOn[int](t, c, slow.Name, "m")
		ok(t, m.Set(ctx, "k", 1))
		time.Sleep(50 * time.Millisecond) // the followers have the same log, so the first candidate wins
		term := slow.Cache.Stats().Term

		for _, n := range c.Followers() {
			c.Delay(slow.Name, n.Name, 800*time.Millisecond)
		}
		time.Sleep(400 * time.Millisecond) // the next entry reaches the followers only after their election
		wantErr(t, m.Set(within(t, 100*time.Millisecond), "k", 2), imdgo.ErrUnknownOutcome)
		time.Sleep(3 * time.Second)
		leader := c.Leader()
		if elections := leader.Cache.Stats().Term - term; leader == slow || elections != 1 {
			t.Errorf("%s leads after %d elections, want one that replaces %s", leader.Name, elections, slow.Name)
		}
	})
}
