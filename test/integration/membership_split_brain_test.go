package integration

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

// healTime is how long these tests give a cluster to recover.
const healTime = 2 * time.Minute

// All nodes use the same single seed. The seed node dies and must find the others again, both before and
// after it has been removed.
func TestOnlySeedNodeRestarts(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, downtime := range []time.Duration{0, 90 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 1)
			for _, name := range []string{"n2", "n3", "n4", "n5"} {
				c.Start(name)
			}
			c.WaitReady()
			time.Sleep(5 * time.Second)
			c.Kill("n1")
			time.Sleep(downtime)
			ok(t, c.Node("n2").Cache.Set("k", "v"))
			c.Start("n1")
			for range 10 {
				time.Sleep(time.Second)
				wantOneWritableCluster(t, c)
			}
			c.WaitReady()
			wantGet(t, "k", "v", c.Nodes()...)
		})
	}
}

// The first node has no seeds at all, and the others use it as their seed. It dies, and must find the
// others again after its restart.
func TestNodeWithoutSeedsRestarts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 0)
		c.Start("n1")
		c.Start("n2", imdgo.WithMembers("n1"))
		c.Start("n3", imdgo.WithMembers("n1"))
		c.WaitReady()
		time.Sleep(5 * time.Second)
		ok(t, c.Node("n2").Cache.Set("k", "v"))
		c.Kill("n1")
		c.Start("n1")
		time.Sleep(10 * time.Second)
		wantOneWritableCluster(t, c)
		c.WaitReady()
		wantGet(t, "k", "v", c.Nodes()...)
	})
}

// Two jobs run with the service's settings. (In this file, a job is a process that joins the cluster but is
// not one of its seeds.) They hold all entries but are non-voters, so their death has no effect.
func TestDeadJobsDoNotAffectQuorum(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*imdgotest.Cluster, string){"close": (*imdgotest.Cluster).Stop,
		"crash": (*imdgotest.Cluster).Kill} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3)
				ok(t, c.Node("n1").Cache.Set("k", "v"))
				for _, job := range []string{"job1", "job2"} {
					n := c.Start(job)
					c.WaitReady()
					wantGet(t, "k", "v", n)
					ok(t, n.Cache.Set(job, "v"))
					if role := n.Cache.Stats().Role; role != monitor.RoleNonVoter {
						t.Errorf("%s is %v, want %v", job, role, monitor.RoleNonVoter)
					}
				}
				c.Kill("job1")
				c.Kill("job2")
				time.Sleep(2 * time.Second)
				end(c, "n3")
				ok(t, c.Node("n1").Cache.Set("k", "of two"))
				c.Restart("n3")
				c.WaitReady()
				wantGet(t, "k", "of two", c.Nodes()...)
			})
		})
	}
}

// This is TestDeadJobsDoNotAffectQuorum with DNS discovery. The jobs have no DNS records.
func TestDeadJobsDoNotAffectQuorumInDNSMode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dns := new(fakeResolver)
		dns.set("shop", pod(1), pod(2), pod(3))
		c := imdgotest.NewCluster(t, 0,
			imdgotest.WithCacheOptions(imdgo.WithMembers("dns:shop"), imdgo.WithResolver(dns),
				imdgo.WithMinInstances(3)))
		for i := 1; i <= 3; i++ {
			c.Start(pod(i))
		}
		c.WaitReady()
		c.Start(pod(8))
		c.Start(pod(9))
		c.WaitReady()
		ok(t, c.Node(pod(1)).Cache.Set("k", "v"))
		c.Kill(pod(8))
		c.Kill(pod(9))
		c.Kill(pod(3))
		c.Start(pod(3))
		c.WaitReady()
		ok(t, c.Node(pod(3)).Cache.Set("k2", "v"))
		wantGet(t, "k", "v", c.Nodes()...)
	})
}

// DNS lists the pods by IP address, but they advertise host names. They are seeds nonetheless, so none of them gives up
// on the others during a network partition.
func TestPodsListedByAliasSurviveAPartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dns := new(fakeResolver)
		dns.set("shop", pods(1, 3)...)
		c := imdgotest.NewCluster(t, 0, imdgotest.WithCacheOptions(imdgo.WithMembers("dns:shop"),
			imdgo.WithResolver(dns), imdgo.WithMinInstances(3), imdgo.WithDeadMemberTimeout(15*time.Second)))
		for i, addr := range pods(1, 3) {
			name := fmt.Sprintf("node-%d.shop", i)
			dns.set(name, addr)
			c.Start(addr, imdgo.WithAdvertiseAddr(name))
		}
		c.WaitReady()
		ok(t, c.Node(pod(1)).Cache.Set("k", "v"))
		time.Sleep(2 * time.Second) // until each pod has received the health table
		c.Isolate(pod(1))
		c.Isolate(pod(2))
		time.Sleep(time.Minute)
		c.Heal()
		c.WaitReady()
		wantGet(t, "k", "v", c.Nodes()...)
	})
}

// All pods close, and a job without a DNS record keeps running. The next pods join it, at the same
// addresses or at new ones.
func TestNewPodsJoinSurvivingJob(t *testing.T) {
	t.Parallel()
	for _, next := range [][]string{{pod(1), pod(2)}, {pod(3), pod(4)}} {
		synctest.Test(t, func(t *testing.T) {
			dns := new(fakeResolver)
			dns.set("shop", pod(1), pod(2))
			c := imdgotest.NewCluster(t, 0,
				imdgotest.WithCacheOptions(imdgo.WithMembers("dns:shop"), imdgo.WithResolver(dns),
					imdgo.WithMinInstances(3)))
			c.Start(pod(1))
			c.Start(pod(2))
			c.WaitReady()
			c.Start("job")
			c.WaitReady()
			ok(t, c.Node("job").Cache.Set("k", "v"))
			c.Stop(pod(1))
			c.Stop(pod(2))
			dns.set("shop", next...)
			for _, p := range next {
				c.Start(p)
			}
			c.WaitReady()
			wantOneWritableCluster(t, c)
			wantGet(t, "k", "v", c.Nodes()...)
		})
	}
}

// slowResolver delays each response.
type slowResolver struct{ fakeResolver }

func (s *slowResolver) LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error) {
	defer time.Sleep(5 * time.Millisecond)
	return s.fakeResolver.LookupNetIP(ctx, network, host)
}

// The next pods are published in DNS more than a second after they start. Whenever they start, the job
// finds them before they bootstrap a cluster.
func TestJobFindsPodsThatArePublishedLate(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for start := time.Duration(0); start < 2*time.Second; start += 400 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			dns := new(slowResolver)
			dns.set("shop", pod(1), pod(2))
			c := imdgotest.NewCluster(t, 0,
				imdgotest.WithCacheOptions(imdgo.WithMembers("dns:shop"), imdgo.WithResolver(dns),
					imdgo.WithMinInstances(3)))
			for _, name := range []string{pod(1), pod(2), "job"} {
				c.Start(name)
			}
			c.WaitReady()
			ok(t, c.Node("job").Cache.Set("k", "v"))
			c.Stop(pod(1))
			c.Stop(pod(2))
			time.Sleep(start)
			pods := []*imdgotest.Node{c.Start(pod(3)), c.Start(pod(4))}
			time.Sleep(1200 * time.Millisecond)
			dns.set("shop", pod(3), pod(4))
			for _, n := range pods {
				ok(t, n.Cache.WaitReady(ctx))
				if _, found := n.Cache.Get("k"); !found {
					t.Errorf("pod that started %v later is ready without the job's entries", start)
				}
			}
		})
	}
}

// Each new pod starts before it is published in DNS, and eventually none of the published addresses
// responds.
func TestPodsAreReplacedFasterThanDNSUpdates(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dns := new(fakeResolver)
		dns.set("shop", pod(1), pod(2), pod(3))
		c := imdgotest.NewCluster(t, 0,
			imdgotest.WithCacheOptions(imdgo.WithMembers("dns:shop"), imdgo.WithResolver(dns),
				imdgo.WithMinInstances(3)))
		for i := 1; i <= 3; i++ {
			c.Start(pod(i))
		}
		c.WaitReady()
		ok(t, c.Node(pod(1)).Cache.Set("k", "v"))
		for i := 1; i <= 3; i++ {
			c.Start(pod(i + 3))
			c.WaitReady()
			c.Stop(pod(i))
		}
		ok(t, c.Node(pod(4)).Cache.Set("k2", "v"))
		wantGet(t, "k", "v", c.Nodes()...)
		dns.set("shop", pod(4), pod(5), pod(6))
		time.Sleep(healTime)
		if got := countVoters(c.Leader()); got != 3 {
			t.Errorf("%d of 3 pods are voters", got)
		}
		wantGet(t, "k", "v", c.Nodes()...)
	})
}

// DNS switches to the new pods in one step while the old ones are still running, so the new pods cannot
// discover them.
func TestDNSSwitchesToNewPodsInOneStep(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dns := new(fakeResolver)
		dns.set("shop", pod(1), pod(2), pod(3))
		c := imdgotest.NewCluster(t, 0,
			imdgotest.WithCacheOptions(imdgo.WithMembers("dns:shop"), imdgo.WithResolver(dns),
				imdgo.WithMinInstances(3)))
		for i := range 3 {
			c.Start(pod(i + 1))
		}
		c.WaitReady()
		ok(t, c.Node(pod(1)).Cache.Set("k", "v"))
		time.Sleep(time.Minute)
		dns.set("shop", pod(4), pod(5), pod(6))
		for i := range 3 {
			c.Start(pod(i + 4))
		}
		time.Sleep(10 * time.Second)
		c.WaitReady()
		wantOneWritableCluster(t, c)
		wantGet(t, "k", "v", c.Nodes()...)
	})
}

// A rollout stops all seed nodes and restarts them while two jobs keep running.
func TestJobsRunWhileAllSeedNodesRestart(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		c.Start("job1")
		c.Start("job2")
		c.WaitReady()
		for _, n := range []string{"n1", "n2", "n3"} {
			c.Stop(n)
		}
		for _, n := range []string{"n1", "n2", "n3"} {
			c.Start(n)
		}
		time.Sleep(healTime)
		wantOneWritableCluster(t, c)
	})
}

// restartPartitioned restarts the nodes in restart and partitions them from those in stay.
func restartPartitioned(c *imdgotest.Cluster, stay, restart []string) {
	for _, n := range restart {
		c.Kill(n)
	}
	for _, n := range restart {
		c.Start(n)
	}
	c.Partition(stay, restart)
	time.Sleep(healTime)
}

// There are seven seeds and five voters. Three voters keep running in one rack. The other four nodes, a
// majority of the seeds, restart behind a network partition.
func TestSeedMajorityRestartsBehindPartition(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 7)
		time.Sleep(3 * time.Second)
		var voters, others []string
		for _, m := range c.Node("n1").Cache.Cluster().Members() {
			name, _, _ := strings.Cut(m.Address, ":")
			if m.Role == monitor.RoleNonVoter {
				others = append(others, name)
			} else {
				voters = append(voters, name)
			}
		}
		restartPartitioned(c, voters[:3], append(voters[3:], others...))
		wantOneWritableCluster(t, c)
		c.Heal()
		c.WaitReady()
	})
}

// One seed node and two jobs keep running, while the other two seed nodes, a majority of the seeds, restart
// behind a network partition.
func TestJobsStayWithSeedMinority(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		c.Start("job1")
		c.Start("job2")
		c.WaitReady()
		restartPartitioned(c, []string{"n1", "job1", "job2"}, []string{"n2", "n3"})
		wantOneWritableCluster(t, c)
	})
}

// Two of three nodes close. The third keeps running and is isolated. The first two restart and bootstrap
// another cluster, which no rule can prevent. When the network heals, the younger cluster merges into the
// older one and reports the entries that it lost.
func TestYoungerClusterMergesIntoOlder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		time.Sleep(5 * time.Second)
		c.Stop("n2")
		c.Stop("n3")
		ok(t, c.Node("n1").Cache.Set("k", "older"))
		c.Isolate("n1")
		c.Start("n2")
		c.Start("n3")
		ok(t, c.Node("n2").Cache.WaitReady(ctx))
		ok(t, c.Node("n2").Cache.Set("k", "younger"))
		c.Heal()
		time.Sleep(20 * time.Second)
		c.WaitReady()
		wantOneWritableCluster(t, c)
		wantGet(t, "k", "older", c.Nodes()...)
		wantProblem(t, c.Node("n1"), "entries_lost", "1 entries")
	})
}

// The younger cluster holds no entries, but the merge undoes its invalidation. Monitoring must show that.
func TestMergeWithoutEntriesIsCounted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		time.Sleep(5 * time.Second)
		c.Stop("n2")
		c.Stop("n3")
		ok(t, open[string, int](t, c.Node("n1").Cache, "m").Set(ctx, "k", 1))
		c.Isolate("n1")
		c.Start("n2")
		c.Start("n3")
		ok(t, c.Node("n2").Cache.WaitReady(ctx))
		ok(t, open[string, int](t, c.Node("n2").Cache, "m").Invalidate(ctx, "k"))
		c.Heal()
		time.Sleep(20 * time.Second)
		c.WaitReady()
		const abandoned = "imdgo_clusters_abandoned_total"
		if older, younger := counter(t, c.Node("n1"), abandoned),
			counter(t, c.Node("n2"), abandoned)+counter(t, c.Node("n3"), abandoned); older != 0 || younger == 0 {
			t.Errorf("%s = %v in the older cluster and %v in the younger, want 0 and more", abandoned, older, younger)
		}
	})
}

// counter returns the value of a metric without labels.
func counter(t *testing.T, n *imdgotest.Node, name string) float64 {
	t.Helper()
	metrics := n.Cache.Cluster().Metrics()
	i := slices.IndexFunc(metrics, func(m monitor.Metric) bool { return m.Name == name })
	if i < 0 {
		t.Fatalf("%s has no metric %s", n.Name, name)
	}
	return metrics[i].Samples[0].Value
}

// All nodes start together while the seeds are being changed. Some are a majority of the old seeds, and the
// others of the new ones.
func TestDifferentSeedsBootstrapOneCluster(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, seedLists := range [][2][]string{
		{{"n1", "n2", "n3"}, {"n1", "n2", "n3", "n4", "n5"}},
		{{"n1", "n2", "n3"}, {"n2", "n3", "n4"}},
		{{"n1", "n2", "n3", "n4", "n5"}, {"n3", "n4", "n5"}},
	} {
		t.Run(fmt.Sprint(seedLists), func(t *testing.T) {
			for range rounds(20) {
				synctest.Test(t, func(t *testing.T) {
					c := imdgotest.NewCluster(t, 0)
					for _, a := range []string{"n1", "n2"} {
						for _, b := range []string{"n3", "n4", "n5"} {
							c.Delay(a, b, 20*time.Millisecond)
						}
					}
					for _, n := range []string{"n1", "n2", "n3", "n4", "n5"} {
						seeds := seedLists[0]
						if n > "n2" && slices.Contains(seedLists[1], n) || !slices.Contains(seedLists[0], n) {
							seeds = seedLists[1]
						}
						if slices.Contains(seeds, n) {
							c.Start(n, imdgo.WithMembers(seeds...))
						}
					}
					time.Sleep(time.Minute)
					wantOneWritableCluster(t, c)
				})
			}
		})
	}
}

// All nodes start together while the seeds are being changed, and a network partition splits them. Each
// half is a majority of one seed list, but knows of the other list.
func TestHalvesThatKnowBothSeedListsDoNotBootstrap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 0)
		old, next := imdgo.WithMembers("n1", "n2", "n3"), imdgo.WithMembers("n2", "n3", "n4")
		c.Partition([]string{"n1", "n2"}, []string{"n3", "n4"})
		c.Start("n1", old)
		c.Start("n2", next)
		c.Start("n3", old)
		c.Start("n4", next)
		time.Sleep(10 * time.Second)
		if all := writableClusters(t, c); len(all) > 0 {
			t.Errorf("%d clusters accept writes: %v", len(all), all)
		}
		c.Heal()
		c.WaitReady()
		wantOneWritableCluster(t, c)
	})
}

// The seeds change from a, b, c to b, c, d in a rolling restart. The voters follow the seeds, and no entry
// is lost.
func TestVotersFollowSeeds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		next := imdgo.WithMembers("n2", "n3", "n4")
		ok(t, c.Node("n1").Cache.Set("k", "v"))
		c.Start("n4", next)
		c.WaitReady()
		for _, name := range []string{"n2", "n3"} {
			c.Stop(name)
			c.Start(name, next)
			c.WaitReady()
			ok(t, c.Node(name).Cache.Set(name, "v"))
		}
		time.Sleep(10 * time.Second)
		c.Stop("n1")
		time.Sleep(10 * time.Second)
		wantGet(t, "k", "v", c.Nodes()...)
		if got := countVoters(c.Leader()); got != 3 {
			t.Errorf("%d of 3 seed nodes are voters", got)
		}
	})
}

// A node restarts with itself as the only seed. The others still use the previous seeds, and it rejoins
// them.
func TestNodeWithFewerSeedsRejoins(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		ok(t, c.Node("n1").Cache.Set("k", "v"))
		c.Stop("n1")
		c.Start("n1", imdgo.WithMembers("n1"))
		c.WaitReady()
		wantGet(t, "k", "v", c.Nodes()...)
		wantOneWritableCluster(t, c)
	})
}

// Two voters are no longer in the seeds, for example after an upgrade or a configuration change. They are
// demoted, even if one of them is the leader.
func TestVotersOutsideNewSeedsAreDemoted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 5)
		time.Sleep(3 * time.Second)
		ok(t, c.Node("n1").Cache.Set("k", "v"))
		next := imdgo.WithMembers("n1", "n2", "n3")
		for _, name := range []string{"n1", "n2", "n3"} {
			c.Stop(name)
			c.Start(name, next)
			c.WaitReady()
		}
		ok(t, c.Leader().Cache.Cluster().TransferLeadership(ctx, c.Node("n1").Cache.Stats().NodeID))
		time.Sleep(10 * time.Second)
		for _, m := range c.Node("n1").Cache.Cluster().Members() {
			if votes := m.Role != monitor.RoleNonVoter; votes != (m.Address < "n4") {
				t.Errorf("%s is %v", m.Address, m.Role)
			}
		}
		wantGet(t, "k", "v", c.Nodes()...)
	})
}

// A node has just been removed from the seeds but is still a voter. It dies permanently, and another node
// restarts before the leader has removed the dead one.
func TestVoterDiesRightAfterLeavingSeeds(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 4)
		ok(t, c.Node("n1").Cache.Set("k", "v"))
		next := imdgo.WithMembers("n1", "n2", "n3")
		for _, name := range []string{"n1", "n2", "n3"} {
			c.Stop(name)
			c.Start(name, next)
			c.WaitReady()
		}
		c.Kill("n4")
		c.Isolate("n4")
		c.Kill("n3")
		c.Start("n3", next)
		time.Sleep(healTime)
		c.WaitReady()
		wantGet(t, "k", "v", c.Nodes()...)
	})
}

// With a single seed, all nodes are voters. One dies permanently, and another service gets its address.
func TestDeadVoterAddressIsReusedByAnotherService(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 1)
		c.Start("x")
		c.WaitReady()
		ok(t, c.Node("n1").Cache.Set("k", "v"))
		settle()
		c.Kill("x")
		c.Start("x", imdgo.WithMembers("x", "y", "z"))
		time.Sleep(healTime)
		ok(t, c.Node("n1").Cache.Set("k", "alone"))
		c.Kill("x")
	})
}

// Some replicas are on nodes outside the seeds. No entry is lost when such nodes die permanently,
// one at a time.
func TestPartitionsOutliveNodesOutsideSeeds(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		c.Start("x1")
		c.Start("x2")
		c.WaitReady()
		carts, err := imdgo.OpenPartitionedMap[string, int](c.Node("x1").Cache, "carts")
		ok(t, err)
		for i := range 200 {
			ok(t, carts.Set(ctx, fmt.Sprint(i), i))
		}
		c.WaitReady()
		carts, err = imdgo.OpenPartitionedMap[string, int](c.Node("n1").Cache, "carts")
		ok(t, err)
		for _, name := range []string{"x1", "x2"} {
			c.Kill(name)
			time.Sleep(5 * time.Second)
			c.WaitReady()
		}
		if n, err := carts.Len(ctx); n != 200 || err != nil {
			t.Errorf("%d of 200 entries are left, error %v", n, err)
		}
	})
}

// n2 has left, and n3 is killed. Both restart empty at various points while n1 recovers with its entries. x
// also holds all entries but is a non-voter: it must neither recover itself nor block n1.
func TestLastVoterRecoversWhileOthersStart(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for after := time.Duration(0); after < 3*time.Second; after += 150 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 3)
			c.Start("x")
			c.WaitReady()
			ok(t, c.Node("n1").Cache.Set("k", "v"))
			settle()
			c.Stop("n2")
			c.Kill("n3")
			c.Start("n3")
			time.Sleep(after)
			c.Start("n2")
			wantOneCluster(t, c)
			wantGet(t, "k", "v", c.Nodes()...)
			if leader := c.Leader(); leader.Name == "x" {
				t.Errorf("%s is the leader but not in the seeds", leader.Name)
			}
		})
	}
}

// Half of the voters restart empty. The other half holds all writes, but recovers only with a recovery
// quorum: two of the three seed nodes must be voters of the next cluster. So the last node with entries
// accepts no writes alone, and does not bootstrap a second cluster if it is isolated at that moment.
func TestSurvivorNeedsRecoveryQuorum(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	step := 400 * time.Millisecond / time.Duration(rounds(20))
	for after := time.Duration(0); after < 400*time.Millisecond; after += step {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 3)
			ok(t, c.Leader().Cache.Set("k", "v"))
			settle()
			dead, restarted, alive := c.Followers()[0].Name, c.Followers()[1].Name, c.Leader().Name
			c.Kill(dead)
			time.Sleep(deadMemberTimeout + 5*time.Second)
			c.Kill(restarted)
			c.Start(restarted)
			time.Sleep(2*time.Second + after)
			c.Isolate(alive)
			c.Start(dead)
			c.Isolate(alive)
			time.Sleep(healTime)
			if all := writableClusters(t, c); len(all) > 1 {
				t.Errorf("isolated after %v, %d clusters accept writes: %v", after, len(all), all)
			}
			c.Heal()
			time.Sleep(healTime)
			wantOneWritableCluster(t, c)
		})
	}
}

// A majority of voters lose their state. The cluster restarts empty and reports a problem.
func TestVoterMajorityLosesState(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		m := mapOn[int](t, c, "n1", "numbers")
		before, _, err := m.SetIfAbsent(ctx, "n", 1)
		ok(t, err)
		ok(t, c.Node("n1").Cache.Set("k", "v"))
		settle()
		c.Kill("n2")
		c.Kill("n3")
		c.Start("n2")
		c.Start("n3")
		c.WaitReady()
		wantGet(t, "k", nil, c.Nodes()...)
		after, _, err := m.SetIfAbsent(ctx, "another", 1)
		ok(t, err)
		if after <= before {
			t.Errorf("version %d follows %d", after, before)
		}
		wantProblem(t, c.Node("n2"), "entries_lost", "the 2 entries")
		wantProblem(t, c.Node("n3"), "entries_lost", "WithDataDir")
		c.Stop("n2")
		c.Stop("n3")
		sleepIdle(t, time.Hour+time.Minute)
		if i := slices.IndexFunc(c.Node("n1").Cache.Cluster().Problems(),
			func(p monitor.Problem) bool { return p.Name == "entries_lost" }); i >= 0 {
			t.Error("the loss is still a problem after an hour")
		}
	})
}

// The only node that knows of a data loss restarts, as in the next rollout. The others keep reporting the
// loss for an hour.
func TestLossOutlivesTheNodeThatReportsIt(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		ok(t, c.Node("n1").Cache.Set("k", "v"))
		settle()
		c.Kill("n2")
		c.Kill("n3")
		c.Start("n2")
		c.Start("n3")
		c.WaitReady()
		wantProblem(t, c.Node("n2"), "entries_lost", "the 1 entries of this member")
		c.Stop("n1")
		c.Start("n1")
		c.WaitReady()
		for _, n := range c.Nodes() {
			wantProblem(t, n, "entries_lost", "the 1 entries of n1:6701")
		}
		sleepIdle(t, time.Hour)
		for _, p := range c.Node("n2").Cache.Cluster().Problems() {
			if p.Name == "entries_lost" {
				t.Errorf("the loss is still a problem after an hour: %s", p.Text)
			}
		}
	})
}

// All voters crash. A non-voter may have missed a deletion, so the entries survive only in data directories.
func TestAllVotersCrashBesideNonVoter(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		opts []imdgotest.Option
		want any
	}{
		"in memory":             {nil, nil},
		"with data directories": {[]imdgotest.Option{imdgotest.WithDataDirs(t.TempDir())}, "v"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3, test.opts...)
				c.Start("n4")
				c.WaitReady()
				ok(t, c.Node("n1").Cache.Set("k", "v"))
				settle()
				crashAndRestart(c, "n1", "n2", "n3")
				wantGet(t, "k", test.want, c.Nodes()...)
			})
		})
	}
}

func TestSurvivorCountsItsRecovery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 2)
		settle()
		crashAndRestart(c, "n1")
		if n := counter(t, c.Node("n2"), "imdgo_cluster_recoveries_total"); n != 1 {
			t.Errorf("n2 counts %v recoveries, want 1", n)
		}
	})
}

// WaitReady explains why there is no cluster yet.
func TestWaitReadyNamesRespondingNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 5, imdgotest.WithManualStart())
		c.Start("n1")
		c.Start("n2")
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		err := c.Node("n1").Cache.WaitReady(ctx)
		for _, want := range []string{`"n5:6701"`, `only ["n1:6701" "n2:6701"] of`, "requires 3 seeds"} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("error does not contain %s: %v", want, err)
			}
		}
		c.Start("n3")
		c.WaitReady()
	})
}

// A machine dies during a rollout, and the remaining nodes restart gracefully. The rollout completes
// without the dead machine.
func TestMachineDiesDuringADeployment(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		ok(t, c.Node("n1").Cache.Set("k", "v"))
		settle()
		c.Kill("n1")
		c.Isolate("n1")
		time.Sleep(5 * time.Second)
		for _, name := range []string{"n2", "n3"} {
			c.Stop(name)
			c.Start(name)
			c.WaitReady()
			ok(t, c.Node(name).Cache.Set(name, "v"))
		}
		wantGet(t, "k", "v", c.Nodes()...)
	})
}

// n1 has left, and n2's machine dies permanently. n3 holds all entries and recovers together with n1.
func TestVoterDiesWhileAnotherIsDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		ok(t, c.Node("n3").Cache.Set("k", "v"))
		settle()
		c.Stop("n1")
		c.Kill("n2")
		c.Isolate("n2")
		c.Start("n1")
		time.Sleep(healTime)
		c.WaitReady()
		wantGet(t, "k", "v", c.Nodes()...)
	})
}

// The only seed node recovers if the machine of a voting job dies.
func TestSeedNodeRecoversAfterVotingJobDies(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 1)
		c.Start("job")
		c.WaitReady()
		ok(t, c.Node("n1").Cache.Set("k", "v"))
		settle()
		blackhole(c, "job")
		time.Sleep(healTime)
		c.WaitReady()
		ok(t, c.Node("n1").Cache.Set("k2", "v"))
		wantGet(t, "k", "v", c.Nodes()...)
	})
}

// A machine dies during a rollout, and the leader is the next node to restart. Its successor had contact
// with the dead node earlier, and must not conclude from that contact that the node is alive.
func TestLeaderRestartsAfterAMachineHasDied(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		time.Sleep(5 * time.Second)
		leader, dead := c.Leader().Name, c.Followers()[0].Name
		ok(t, c.Node(leader).Cache.Set("k", "v"))
		c.Isolate(dead)
		time.Sleep(5 * time.Second)
		c.Stop(leader)
		c.Start(leader)
		c.Isolate(dead)
		ok(t, c.Node(leader).Cache.WaitReady(ctx))
		wantGet(t, "k", "v", c.Node(leader))
		c.Heal()
		c.WaitReady()
	})
}

// One of two machines dies permanently. Reads continue, and writes resume once the replacement is running.
func TestOneOfTwoMachinesDies(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 2)
		ok(t, c.Node("n1").Cache.Set("k", "v"))
		settle()
		c.Kill("n2")
		c.Isolate("n2")
		time.Sleep(3 * time.Minute)
		wantGet(t, "k", "v", c.Node("n1"))
		ok(t, c.Node("n1").Cache.Readable())
		c.Heal()
		c.Start("n2")
		c.WaitReady()
		ok(t, c.Node("n1").Cache.Set("k2", "v"))
		wantGet(t, "k", "v", c.Nodes()...)
	})
}

// The problem tells the operator what to do when too many voters are missing. Nothing is lost unless a
// majority of voters have lost their state.
func TestQuorumLostProblemGivesAdvice(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		nodes, missing int
		durable        bool
		want           string
	}{
		{nodes: 2, missing: 1, want: "nothing is lost. With a third"},
		{nodes: 2, missing: 1, want: "With a third member, writes continue"},
		{nodes: 3, missing: 2, want: "the cache restarts empty"},
		{nodes: 3, missing: 2, durable: true, want: "nothing is lost"},
		{nodes: 4, missing: 2, want: "nothing is lost"},
	} {
		t.Run(fmt.Sprintf("%+v", test), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var opts []imdgotest.Option
				if test.durable {
					opts = append(opts, imdgotest.WithDataDirs(t.TempDir()))
				}
				c := imdgotest.NewCluster(t, test.nodes, opts...)
				time.Sleep(5 * time.Second)
				for i := range test.missing {
					c.Kill(fmt.Sprint("n", test.nodes-i))
				}
				wantProblem(t, c.Node("n1"), "quorum_lost", test.want)
			})
		})
	}
}

// The peers of n1 crash at various points of the first bootstrap. A cluster that never had a leader has lost nothing.
func TestInterruptedBootstrapIsNoLoss(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for after := time.Duration(0); after < 400*time.Millisecond; after += 10 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart())
			for i, name := range threeNodes {
				c.Delay(name, threeNodes[(i+1)%3], 10*time.Millisecond)
				c.Start(name)
			}
			time.Sleep(after)
			c.Kill("n2")
			c.Kill("n3")
			time.Sleep(time.Second)
			committed := counter(t, c.Node("n1"), "imdgo_raft_commit_index") > 0
			c.Start("n2")
			c.Start("n3")
			c.WaitReady()
			if n := counter(t, c.Node("n1"), "imdgo_clusters_abandoned_total"); n > 0 && !committed {
				t.Errorf("after a crash at %v, n1 counts %v abandoned clusters, want 0", after, n)
			}
		})
	}
}
