package integration

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// makeLeader isolates successive leaders until the named node is elected. Each time, it first calls before.
func makeLeader(c *imdgotest.Cluster, name string, before func()) {
	for leader := c.Leader(); leader.Name != name; leader = c.Leader() {
		before()
		c.Isolate(leader.Name)
		c.Leader()
		c.Heal()
		c.WaitReady()
	}
}

// A restarted node's clock gains three minutes. The node can still read and write. When it leads, every
// node can write and no entry expires early.
func TestNodeWithFastClockCanWriteAndLead(t *testing.T) {
	t.Parallel()
	for how, gain := range map[string]func(c *imdgotest.Cluster, fast string){
		"drift without writes": func(c *imdgotest.Cluster, fast string) {
			c.Drift(fast, 1.0002)
			c.Advance(10 * 24 * time.Hour)
			c.Drift(fast, 1)
		},
		"jump": func(c *imdgotest.Cluster, fast string) { c.Jump(fast, 3*time.Minute) },
	} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3)
				ok(t, c.Leader().Cache.Set("before", "v"))
				fast := c.Restart(c.Followers()[0].Name)
				c.WaitReady()
				settle()
				gain(c, fast.Name)

				ok(t, fast.Cache.Set("k", "v", imdgo.TTL(time.Minute)))
				left := countdown(c, time.Minute)
				wantLinearizable(t, "k", "v", fast)
				ok(t, fast.Cache.WaitReady(ctx))
				time.Sleep(2 * time.Second)
				wantTTL(t, "k", left(), c.Nodes()...)

				makeLeader(c, fast.Name, func() {})
				for _, n := range c.Nodes() {
					ok(t, n.Cache.Set("from "+n.Name, "v"))
				}
				wantTTL(t, "k", left(), c.Nodes()...)
			})
		})
	}
}

// A node's clock jumps ahead by an hour, and the leader fails before the node receives another timestamp.
// The node is elected. Entries with a TTL of less than an hour must survive.
func TestClockJumpBeforeElectionExpiresNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		left := countdown(c, 30*time.Minute)
		ok(t, c.Leader().Cache.Set("k", "v", imdgo.TTL(30*time.Minute)))
		ok(t, c.Converged(ctx))
		fast := c.Followers()[0]
		makeLeader(c, fast.Name, func() { c.Jump(fast.Name, time.Hour) })
		ok(t, fast.Cache.Set("after", "v"))
		settle()
		wantGet(t, "k", "v", c.Nodes()...)
		if got, _ := open[string, any](t, fast.Cache, "").TTL("k"); (got - left()).Abs() > 10*time.Second {
			t.Errorf("TTL = %v, want %v", got, left())
		}
	})
}

// A follower's clock stops, and the leader fails. The new leader's clock is correct. It must not adopt the
// stopped clock, which would extend every TTL by the duration of the election.
func TestElectionPreservesTTLsDespiteStoppedClock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		previous, behind := c.Leader(), c.Followers()[0]
		left := countdown(c, time.Minute)
		ok(t, previous.Cache.Set("k", "v", imdgo.TTL(time.Minute)))
		ok(t, c.Converged(ctx))
		c.Drift(behind.Name, 0)
		c.Cut(previous.Name, behind.Name)
		ok(t, previous.Cache.Set("other", "v")) // the follower's log is now too short to win an election
		c.Isolate(previous.Name)
		next := c.Leader()
		ok(t, next.Cache.Set("after", "v"))
		wantTTL(t, "k", left(), next)
	})
}

// A node's clock jumps ahead, and the leader is isolated. The node has sent that leader a write with a
// timestamp that the next leader rejects. The write succeeds once the node has corrected its clock.
func TestWriteWithSkewedTimestampSurvivesLeaderChange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		ok(t, c.Leader().Cache.Set("k", "v", imdgo.TTL(time.Hour)))
		ok(t, c.Converged(ctx))
		leader, fast := c.Leader(), c.Followers()[0]
		c.Jump(fast.Name, time.Hour)
		c.Isolate(leader.Name)
		ok(t, fast.Cache.Set("from", fast.Name))
	})
}

// A node restarts from its data directory and is elected before it knows the cluster time, so it queries
// its peers. One of them does not respond, and the other's clock keeps advancing during the wait.
func TestRestartedLeaderPreservesTTLs(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for range 50 { // until the restarted node is elected
		elected := false
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(dir))
			left := countdown(c, time.Hour)
			previous, restarted := c.Leader(), c.Followers()[0].Name
			ok(t, previous.Cache.Set("k", 1, imdgo.TTL(time.Hour)))
			ok(t, c.Converged(ctx))
			c.Isolate(previous.Name)
			c.Kill(restarted)
			time.Sleep(3 * time.Second)
			c.Start(restarted)
			elected = c.Leader().Name == restarted
			if elected {
				wantLinearizable(t, "k", 1, c.Node(restarted))
				wantTTL(t, "k", left(), c.Node(restarted))
			}
		})
		if elected {
			return
		}
	}
	t.Error("the restarted node was never elected")
}

// The leader of a partition logs a timestamp that is an hour ahead, and cannot take it back. All deadlines would have
// passed in that partition for an hour, so the cluster must follow.
func TestClockJumpOfPartitionLeaderStopsNoWrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		fast, other := c.Followers()[0], c.Followers()[1]
		keys := manyKeys("k", 20)
		write := func(n *imdgotest.Node) *imdgo.PartitionedMap[string, int] {
			m := openPartitioned[int](t, n.Cache, "m", imdgo.TTL(5*time.Second))
			for _, key := range keys {
				ok(t, m.Set(ctx, key, 1))
			}
			return m
		}
		write(other)
		c.Jump(fast.Name, time.Hour)
		wantFasterThan(t, 2*time.Second, func() { write(other) })
		write(fast)
		write(c.Leader())

		m := write(other)
		for _, want := range []int{len(keys), 0} {
			time.Sleep(3 * time.Second)
			found, err := m.GetMany(ctx, keys...)
			wantResults(t, result(len(found), err), result(want, nil))
		}
	})
}
