//go:build chaos

package integration

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/monitor"
)

// A node that is demoted just as it campaigns can win the election as a non-voter. When a voter then leaves or
// dies, the leader may be the only possible successor.
func TestNonVoterLeaderPromotesItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 4, imdgotest.WithCacheOptions(imdgo.WithMaxVoters(3)))
		time.Sleep(5 * time.Second)
		nodes := c.Nodes()
		nonVoter := nodes[slices.IndexFunc(nodes, func(n *imdgotest.Node) bool {
			m, _ := findMember(t, n, n.Name)
			return m.Role == monitor.RoleNonVoter
		})]
		var campaigned atomic.Bool
		clock := c.Clock().Node(nonVoter.Name)
		failpoint.SetHook(func(point string, node any) bool {
			return point == "leader checked" && node == any(clock) && !campaigned.Swap(true)
		})
		defer failpoint.SetHook(func(string, any) bool { return false })
		time.Sleep(5 * time.Second)
		if leader := c.Leader(); leader != nonVoter {
			t.Fatalf("%s leads, want the non-voter %s", leader.Name, nonVoter.Name)
		}

		// The promotion needs three of four voters, so it commits only if the leader counts. No write helps it.
		for _, voter := range c.Followers()[:2] {
			c.Kill(voter.Name)
			time.Sleep(4 * time.Second)
		}
		ok(t, nonVoter.Cache.Set("k", "v")) // the quorum now needs the leader's vote
	})
}
