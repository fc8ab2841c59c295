package integration

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/imdgotest"
)

// lastVoterEntries is the number of entries that the last voter holds. Together they have a megabyte.
const lastVoterEntries = 100

// runLastVoter runs test while n1 is the only voter of three listed hosts, and n2 is a second into a join that takes
// the given time. A slow link stands for the time that a large cache needs.
func runLastVoter(t *testing.T, join time.Duration, test func(*testing.T, *imdgotest.Cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		c.Stop("n2")
		c.Stop("n3")
		m := mapOn[[]byte](t, c, "n1", "sessions")
		for i := range lastVoterEntries {
			ok(t, m.Set(ctx, key(i), make([]byte, 1e6/lastVoterEntries)))
		}
		c.Net().LimitBandwidth("n1", int(1e6/join.Seconds()), 0)
		c.Start("n2")
		time.Sleep(time.Second)
		test(t, c)
	})
}

// killAll ends a test whose cluster cannot converge.
func killAll(c *imdgotest.Cluster) {
	for _, n := range c.Nodes() {
		c.Kill(n.Name)
	}
}

func TestLastVoterWaitsForAJoiningNode(t *testing.T) {
	t.Parallel()
	runLastVoter(t, 5*time.Second, func(t *testing.T, c *imdgotest.Cluster) {
		c.Stop("n1")
		ok(t, waitReady(c, 5*time.Second, "n2"))
		if got := mapOn[[]byte](t, c, "n2", "sessions").Len(); got != lastVoterEntries {
			t.Errorf("the successor has %d entries, want %d", got, lastVoterEntries)
		}
	})
}

func TestLastVoterStopsWaiting(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		before func(*imdgotest.Cluster)
		limit  time.Duration
	}{
		"after ten seconds":       {func(*imdgotest.Cluster) {}, 11 * time.Second},
		"if that node crashes":    {func(c *imdgotest.Cluster) { c.Kill("n2") }, 4 * time.Second},
		"if that node is cut off": {func(c *imdgotest.Cluster) { c.Isolate("n2") }, 4 * time.Second},
		"if that node closes":     {func(c *imdgotest.Cluster) { c.Stop("n2") }, 3 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			runLastVoter(t, time.Minute, func(t *testing.T, c *imdgotest.Cluster) {
				defer killAll(c)
				test.before(c)
				wantFasterThan(t, test.limit, func() { c.Stop("n1") })
			})
		})
	}
}

// After its deadline, Leave closes the cache, which tries for one more second.
func TestLeaveOfTheLastVoterKeepsItsDeadline(t *testing.T) {
	t.Parallel()
	runLastVoter(t, time.Minute, func(t *testing.T, c *imdgotest.Cluster) {
		defer killAll(c)
		wantFasterThan(t, 3500*time.Millisecond, func() {
			wantErr(t, c.Node("n1").Cache.Leave(within(t, 2*time.Second)), context.DeadlineExceeded)
		})
	})
}
