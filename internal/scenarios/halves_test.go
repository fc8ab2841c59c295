package scenarios

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testtier"
)

// The list n1, n2, n3 is being changed to n2, n3, n4, and four nodes vote for a moment. Then the
// network separates the nodes with the old list from those with the new one. Each half has a
// majority of its own list.
func TestHalvesWithDifferentListsDoNotBothGoOn(t *testing.T) {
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
			time.Sleep(healed)
			if all := writers(t, c); len(all) > 1 {
				t.Errorf("cut after %v, %d clusters take writes: %v", after, len(all), all)
			}
		})
	}
}
