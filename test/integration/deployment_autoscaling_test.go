package integration

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

func TestPodsThatStartPartitionedFormAtMostOneCluster(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, tt := range []struct {
		name     string
		sides    [][]string
		clusters int
	}{
		{"16 and 14", [][]string{pods(1, 14), pods(15, 30)}, 1},
		{"halves", [][]string{pods(1, 15), pods(16, 30)}, 0},
		{"thirds", [][]string{pods(1, 10), pods(11, 20), pods(21, 30)}, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if tt.clusters == 0 {
				testtier.Long(t)
			}
			synctest.Test(t, func(t *testing.T) {
				a := newAutoscaled(t)
				a.list(30)
				a.Partition(tt.sides...)
				a.start(pods(1, 30))
				wantNotReady(t, a.Node(pod(1)), "bootstrapping requires 16 seeds")
				a.wantBootstraps(t, tt.clusters)
				a.Heal()
				wantOneCluster(t, a.Cluster)
				a.wantBootstraps(t, 1)
			})
		})
	}
}

// The pods that close include all voters, and they close at the same time. With a network latency, the leader
// needs several seconds to remove them.
func TestScalingFrom3To30AndBackKeepsEntries(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAutoscaled(t)
		for _, n := range []int{3, 5} {
			a.list(n)
			a.start(pods(len(a.Nodes())+1, n))
			a.WaitReady()
		}
		a.list(30)
		a.start(pods(28, 30))
		a.WaitReady()

		writer, done, written := a.Node(pod(30)).Cache, make(chan struct{}), 0
		var writing sync.WaitGroup
		writing.Go(func() {
			for ; ; written++ {
				select {
				case <-done:
					return
				case <-time.After(20 * time.Millisecond):
				}
				if err := writer.Set(fmt.Sprint(written), "v"); err != nil {
					t.Errorf("write %d: %v", written, err)
					return
				}
			}
		})
		a.start(pods(6, 27))
		a.WaitReady()
		for i, from := range pods(1, 30) {
			for _, to := range pods(1, i) {
				a.Delay(from, to, 15*time.Millisecond)
			}
		}
		time.Sleep(2 * time.Second)
		var closing sync.WaitGroup
		for _, name := range pods(1, 27) {
			closing.Go(func() { a.Stop(name) })
		}
		closing.Wait()
		a.dns.set("shop", pods(28, 30)...)
		time.Sleep(2 * time.Second)
		close(done)
		writing.Wait()

		ok(t, a.Converged(ctx))
		for i := range written {
			wantGet(t, fmt.Sprint(i), "v", a.Nodes()...)
		}
		if voters, members := countVoters(a.Leader()), a.Leader().Cache.Cluster().Members(); voters != 3 ||
			len(members) != 3 {
			t.Errorf("%d of %d members vote, want 3 of 3", voters, len(members))
		}
		a.wantBootstraps(t, 1)
	})
}

// The three remaining pods are non-voters, and the others vanish with their machines.
func TestScalingDownByKillsHeals(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAutoscaled(t)
		for _, n := range []int{5, 30} {
			a.list(n)
			a.start(pods(len(a.Nodes())+1, n))
			a.WaitReady()
		}
		for _, name := range pods(1, 27) {
			blackhole(a.Cluster, name)
		}
		a.dns.set("shop", pods(28, 30)...)
		time.Sleep(deadMemberTimeout + 40*time.Second)
		wantOneWritableCluster(t, a.Cluster)
	})
}

// The pods remember the deleted pods' addresses for a minute, but wait only while DNS returns them.
func TestDeletedPodsDelayBootstrapOnlyWhileListed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAutoscaled(t)
		a.list(6)
		a.silence(pods(4, 6)...)
		a.start(pods(1, 3))
		wantNotReady(t, a.Node(pod(1)), "bootstrapping requires 4 seeds")
		a.list(3)
		if took := readyTime(t, a.Node(pod(1))); took > 5*time.Second {
			t.Errorf("bootstrap took %v after DNS dropped the deleted pods", took)
		}
	})
}

// The rollout that adds imdgo to a service keeps the old pods until the new ones are ready.
func TestPodsWithoutImdgoDoNotCount(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAutoscaled(t)
		a.list(6)
		a.start(pods(1, 3))
		wantOneCluster(t, a.Cluster)
	})
}

// Two of four voters restart, so the other two could recover. But DNS lists five more pods, which might have
// bootstrapped behind a network partition.
func TestRecoveryNeedsMajorityOfDNS(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAutoscaled(t)
		a.list(4)
		a.start(pods(1, 4))
		a.WaitReady()
		ok(t, a.Leader().Cache.Set("k", "v"))
		settle()
		a.list(9)
		a.silence(pods(5, 9)...)
		a.Kill(pod(3))
		a.Kill(pod(4))
		a.start(pods(3, 4))
		time.Sleep(15 * time.Second)
		if n := a.log.count("event=cluster_recovered"); n != 0 {
			t.Fatalf("4 of 9 pods recovered %d times", n)
		}
		a.list(7)
		a.WaitReady()
		wantGet(t, "k", "v", a.Nodes()...)
		a.wantBootstraps(t, 1)
	})
}

// DNS returns two addresses for each of five pods, which listen on only one.
func TestDualStackPodsCountOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAutoscaled(t)
		a.dns.set("shop", append(pods(1, 5), "fd00::1", "fd00::2", "fd00::3", "fd00::4", "fd00::5")...)
		a.silence(append(pods(3, 5), "fd00::1", "fd00::2", "fd00::3", "fd00::4", "fd00::5")...)
		a.start(pods(1, 2))
		wantNotReady(t, a.Node(pod(1)), "bootstrapping requires 3 seeds")
		a.Heal()
		a.silence(append(pods(4, 5), "fd00::1", "fd00::2", "fd00::3", "fd00::4", "fd00::5")...)
		a.Start(pod(3))
		wantOneCluster(t, a.Cluster)
	})
}

// Both deployments of a blue-green rollout are behind one DNS name.
func TestPodsOfAnotherClusterNameDoNotCount(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAutoscaled(t)
		a.list(4)
		for i, name := range []string{"blue", "blue", "green", "green"} {
			a.Start(pod(i+1), imdgo.WithClusterName(name))
		}
		if n := countClusters(t, a.Nodes()); n != 2 {
			t.Errorf("%d clusters, want 2", n)
		}
		a.Kill(pod(3))
		a.Kill(pod(4))
	})
}

// These are the split brains that docs/failures.md allows with autoscaling.
func TestAutoscaledSplitBrainMerges(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	for name, split := range map[string]func(a *autoscaled, other *fakeResolver){
		"scale-up behind a partition": func(a *autoscaled, other *fakeResolver) {
			a.Partition(pods(1, 3), pods(4, 7))
			a.list(7)
			other.set("shop", pods(1, 7)...)
		},
		"different DNS responses": func(_ *autoscaled, other *fakeResolver) { other.set("shop", pods(4, 7)...) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, other := newAutoscaled(t), new(fakeResolver)
				a.list(3)
				a.start(pods(1, 3))
				a.WaitReady()
				ok(t, a.Node(pod(1)).Cache.Set("k", "older"))
				split(a, other)
				for _, name := range pods(4, 7) {
					a.Start(name, imdgo.WithResolver(other))
				}
				readyTime(t, a.Node(pod(4)))
				ok(t, a.Node(pod(4)).Cache.Set("k", "younger"))
				a.wantBootstraps(t, 2)

				a.Heal()
				a.list(7)
				other.set("shop", pods(1, 7)...)
				for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline) &&
					slices.ContainsFunc(a.Nodes(), func(n *imdgotest.Node) bool {
						v, _ := n.Cache.Get("k")
						return v != "older"
					}); {
					time.Sleep(time.Second)
				}
				wantGet(t, "k", "older", a.Nodes()...)
				wantOneCluster(t, a.Cluster)
			})
		})
	}
}
