package integration

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// The longest pauses of writes; see the table in docs/kubernetes.md.
const (
	electionPause = time.Second
	recoveryPause = 8 * time.Second
	deletionPause = 2*time.Minute + 2*recoveryPause
	listingPause  = dnsCacheTime + recoveryPause
)

// forEachPod runs a test once for each pod of a manifest. The standard tier takes only the first.
func forEachPod(t *testing.T, m manifest, test func(d *kubeDeployment, pod int)) {
	for pod := range testtier.Pick(1, m.replicas) {
		t.Run(fmt.Sprintf("pod %d of %d, minimum %d", pod+1, m.replicas, m.minInstances), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(runManifest(t, m), pod) })
		})
	}
}

// The new release exits five seconds after each start, and never becomes ready, so Kubernetes keeps the old pods.
func TestCrashLoopLeavesTheOldPodsWriting(t *testing.T) {
	t.Parallel()
	pauses := []time.Duration{recoveryPause, electionPause, electionPause}
	for i, pause := range pauses[:testtier.Pick(1, 3)] {
		synctest.Test(t, func(t *testing.T) {
			replicas := i + 1
			d := runManifest(t, manifest{replicas: replicas, minInstances: replicas})
			p := d.create()
			d.locked(func() { p.broken = true })
			time.Sleep(8 * time.Second)
			for _, backoff := range []time.Duration{10 * time.Second, 20 * time.Second} {
				d.kill(p)
				d.startAfter(p, backoff)
				time.Sleep(backoff + 5*time.Second)
			}
			d.kill(p)
			d.terminate(p)
			d.wantHealed(pause)
		})
	}
}

func TestRolloutOfOneOrTwoPodsKeepsEntries(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, n := range []int{1, 2} {
		for skipsClose, pause := range map[bool]time.Duration{false: electionPause, true: listingPause} {
			synctest.Test(t, func(t *testing.T) {
				d := runManifest(t, manifest{replicas: n, minInstances: n, skipsClose: skipsClose})
				d.rollOut()
				time.Sleep(preStopTime + pause)
				d.wantHealed(pause)
			})
		}
	}
}

func TestOnlyPodRestartsEmpty(t *testing.T) {
	t.Parallel()
	forEachPod(t, manifest{replicas: 1, minInstances: 1}, func(d *kubeDeployment, pod int) {
		d.crash(d.live()[pod])
		d.awaitReady(1, recoveryPause)
		if d.lostSessions() == 0 {
			d.t.Error("the sessions have survived their only pod")
		}
	})
}

func TestSuccessorOfTheOnlyPodBecomesReady(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, isMachineLost := range []bool{false, true} {
		forEachPod(t, manifest{replicas: 1, minInstances: 1}, func(d *kubeDeployment, pod int) {
			p := d.live()[pod]
			d.kill(p)
			if isMachineLost {
				d.network.Isolate(p.ip)
				d.terminate(p)
			}
			d.create()
			d.awaitReady(1, 2*listingPause)
		})
	}
}

// The pod of a broken release has become a voter, and has exited. It must not turn one crash into that of a majority.
func TestPairSurvivesCrashBesideExitedPod(t *testing.T) {
	t.Parallel()
	for name, lifetime := range map[string]time.Duration{"unlisted": 6 * time.Second, "listed": listingPause} {
		t.Run(name, func(t *testing.T) {
			forEachPod(t, manifest{replicas: 2, minInstances: 2}, func(d *kubeDeployment, pod int) {
				p := d.create()
				d.locked(func() { p.broken = true })
				time.Sleep(lifetime)
				d.kill(p)
				time.Sleep(5 * time.Second)
				d.crash(d.live()[pod])
				d.wantHealed(recoveryPause)
			})
		})
	}
}

func TestDeletingThePodOfALostMachineHeals(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for replicas, pause := range map[int]time.Duration{2: deletionPause, 3: 2 * electionPause} {
		forEachPod(t, manifest{replicas: replicas, minInstances: 2}, func(d *kubeDeployment, pod int) {
			p := d.live()[pod]
			d.network.Isolate(p.ip)
			d.kill(p)
			d.terminate(p)
			d.create()
			d.wantHealed(pause)
		})
	}
}

func TestOneOfTwoPodsContinuesAloneWithQuorumOfOne(t *testing.T) {
	t.Parallel()
	forEachPod(t, manifest{replicas: 2, minInstances: 1}, func(d *kubeDeployment, pod int) {
		d.kill(d.live()[pod])
		d.replicas--
		d.wantHealed(recoveryPause)
	})
}

// The leader takes a moment to notice that it has lost its quorum, so the new process requests to join it. The recovery
// must not wait for that request to time out, and for the next incarnation to await contact, which takes 7.5 s.
func TestFollowerOfPairRestartsAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, 2)
		follower := d.Followers()[0].Name
		d.Kill(follower)
		restarted := d.Restart(follower)
		if err := restarted.Cache.WaitReady(within(t, 6*time.Second)); err != nil {
			t.Error(err)
		}
	})
}

func TestThirdPodReplacesOneOfTwoThatCannotRestart(t *testing.T) {
	t.Parallel()
	forEachPod(t, manifest{replicas: 2, minInstances: 2}, func(d *kubeDeployment, pod int) {
		d.kill(d.live()[pod])
		d.create()
		d.wantHealed(listingPause)
	})
}

// By the time that DNS lists the new pod, the old address no longer refuses connections, but drops them.
func TestDeletingOneOfTwoPodsThatCannotRestartHeals(t *testing.T) {
	t.Parallel()
	forEachPod(t, manifest{replicas: 2, minInstances: 2}, func(d *kubeDeployment, pod int) {
		p := d.live()[pod]
		d.kill(p)
		d.terminate(p)
		d.create()
		d.wantHealed(listingPause)
	})
}

// The old pods have left. At first, DNS still lists the last of them, and later, the new pods still remember it.
func TestCrashAfterRolloutCostsNoMoreThanAtOtherTimes(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, delay := range []time.Duration{7 * time.Second, 20 * time.Second, 50 * time.Second} {
		t.Run(fmt.Sprint("after ", delay), func(t *testing.T) {
			m := manifest{replicas: 2, minInstances: 2, minReady: 45 * time.Second}
			forEachPod(t, m, func(d *kubeDeployment, pod int) {
				d.rollOut()
				time.Sleep(delay)
				d.crash(d.live()[pod])
				d.wantHealed(recoveryPause)
			})
		})
	}
}

// A recovery needs a majority of the pods that DNS lists, and it lists only the old ones.
func TestCrashOfOneOfTwoUnlistedPodsWaitsForDNS(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, minInstances := range []int{1, 2} {
		forEachPod(t, manifest{replicas: 2, minInstances: minInstances}, func(d *kubeDeployment, pod int) {
			d.rollOut()
			time.Sleep(preStopTime + time.Second)
			d.crash(d.live()[pod])
			d.wantHealed(listingPause)
		})
	}
}

func TestThreeReadyPodsTolerateOneCrashAfterFastRollout(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, m := range map[string]manifest{
		"with Close":    {replicas: 3, minInstances: 3},
		"without Close": {replicas: 3, minInstances: 3, skipsClose: true},
		"autoscaled":    {replicas: 3, minInstances: 1},
	} {
		t.Run(name, func(t *testing.T) {
			forEachPod(t, m, func(d *kubeDeployment, pod int) {
				d.locked(func() { d.answerExpiry = time.Now().Add(dnsCacheTime) })
				d.rollOut()
				time.Sleep(preStopTime + 4*time.Second) // until the last old pod has exited, and is replaced
				d.crash(d.live()[pod])
				d.wantHealed(electionPause)
			})
		})
	}
}

func TestThreeReadyPodsTolerateOneCrashAfterScalingUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := runManifest(t, manifest{replicas: 1, minInstances: 1})
		d.replicas = 3
		d.create()
		d.create()
		d.awaitReady(d.replicas, 10*time.Second)
		d.crash(d.live()[0])
		d.wantHealed(electionPause)
	})
}

// rejectingFirewall refuses all connections while it is enabled.
type rejectingFirewall struct {
	imdgo.Network
	enabled *atomic.Bool
}

func (f rejectingFirewall) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if f.enabled.Load() {
		return nil, syscall.ECONNREFUSED
	}
	return f.Network.Dial(ctx, addr)
}

func TestRejectingFirewallSplitsPairOnlyWithQuorumOfOne(t *testing.T) {
	t.Parallel()
	for _, minInstances := range []int{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			a := newAutoscaled(t)
			a.list(2)
			var enabled atomic.Bool
			for _, name := range pods(1, 2) {
				network := rejectingFirewall{a.Net().Node(name), &enabled}
				a.Start(name, imdgo.WithMinInstances(minInstances), imdgo.WithNetwork(network))
			}
			a.WaitReady()
			ok(t, a.Leader().Cache.Set("before", "kept"))

			enabled.Store(true)
			a.Net().Reset(pod(1), pod(2))
			time.Sleep(recoveryPause)
			for _, n := range a.Nodes() {
				err := n.Cache.Set("during", n.Name)
				if isSplit := err == nil; isSplit != (minInstances == 1) {
					t.Errorf("minimum %d: Set on %s = %v", minInstances, n.Name, err)
				}
			}

			enabled.Store(false)
			time.Sleep(recoveryPause)
			wantOneWritableCluster(t, a.Cluster)
			wantGet(t, "before", "kept", a.Nodes()...)
			winner, _ := a.Leader().Cache.Get("during")
			wantGet(t, "during", winner, a.Nodes()...)
		})
	}
}

// A firewall cuts the leader off from its followers. If the first has been demoted by the time that it reaches the
// second, the others are a pair.
func TestRejectingFirewallSplitsThreePodsOnlyAsPair(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		minInstances int
		gap          time.Duration
		isSplit      bool
	}{
		{minInstances: 1},
		{minInstances: 1, gap: 5 * time.Second, isSplit: true},
		{minInstances: 2, gap: 5 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			a := newAutoscaled(t)
			a.list(3)
			var enabled atomic.Bool
			for _, name := range pods(1, 3) {
				network := rejectingFirewall{a.Net().Node(name), &enabled}
				a.Start(name, imdgo.WithMinInstances(tt.minInstances), imdgo.WithNetwork(network))
			}
			a.WaitReady()
			leader := a.Leader()
			ok(t, leader.Cache.Set("before", "kept"))

			enabled.Store(true)
			for _, n := range a.Followers() {
				a.Net().Reset(leader.Name, n.Name)
				time.Sleep(tt.gap)
			}
			time.Sleep(recoveryPause)
			err := leader.Cache.Set("during", "alone")
			if isSplit := err == nil; isSplit != tt.isSplit {
				t.Errorf("minimum %d, gap %v: Set on the former leader = %v", tt.minInstances, tt.gap, err)
			}

			enabled.Store(false)
			time.Sleep(2 * recoveryPause)
			wantOneWritableCluster(t, a.Cluster)
			wantGet(t, "before", "kept", a.Nodes()...)
		})
	}
}

func TestNodeThatFindsNoClusterSaysWhy(t *testing.T) {
	t.Parallel()
	for _, seeds := range [][]string{{"dns:shop"}, pods(1, 3)} {
		synctest.Test(t, func(t *testing.T) {
			a := newAutoscaled(t)
			a.list(1)
			n := a.Start(pod(1), imdgo.WithMembers(seeds...))
			defer a.Kill(n.Name)
			wantAfter := func(d time.Duration, warnings int) {
				t.Helper()
				time.Sleep(d)
				if a.log.count("level=WARN") != warnings {
					t.Fatalf("want %d warnings:\n%s", warnings, a.log.String())
				}
			}
			wantAfter(9*time.Second, 0)
			wantAfter(2*time.Second, 1)
			if testtier.IsLong() {
				wantAfter(4*time.Minute, 1)
				wantAfter(time.Minute, 2)
			}
			explains := regexp.MustCompile(`requires 2 seeds, but only .{2,3}10.0.0.1:6701.*WithMinInstances`)
			for _, text := range []string{a.log.String(), n.Cache.Readable().Error()} {
				if !explains.MatchString(text) || strings.Contains(text, "headless") {
					t.Errorf("wrong explanation: %s", text)
				}
			}
		})
	}
}

func TestHealthySmallDeploymentsReportNothing(t *testing.T) {
	t.Parallel()
	for _, n := range []int{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			d := runManifest(t, manifest{replicas: n, minInstances: n})
			problems := d.ready()[0].cache.Cluster().Problems()
			if len(problems) > 0 || d.logs() != "" {
				t.Errorf("%d pods report %v, and log:\n%s", n, problems, d.logs())
			}
		})
	}
}

func TestCrashOfOneOfTwoPodsLogsEachFactOnce(t *testing.T) {
	t.Parallel()
	forEachPod(t, manifest{replicas: 2, minInstances: 2}, func(d *kubeDeployment, pod int) {
		d.crash(d.live()[pod])
		survivor := d.ready()[0].cache
		for range 2 * recoveryPause / requestInterval {
			err := survivor.WaitReady(within(d.t, time.Millisecond))
			if text := fmt.Sprint(err, survivor.Cluster().Problems(), d.logs()); strings.Contains(text, "Recover") {
				d.t.Fatalf("the cluster is healing, but advises Recover: %s", text)
			}
			time.Sleep(requestInterval)
		}
		d.wantHealed(recoveryPause)
		for _, c := range d.ready() {
			events := regexp.MustCompile(`event=\w+`).FindAllString(c.log.String(), -1)
			distinct := slices.Compact(slices.Sorted(slices.Values(events)))
			if len(events) > min(len(distinct), 4) {
				d.t.Errorf("want at most four events, each once:\n%s", c.log.String())
			}
		}
	})
}

func TestPairThatDoesNotHealAdvisesRecover(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, 2)
		d.Kill(pod(2))
		time.Sleep(3*time.Minute + recoveryPause)
		wantProblem(t, d.Node(pod(1)), "quorum_lost", "call Recover")
		wantNotReady(t, d.Node(pod(1)), "call Recover", "requires 2 seeds")
	})
}

// stallingNetwork completes no dial before a given time, like a process without CPU time.
type stallingNetwork struct {
	imdgo.Network
	until time.Time
}

func (n stallingNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	select {
	case <-time.After(time.Until(n.until)):
		return n.Network.Dial(ctx, addr)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func TestJoinIsReportedAsRejectedOnlyIfItKeepsTimingOut(t *testing.T) {
	t.Parallel()
	for stall, warnings := range map[time.Duration]int{2 * time.Second: 0, 8 * time.Second: 1} {
		synctest.Test(t, func(t *testing.T) {
			const startAfter = 10 * time.Second
			c := imdgotest.NewCluster(t, 1, imdgotest.WithManualStart())
			c.Start("n1", imdgo.WithNetwork(stallingNetwork{c.Net().Node("n1"), time.Now().Add(startAfter + stall)}))
			time.Sleep(startAfter)
			var log lockedBuffer
			n := c.Start("joiner", imdgo.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
			ok(t, n.Cache.WaitReady(within(t, time.Minute)))
			if log.count("event=join_rejected") != warnings || log.count("overloaded") != warnings {
				t.Errorf("want %d warnings after a stall of %v:\n%s", warnings, stall, log.String())
			}
		})
	}
}
