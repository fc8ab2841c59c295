package integration

import (
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// Two of four voters crash, and the name b moves to the node that has been c. That node holds the last replicas of some
// partitions, and needs its new name to join the recovered cluster.
func TestSurvivorKeepsItsReplicasUnderANewName(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "memory", func(t *testing.T, c *namedCluster) {
		c.dns.set("d", pod(4))
		for _, at := range pods(1, 4) {
			c.Start(at, imdgo.WithMembers("a,b,c,d"), imdgo.WithReplicationFactor(3))
		}
		c.store()
		a := c.Node(pod(1)).Cache
		carts := openPartitioned[int](t, a, "carts", imdgo.NoEviction)
		ok(t, carts.SetMany(ctx, valuesFor(manyKeys("", 100), 1)))
		time.Sleep(10 * time.Second)
		c.Kill(pod(2))
		c.Kill(pod(4))
		time.Sleep(8 * time.Second)
		ok(t, a.Cluster().Recover(ctx))
		c.point(1, 3, 9)
		time.Sleep(time.Minute)
		c.wantHealed()
		n, err := carts.Len(ctx)
		wantResults(t, result(n, err), "100 <nil>", nodeAddr(c.Node(pod(3)).Cache), "b:6701")
	})
}
