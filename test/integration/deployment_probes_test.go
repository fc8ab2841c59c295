package integration

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// The Deployments of docs/kubernetes.md and docs/sessions.md.
var (
	defaultManifest  = manifest{replicas: 3, minInstances: 3, mayLoseSessions: true}
	sessionsManifest = manifest{replicas: 3, minInstances: 3, minReady: 45 * time.Second}
)

// longerThanProbesWait exceeds the default manifest's wait for a leader, plus the start of a container.
const longerThanProbesWait = 130 * time.Second

func (d *kubeDeployment) wantReady(n int) {
	d.t.Helper()
	if got := len(d.ready()); got != n {
		d.t.Fatalf("%d pods are ready, want %d:\n%s", got, n, d.logs())
	}
}

// wantRollouts checks that a rollout within the limit keeps all entries, with and without Close.
func wantRollouts(t *testing.T, m manifest, limit time.Duration) {
	for _, m.skipsClose = range []bool{false, true} {
		t.Run(fmt.Sprint("skipsClose=", m.skipsClose), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := runManifest(t, m)
				wantFasterThan(t, limit, d.rollOut)
				time.Sleep(2 * preStopTime) // until the last old pod is gone
				d.wantHealed(2 * time.Second)
			})
		})
	}
}

func TestDefaultManifestRollsOutInSeconds(t *testing.T) {
	t.Parallel()
	wantRollouts(t, defaultManifest, 20*time.Second)
}

func TestSessionsManifestKeepsSessionsInARollout(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	wantRollouts(t, sessionsManifest, 3*time.Minute)
}

// The machine holds two of the three pods. They stay in DNS until an operator deletes it.
func TestReplacementsOfALostMachine(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, test := range map[string]struct {
		manifest manifest
		ready    int
	}{
		"serve by default":  {defaultManifest, 3},
		"wait for sessions": {sessionsManifest, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := runManifest(t, test.manifest)
				lost := d.live()[:2]
				for _, p := range lost {
					d.network.Isolate(p.ip)
					d.kill(p)
					d.create()
				}
				time.Sleep(2 * time.Minute)
				d.wantReady(1)
				time.Sleep(30 * time.Second) // also for a readiness probe to fail
				d.wantReady(test.ready)

				for _, p := range lost {
					d.locked(func() { p.deleted = true })
				}
				for _, p := range d.live() {
					ok(t, d.containerOf(p).cache.WaitReady(ctxWithin(3*time.Minute)))
				}
				d.awaitReady(3, 10*time.Second)
			})
		})
	}
}

// All pods crash at startup. Kubernetes starts each further pod of the fix only once the previous one is ready.
func TestHotfixReplacesPodsThatAllCrash(t *testing.T) {
	t.Parallel()
	for _, replicas := range []int{3, 2, 5}[:testtier.Pick(1, 3)] {
		synctest.Test(t, func(t *testing.T) {
			m := sessionsManifest
			m.replicas, m.minInstances = replicas, replicas
			d := runManifest(t, m)
			crashed := d.live()
			for _, p := range crashed {
				d.kill(p)
			}
			for i, old := range crashed {
				d.create()
				d.awaitReady(i+1, longerThanProbesWait)
				time.Sleep(m.minReady)
				d.wantReady(i + 1)
				d.terminate(old)
			}
			for _, c := range d.ready() {
				ok(t, c.sessions.Set(ctx, 0, 1))
			}
		})
	}
}

// A firewall drops the packets of the new pod, while the old ones hold the sessions.
func TestDroppedPacketsStallARolloutWithSessions(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := runManifest(t, sessionsManifest)
		d.network.Isolate(d.create().ip)
		time.Sleep(2 * longerThanProbesWait)
		d.wantReady(3)
		d.wantHealed(time.Second)
	})
}

func TestWrongSecretStallsARollout(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := defaultManifest
		m.secret = "the secret of the tests, which protects nothing"
		d := runManifest(t, m)
		d.secret = "another secret, which protects nothing either"
		d.create()
		time.Sleep(longerThanProbesWait)
		d.wantReady(3)
		d.wantHealed(time.Second)
	})
}

func TestSlowCatchUpStallsARollout(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := runManifest(t, defaultManifest)
		files := open[int, []byte](t, d.ready()[0].cache, "files", imdgo.NoEviction)
		for i := range 640 {
			ok(t, files.Set(ctx, i, make([]byte, 16<<10)))
		}
		d.network.LimitBandwidth(d.create().ip, 0, 70<<10) // 10 MiB take 146 s
		time.Sleep(longerThanProbesWait)
		d.wantReady(3)
		d.awaitReady(4, 2*time.Minute)
		atMost(t, "lost sessions", d.lostSessions(), 0)
	})
}
