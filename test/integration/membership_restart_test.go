package integration

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

// A killed node loses its state. It returns as a new member and receives a snapshot.
func TestKilledNodeReturnsAndCatchesUp(t *testing.T) {
	t.Parallel()
	for _, role := range []monitor.Role{monitor.RoleLeader, monitor.RoleFollower} {
		t.Run(role.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3)
				victim, other := c.Leader(), c.Followers()[0]
				if role == monitor.RoleFollower {
					victim, other = other, victim
				}
				left := countdown(c, time.Hour)
				ok(t, victim.Cache.Set("a", "old", imdgo.TTL(time.Hour)))
				ok(t, other.Cache.Set("b", "old"))
				ok(t, other.Cache.Set("c", "old"))
				c.Kill(victim.Name)
				wantLinearizable(t, "a", "old", c.Leader())
				ok(t, other.Cache.Set("b", "new"))
				ok(t, other.Cache.Delete("c"))
				victim = c.Start(victim.Name)
				c.WaitReady()
				wantGet(t, "a", "old", victim)
				wantGet(t, "b", "new", victim)
				wantGet(t, "c", nil, victim)
				wantTTL(t, "a", left(), victim)
				eventually(t, "the node is a voter", func() bool {
					return victim.Cache.Stats().Role == monitor.RoleFollower
				})
				for range 2 {
					c.Restart(c.Leader().Name)
					c.WaitReady()
					ok(t, c.Restart(victim.Name).Cache.Set("d", "new"))
					c.WaitReady()
				}
				for key, want := range map[string]any{"a": "old", "b": "new", "c": nil, "d": "new"} {
					wantLinearizable(t, key, want, c.Node(victim.Name))
				}
			})
		})
	}
}

// Two of three nodes lose their state, so the three bootstrap a new cluster, which knows no map options. A
// map that is open on the third node resends its options.
func TestOpenMapSendsItsOptionsToANewCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		m := open[string, int](t, c.Node("n1").Cache, "m", imdgo.TTL(5*time.Second))
		ok(t, m.Set(ctx, "before", 1))
		c.Kill("n2")
		c.Kill("n3")
		c.Start("n2")
		c.Start("n3")
		c.WaitReady()
		if _, found := m.Get("before"); found {
			t.Error("old entry still exists: no new cluster was bootstrapped")
		}
		ok(t, m.Set(ctx, "after", 1))
		if ttl, found := m.TTL("after"); !found || ttl <= 0 || ttl > 5*time.Second {
			t.Errorf("TTL %v, %v", ttl, found)
		}
	})
}

// A and B acknowledge a write while C is isolated. B restarts and loses its state. A is isolated, and C
// returns. C still counts B as a voter, and a Raft node with an empty log votes for any candidate. If B
// voted, C would become leader and the write would be lost.
func TestRestartedNodeDoesNotVoteUnderOldIdentity(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		a, followers := c.Leader(), c.Followers()
		b, late := followers[0], followers[1]
		c.Isolate(late.Name)
		ok(t, a.Cache.Set("k", "acknowledged"))
		c.Kill(b.Name)
		c.Partition([]string{a.Name}, []string{b.Name, late.Name})
		b = c.Start(b.Name)
		// This takes longer than both an election and a bootstrap.
		for range 20 {
			short, cancel := context.WithTimeout(ctx, 3*time.Second)
			err := open[string, string](t, late.Cache, "other").Set(short, "k", "of a cluster without the write")
			cancel()
			if err == nil {
				t.Fatal("a node that lost its state voted for a leader")
			}
		}
		if _, found := b.Cache.Get("k"); found {
			t.Error("a restarted node has an old entry")
		}
		c.Heal()
		c.WaitReady()
		for _, n := range c.Nodes() {
			if v, _ := n.Cache.Get("k"); v != "acknowledged" {
				t.Errorf("%s: Get = %v, want the acknowledged write", n.Name, v)
			}
		}
	})
}

// Under continuous writes, a distant node never holds all committed entries. It must be promoted anyway.
func TestDistantNodeIsPromotedDuringWrites(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, distance := range []time.Duration{3 * time.Millisecond, 10 * time.Millisecond, 30 * time.Millisecond} {
		t.Run(distance.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3)
				leader, near, distant := c.Leader(), c.Followers()[0].Name, c.Followers()[1].Name
				c.Delay(leader.Name, near, 500*time.Microsecond)
				c.Delay(leader.Name, distant, distance)
				busy := mapOn[int](t, c, leader.Name, "busy")
				stop := make(chan struct{})
				var writing sync.WaitGroup
				defer writing.Wait()
				defer close(stop)
				for i := range 4 {
					writing.Go(func() {
						for ; ; i++ {
							select {
							case <-stop:
								return
							default:
								_ = busy.Set(ctx, "k", i) // the result does not matter
							}
						}
					})
				}
				c.Restart(distant)
				short, cancel := context.WithTimeout(ctx, 5*time.Second)
				defer cancel()
				ok(t, c.Node(distant).Cache.WaitReady(short))
			})
		})
	}
}

// Two of three nodes lose their state and bootstrap a new cluster. The third node holds a version from the
// previous cluster. No entry in the new cluster carries that version, so its conditional write cannot overwrite
// a value that it has never seen.
func TestVersionsIncreaseAfterMajorityLosesState(t *testing.T) {
	t.Parallel()
	for clocks, skew := range map[string]time.Duration{"accurate": 0, "two days behind": -48 * time.Hour} {
		t.Run(clocks, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3)
				survivor := mapOn[string](t, c, "n1", "m")
				ok(t, survivor.Set(ctx, "k", "old"))
				old, err := survivor.GetEntry(ctx, "k")
				ok(t, err)
				for _, name := range []string{"n2", "n3"} {
					c.Kill(name)
					c.Skew(name, skew)
				}
				c.Start("n2")
				c.Start("n3")
				c.WaitReady()

				ok(t, mapOn[string](t, c, "n2", "m").Set(ctx, "k", "new"))
				now, stored, err := survivor.SetIfVersion(ctx, "k", old.Version, "overwritten")
				wantApplied(t, "SetIfVersion with a version of the previous cluster", stored, err, false)
				if now <= old.Version {
					t.Errorf("the new cluster has version %d after version %d", now, old.Version)
				}
			})
		})
	}
}

// A node restarts while its peers still point to an unresponsive leader. It must join as soon as there is a
// new leader, although on a real network a dial to an unresponsive address takes two minutes.
func TestJoiningNodeAbandonsUnresponsiveLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 5)
		joiner := c.Followers()[0].Name
		c.Isolate(c.Leader().Name)
		n := c.Restart(joiner)
		short, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		ok(t, n.Cache.WaitReady(short))
	})
}

// A node restarts, and the leader adds it as a new member but loses leadership before it has removed the
// previous incarnation. Later, another node dies. The dead incarnation must not count as a missing voter,
// so the other two nodes keep their quorum.
func TestInterruptedReplacementLeavesNoDeadVoter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		leader, others := c.Leader(), c.Followers()
		restarted, other := others[0].Name, others[1].Name
		c.Delay(leader.Name, other, 20*time.Millisecond)
		c.Restart(restarted)
		eventually(t, "the restarted node is a non-voter", func() bool {
			return c.Node(restarted).Cache.Stats().Role == monitor.RoleNonVoter
		})
		c.Cut(leader.Name, other)
		time.Sleep(5 * time.Second)
		c.Heal()
		c.WaitReady()
		c.Kill(other)
		ok(t, c.Node(restarted).Cache.Set("k", 1))
	})
}

// promoteUnknownTo starts a node and, once it has been promoted, isolates late before late learns of the
// promotion.
func promoteUnknownTo(t *testing.T, c *imdgotest.Cluster, leader, name, late string) {
	t.Helper()
	c.Delay(leader, late, 100*time.Millisecond) // more could cost the leader its lease, if late is the only other voter
	c.Start(name)
	eventually(t, "the started node is a voter", func() bool {
		return c.Node(name).Cache.Stats().Role == monitor.RoleFollower
	})
	c.Isolate(late)
	c.Reset(leader, late) // drops the log entry in flight
	c.Delay(leader, late, 0)
}

// A restarted node is promoted, and the leader dies. The third node does not know of the promotion yet, but
// votes for the restarted node anyway.
func TestNewVoterIsElectedByNodeUnawareOfPromotion(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		leader, restarted, late := c.Leader().Name, c.Followers()[0].Name, c.Followers()[1].Name
		ok(t, c.Leader().Cache.Set("k", 1))
		c.Kill(restarted)
		promoteUnknownTo(t, c, leader, restarted, late)
		c.Kill(leader)
		c.Heal()
		wantLinearizable(t, "k", 1, c.Leader())
	})
}

// A node leaves and rejoins, and the leader loses its data. The third node neither knows of the rejoin nor
// can reach that node. It must not conclude that a majority has lost its data.
func TestNodeWithStaleConfigurationKeepsItsData(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		leader, rejoined, late := c.Leader().Name, c.Followers()[0].Name, c.Followers()[1].Name
		ok(t, c.Leader().Cache.Set("k", 1))
		c.Stop(rejoined)
		settle()
		promoteUnknownTo(t, c, leader, rejoined, late)
		time.Sleep(40 * time.Second)
		c.Restart(leader)
		c.Heal()
		c.Cut(rejoined, late)
		time.Sleep(10 * time.Second)
		c.Heal()
		c.WaitReady()
		wantLinearizable(t, "k", 1, c.Leader())
	})
}
