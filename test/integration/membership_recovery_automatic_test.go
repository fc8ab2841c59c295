package integration

import (
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// These are regression tests for scenarios that led to split brain, lost entries, or a cluster that did not
// heal.

// One of three nodes dies and is removed, and another is killed. Both restart together, empty. They are a
// majority of the seeds, but only the third node holds the data.
func TestEmptyMajorityWaitsForSurvivor(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		ok(t, c.Leader().Cache.Set("k", "v"))
		dead, restarted := c.Followers()[0].Name, c.Followers()[1].Name
		c.Kill(dead)
		time.Sleep(deadMemberTimeout + 5*time.Second)
		c.Kill(restarted)
		c.Start(dead)
		c.Start(restarted)
		wantOneCluster(t, c)
		wantGet(t, "k", "v", c.Nodes()...)
	})
}

// Two of three nodes restart empty, and the node that holds the data is isolated. The empty nodes must not
// wait for it forever, and it must join them when it returns.
func TestSurvivorJoinsMajorityThatBootstrappedWithoutIt(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		dead, restarted, alive := c.Followers()[0].Name, c.Followers()[1].Name, c.Leader().Name
		c.Kill(dead)
		time.Sleep(deadMemberTimeout + 5*time.Second)
		c.Isolate(alive)
		c.Kill(restarted)
		c.Start(dead)
		c.Start(restarted)
		time.Sleep(10 * time.Second)
		c.Heal()
		time.Sleep(time.Minute)
		wantOneCluster(t, c)
	})
}

// A node is isolated and removed. It returns with its stale voter configuration while the leader restarts
// empty. Only the third node holds all writes.
func TestRemovedNodeReturnsWhileLeaderRestarts(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		cut, restarted := c.Followers()[0].Name, c.Leader().Name
		c.Isolate(cut)
		time.Sleep(deadMemberTimeout + 5*time.Second)
		ok(t, c.Node(restarted).Cache.Set("k", "v"))
		settle()
		c.Kill(restarted)
		c.Heal()
		c.Start(restarted)
		time.Sleep(time.Minute)
		wantOneCluster(t, c)
		wantGet(t, "k", "v", c.Nodes()...)
	})
}

// Two of four voters lose their data. The link between the other two breaks during a request between them.
// Neither may recover alone.
func TestSurvivorsRecoverTogether(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for at := 2 * time.Second; at < 6*time.Second; at += 800 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 4)
			behind, newer := c.Followers()[0].Name, c.Followers()[1].Name
			c.Isolate(behind)
			ok(t, c.Leader().Cache.Set("k", "v"))
			settle()
			var lost []string
			for _, n := range c.Nodes() {
				if n.Name != behind && n.Name != newer {
					lost = append(lost, n.Name)
					c.Kill(n.Name)
				}
			}
			c.Heal()
			c.Delay(behind, newer, 100*time.Millisecond)
			for _, n := range lost {
				c.Start(n)
			}
			time.Sleep(at)
			c.Cut(behind, newer)
			time.Sleep(6 * time.Second)
			c.Heal()
			time.Sleep(15 * time.Second)
			wantOneCluster(t, c)
			wantGet(t, "k", "v", c.Nodes()...)
		})
	}
}

// Two of five voters die, including the leader. The next leader runs with a smaller WithMaxVoters, but must not
// demote a live node.
func TestNoDemotionWhileVoterIsDead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 5)
		for _, n := range c.Nodes() { // a rollout lowers the limit but does not finish
			if n != c.Leader() && n.Name != "n5" {
				c.Stop(n.Name)
				c.Start(n.Name, imdgo.WithMaxVoters(3))
				c.WaitReady()
			}
		}
		dead := []string{"n5", c.Leader().Name}
		if dead[1] == "n5" {
			dead[0] = c.Followers()[0].Name
		}
		c.Kill(dead[0])
		c.Kill(dead[1])
		time.Sleep(20 * time.Second)
		ok(t, c.Nodes()[0].Cache.Set("k", "v"))
		c.Start(dead[0])
		c.Start(dead[1])
		c.WaitReady()
	})
}

// A node can reach only one peer, which follows the leader of a healthy majority.
func TestRecoverIsRejectedIfPeerHasLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 5)
		time.Sleep(2 * time.Second)
		cut, peer := c.Followers()[0], c.Followers()[1]
		for _, n := range c.Nodes() {
			if n != cut && n != peer {
				c.Cut(cut.Name, n.Name)
			}
		}
		wantErr(t, cut.Cache.Cluster().Recover(ctx), imdgo.ErrRejected)
		c.Heal()
	})
}

// n5 is dead, and n3 and n4 are partitioned away. n1 recovers with the consent of n2, and then the network
// heals. n2 must not give the old cluster a majority.
func TestNodeThatAgreedToRecoveryLeavesOldCluster(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for after := time.Duration(0); after < 120*time.Millisecond; after += 20 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 5)
			ok(t, c.Leader().Cache.Set("k", "v"))
			settle()
			c.Kill("n5")
			c.Partition([]string{"n1", "n2"}, []string{"n3", "n4"})
			time.Sleep(10 * time.Second)
			ok(t, c.Node("n1").Cache.Cluster().Recover(ctx))
			time.Sleep(after)
			c.Heal()
			time.Sleep(15 * time.Second)
			wantOneCluster(t, c)
			c.Start("n5")
			c.WaitReady()
		})
	}
}

// An operator forces recovery on one isolated node of five, while the others keep running. They must keep
// their data when they later are leaderless for a few seconds.
func TestMajorityIsNotReplaced(t *testing.T) {
	testtier.Long(t)
	forEachStorage(t, func(t *testing.T, opts ...imdgotest.Option) {
		c := imdgotest.NewCluster(t, 5, opts...)
		c.Isolate("n1")
		time.Sleep(10 * time.Second)
		ok(t, c.Node("n1").Cache.Cluster().Recover(ctx))
		c.Heal()
		time.Sleep(30 * time.Second)
		majority := []*imdgotest.Node{c.Node("n2"), c.Node("n3"), c.Node("n4"), c.Node("n5")}
		ok(t, majority[0].Cache.Set("k", "v"))
		c.Partition([]string{"n1", "n2", "n3"}, []string{"n4", "n5"})
		time.Sleep(8 * time.Second)
		c.Heal()
		time.Sleep(20 * time.Second)
		wantGet(t, "k", "v", majority...)
		c.Leave("n1")
		c.Start("n1")
		c.WaitReady()
	})
}

// blackhole kills a pod and drops all traffic to it, so that connections are not even refused.
func blackhole(c *imdgotest.Cluster, name string) {
	c.Kill(name)
	c.Isolate(name)
}

// Two of three pods die together and are replaced by pods with new addresses.
func TestReplacementPodsJoinSurvivor(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dns := new(fakeResolver)
		dns.set("imdgo", pod(1), pod(2), pod(3))
		c := imdgotest.NewCluster(t, 0,
			imdgotest.WithCacheOptions(imdgo.WithMembers("dns:imdgo"), imdgo.WithResolver(dns),
				imdgo.WithMinInstances(3)))
		for i := range 3 {
			c.Start(pod(i + 1))
		}
		c.WaitReady()
		blackhole(c, pod(1))
		blackhole(c, pod(2))
		dns.set("imdgo", pod(3), pod(4), pod(5))
		c.Start(pod(4))
		c.Start(pod(5))
		time.Sleep(deadMemberTimeout + time.Minute)
		wantOneCluster(t, c)
	})
}

// There are five pods and a bootstrap quorum of 3. Pod 1 bootstraps with pods 2 and 3, and then loses its
// links to all pods but pod 3. For a minute, DNS does not list pod 3 to the other pods. They must not
// conclude that pod 3 does not exist.
func TestPodMissingFromDNSKeepsPromise(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for ms := 200; ms < 240; ms += 10 {
		t.Run(fmt.Sprint(ms), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				first, others := new(fakeResolver), new(fakeResolver)
				first.set("imdgo", pod(1), pod(2), pod(3))
				others.set("imdgo", pod(1), pod(2))
				c := imdgotest.NewCluster(t, 0, imdgotest.WithCacheOptions(imdgo.WithMembers("dns:imdgo"),
					imdgo.WithResolver(others), imdgo.WithMinInstances(5)))
				for _, link := range [][2]int{{1, 2}, {1, 3}, {2, 3}} {
					c.Delay(pod(link[0]), pod(link[1]), 20*time.Millisecond)
				}
				c.Start(pod(1), imdgo.WithResolver(first))
				c.Start(pod(2))
				c.Start(pod(3))
				time.Sleep(time.Duration(ms) * time.Millisecond)
				for _, i := range []int{2, 4, 5} {
					c.Cut(pod(1), pod(i))
				}
				others.set("imdgo", pod(1), pod(2), pod(4), pod(5))
				c.Start(pod(4))
				c.Start(pod(5))
				time.Sleep(time.Minute)
				for _, dns := range []*fakeResolver{first, others} {
					dns.set("imdgo", pod(1), pod(2), pod(3), pod(4), pod(5))
				}
				c.Heal()
				time.Sleep(time.Minute)
				wantOneCluster(t, c)
			})
		})
	}
}

// The seeds are being changed from n1, n2, n3 to n2, n3, n4, so there are briefly four voters. A network
// partition then separates the nodes with the old seeds from those with the new ones. Each half is a
// majority of its own seeds.
func TestHalvesWithDifferentSeedsDoNotBothRecover(t *testing.T) {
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
			time.Sleep(healTime)
			if all := writableClusters(t, c); len(all) > 1 {
				t.Errorf("partitioned after %v, %d clusters accept writes: %v", after, len(all), all)
			}
		})
	}
}

// Two of four voters crash before they vote for the node that bootstrapped the cluster. The third voter has
// voted, so it belongs to the cluster, but its log is empty. It must not block the next bootstrap.
func TestClusterRecoversFromQuorumLossBeforeFirstElection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log lockedBuffer
		c := imdgotest.NewCluster(t, 4, imdgotest.WithManualStart(),
			imdgotest.WithCacheOptions(imdgo.WithLogger(slog.New(slog.NewTextHandler(&log, nil)))))
		near, late := []string{"n1", "n2"}, []string{"n3", "n4"}
		for i := range 4 {
			c.Delay(near[i/2], late[i%2], 20*time.Millisecond)
		}
		for _, name := range slices.Concat(near, late) {
			c.Start(name)
		}
		for log.count("event=cluster_bootstrapped") == 0 {
			time.Sleep(time.Millisecond)
		}
		if log.count(`members="n3`)+log.count(`members="n4`) > 0 { // the bootstrapping node is listed first
			late = near
		}
		time.Sleep(5 * time.Millisecond) // the near node has voted, and the other requests are in flight
		for _, name := range late {
			c.Kill(name)
		}
		for _, name := range late {
			c.Start(name)
		}
		c.WaitReady()
		if log.count("event=quorum_lost") == 0 {
			t.Errorf("the cluster has not lost its quorum:\n%s", &log)
		}
	})
}
