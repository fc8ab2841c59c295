package integration

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// An instance that has searched in vain may still find its cluster while it closes. Neither the length of the search
// nor the seeds' refusals tell otherwise.
func TestCloseWaitsForAClusterThatWasNeverFound(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	// play makes n1 invalidate a key after two minutes without a cluster, and close. hide runs before n1 starts, and
	// reveal three seconds into its Close.
	play := func(t *testing.T, c *imdgotest.Cluster, hide, reveal func()) {
		ok(t, open[string, int](t, c.Node("n2").Cache, "m").Set(ctx, "k", 1))
		time.Sleep(time.Second)
		hide()
		cache := c.Start("n1").Cache
		m := open[string, int](t, cache, "m")
		time.Sleep(2 * time.Minute)
		ok(t, m.Invalidate(ctx, "k"))
		closed := make(chan error, 1)
		go func() { closed <- cache.Close() }()
		time.Sleep(3 * time.Second)
		reveal()
		if err := <-closed; err != nil {
			t.Error(err)
		}
		c.Kill("n1")
		c.Start("n1")
		c.WaitReady()
		_, err := open[string, int](t, c.Node("n2").Cache, "m").GetEntry(ctx, "k", imdgo.Linearizable)
		wantErr(t, err, imdgo.ErrNotFound)
	}
	t.Run("a firewall opens", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 3)
			play(t, c, func() {
				c.Stop("n1")
				c.Isolate("n1")
			}, c.Heal)
		})
	})
	t.Run("the others return with their data directories", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(t.TempDir()))
			play(t, c, func() {
				for _, n := range c.Nodes() {
					c.Stop(n.Name)
				}
			}, func() {
				c.Start("n2")
				c.Start("n3")
			})
		})
	})
	t.Run("or gives up at its timeout", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart())
			cache := c.Start("n1").Cache
			defer c.Kill("n1")
			time.Sleep(2 * time.Minute)
			ok(t, open[string, int](t, cache, "m").Invalidate(ctx, "k"))
			wantFasterThan(t, 11*time.Second, func() {
				wantErr(t, cache.Close(), imdgo.ErrTimeout, context.DeadlineExceeded)
			})
		})
	})
}
