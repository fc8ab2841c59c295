package integration

import (
	"testing"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

func TestAnyNodeTransfersLeadershipToAnyNode(t *testing.T) {
	testtier.Long(t)
	forEachStorage(t, func(t *testing.T, opts ...imdgotest.Option) {
		c := imdgotest.NewCluster(t, 3, opts...)
		c.WaitReady()
		for _, caller := range c.Nodes() {
			for _, next := range c.Nodes() {
				ok(t, caller.Cache.Cluster().TransferLeadership(ctx, next.Name))
				if s := caller.Cache.Stats(); s.Leader != nodeID(next) {
					t.Errorf("%s reports leader %s, want %s", caller.Name, s.Leader, nodeID(next))
				}
				ok(t, next.Cache.Set("k", next.Name))
			}
			before := caller.Cache.Stats().Leader
			ok(t, caller.Cache.Cluster().TransferLeadership(ctx, ""))
			if now := caller.Cache.Stats().Leader; now == before || now == "" {
				t.Errorf("leader was %s and is now %q, want a different one", before, now)
			}
			wantErr(t, caller.Cache.Cluster().TransferLeadership(ctx, "n9"), imdgo.ErrRejected)
		}
	})
}

func TestRemoveRejectsLiveMembers(t *testing.T) {
	t.Parallel()
	forEachStorage(t, func(t *testing.T, opts ...imdgotest.Option) {
		c := imdgotest.NewCluster(t, 3, opts...)
		c.WaitReady()
		dead, alive := c.Followers()[0], c.Followers()[1]
		for _, caller := range c.Nodes() {
			wantErr(t, caller.Cache.Cluster().Remove(ctx, alive.Name), imdgo.ErrRejected)
			wantErr(t, caller.Cache.Cluster().Remove(ctx, nodeID(c.Leader())), imdgo.ErrRejected)
			wantErr(t, caller.Cache.Cluster().Remove(ctx, "n9"), imdgo.ErrRejected)
		}
		gone := nodeID(dead)
		c.Kill(dead.Name)
		ok(t, alive.Cache.Cluster().Remove(ctx, gone))
		eventually(t, "there are two members", func() bool { return len(alive.Cache.Cluster().Members()) == 2 })
		c.Start(dead.Name)
		c.WaitReady()
		if got := countVoters(c.Leader()); got != 3 {
			t.Errorf("after the node has come back, there are %d voters, want 3", got)
		}
	})
}
