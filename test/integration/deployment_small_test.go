package integration

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// The longest pauses of writes, as docs/kubernetes.md states them.
const (
	electionPause = time.Second
	recoveryPause = 8 * time.Second
	listingPause  = dnsCacheTime + recoveryPause
)

// forEachPod runs a test once for each pod of a manifest. The standard tier takes only the first.
func forEachPod(t *testing.T, m manifest, test func(d *kubeDeployment, pod int)) {
	for pod := range testtier.Pick(1, m.replicas) {
		t.Run(fmt.Sprintf("pod %d of %d, quorum %d", pod+1, m.replicas, m.quorum), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(runManifest(t, m), pod) })
		})
	}
}

// The new release exits five seconds after each start, and never becomes ready, so Kubernetes keeps the old pod.
func TestCrashLoopLeavesTheOnlyOldPodWriting(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := runManifest(t, manifest{replicas: 1, quorum: 1})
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
		d.wantHealed(recoveryPause)
	})
}

func TestOneOfTwoPodsContinuesAloneWithQuorumOfOne(t *testing.T) {
	t.Parallel()
	forEachPod(t, manifest{replicas: 2, quorum: 1}, func(d *kubeDeployment, pod int) {
		d.kill(d.live()[pod])
		d.replicas--
		d.wantHealed(recoveryPause)
	})
}

func TestThirdPodReplacesOneOfTwoThatCannotRestart(t *testing.T) {
	t.Parallel()
	forEachPod(t, manifest{replicas: 2, quorum: 2}, func(d *kubeDeployment, pod int) {
		d.kill(d.live()[pod])
		d.create()
		d.wantHealed(listingPause)
	})
}

// By the time that DNS lists the new pod, the old address no longer refuses connections, but drops them.
func TestDeletingOneOfTwoPodsThatCannotRestartHeals(t *testing.T) {
	t.Parallel()
	forEachPod(t, manifest{replicas: 2, quorum: 2}, func(d *kubeDeployment, pod int) {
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
			m := manifest{replicas: 2, quorum: 2, minReady: 45 * time.Second}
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
	for _, quorum := range []int{1, 2} {
		forEachPod(t, manifest{replicas: 2, quorum: quorum}, func(d *kubeDeployment, pod int) {
			d.rollOut()
			time.Sleep(preStopTime + time.Second)
			d.crash(d.live()[pod])
			d.wantHealed(listingPause)
		})
	}
}

func TestThreeReadyPodsTolerateOneCrashAfterFastRollout(t *testing.T) {
	t.Parallel()
	for name, m := range map[string]manifest{
		"with Close":    {replicas: 3, quorum: 2},
		"without Close": {replicas: 3, quorum: 2, skipsClose: true},
		"autoscaled":    {replicas: 3, quorum: 1},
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
		d := runManifest(t, manifest{replicas: 1, quorum: 1})
		d.replicas = 3
		d.create()
		d.create()
		d.awaitReady(d.replicas, 10*time.Second)
		d.crash(d.live()[0])
		d.wantHealed(electionPause)
	})
}
