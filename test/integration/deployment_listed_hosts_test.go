package integration

// This file tests static lists with a WithMinInstances below their length.

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// loneStartTime is how long a host takes to bootstrap beside addresses that refuse connections.
const loneStartTime = 9 * time.Second

// pairs holds the ways to list two hosts. The standard tier takes only the first.
var pairs = [][]string{{"a", "10.0.0.2"}, {"a", "b"}, {"10.0.0.1", "10.0.0.2"}}

// listedHosts is a service on fixed machines.
type listedHosts struct {
	*imdgotest.Cluster
	t       *testing.T
	names   []string
	minimum int         // 0 omits WithMinInstances
	rejects atomic.Bool // a firewall rejects all connections
	log     lockedBuffer
}

func newListedHosts(t *testing.T, names []string, minimum int, opts ...imdgotest.Option) *listedHosts {
	return &listedHosts{Cluster: imdgotest.NewCluster(t, 0, opts...), t: t, names: names, minimum: minimum}
}

// runListedHosts returns hosts that are ready, and hold the key "before".
func runListedHosts(t *testing.T, names []string, minimum int, opts ...imdgotest.Option) *listedHosts {
	t.Helper()
	h := newListedHosts(t, names, minimum, opts...)
	h.start(names...)
	h.WaitReady()
	ok(t, h.Leader().Cache.Set("before", "kept"))
	ok(t, h.Converged(ctx))
	return h
}

func forEachPair(t *testing.T, test func(t *testing.T, names []string)) {
	for _, names := range pairs[:testtier.Pick(1, len(pairs))] {
		t.Run(fmt.Sprint(names), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, names) })
		})
	}
}

func (h *listedHosts) start(names ...string) {
	for _, name := range names {
		h.Net().Revive(name) // before Node, which returns the network of the current process
		opts := []imdgo.Option{imdgo.WithMembers(h.names...),
			imdgo.WithNetwork(rejectingFirewall{h.Net().Node(name), &h.rejects}),
			imdgo.WithLogger(slog.New(slog.NewTextHandler(&h.log, nil)))}
		if h.minimum > 0 {
			opts = append(opts, imdgo.WithMinInstances(h.minimum))
		}
		h.Start(name, opts...)
	}
}

// wantWriters checks the groups of hosts that accept writes; see writableClusters.
func (h *listedHosts) wantWriters(want ...[]string) {
	h.t.Helper()
	got := writableClusters(h.t, h.Cluster)
	if len(got) != len(want) || len(slices.Concat(got...)) != len(slices.Concat(want...)) {
		h.t.Fatalf("%v accept writes, want %v:\n%s", got, want, h.log.String())
	}
}

// wantHealed checks that all hosts form one cluster, which has kept the keys.
func (h *listedHosts) wantHealed(keys ...string) {
	h.t.Helper()
	h.WaitReady()
	h.wantWriters(h.names)
	for _, key := range keys {
		wantGet(h.t, key, "kept", h.Nodes()...)
	}
}

func TestSurvivorOfTwoHostsWrites(t *testing.T) {
	t.Parallel()
	for _, losesLeader := range []bool{false, true} {
		forEachPair(t, func(t *testing.T, names []string) {
			h := runListedHosts(t, names, 1)
			crashed, survivor := h.Followers()[0], h.Leader()
			if losesLeader {
				crashed, survivor = survivor, crashed
			}
			h.Kill(crashed.Name)
			time.Sleep(6 * time.Second)
			wantFasterThan(t, 0, func() { ok(t, survivor.Cache.Set("during", "kept")) })

			h.start(crashed.Name)
			h.wantHealed("before", "during")
		})
	}
}

func TestOneOfTwoHostsStartsAlone(t *testing.T) {
	t.Parallel()
	forEachPair(t, func(t *testing.T, names []string) {
		h := newListedHosts(t, names, 1)
		h.start(names[1])
		wantFasterThan(t, loneStartTime, h.WaitReady)
		ok(t, h.Leader().Cache.Set("alone", "kept"))
		atMost(t, "warnings", h.log.count("level=WARN"), 0)

		h.start(names[0])
		h.wantHealed("alone")
	})
}

func TestLongerListsNeedAMajorityOfTheMinimum(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, size := range []int{3, 5} {
		names := pods(1, size)
		for minimum := 1; minimum < size; minimum++ {
			quorum := minimum/2 + 1
			t.Run(fmt.Sprintf("%d of %d start", minimum, size), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					h := newListedHosts(t, names, minimum)
					h.start(names[:quorum-1]...)
					time.Sleep(2 * loneStartTime)
					h.wantWriters()
					h.start(names[quorum-1])
					wantFasterThan(t, loneStartTime, h.WaitReady)
					ok(t, h.Leader().Cache.Set("early", "kept"))
					h.start(names[quorum:]...)
					h.wantHealed("early")
				})
			})
			t.Run(fmt.Sprintf("%d of %d crash one by one", minimum, size), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					h := runListedHosts(t, names, minimum)
					for running := size - 1; running >= minimum; running-- {
						h.Kill(names[running])
						time.Sleep(2 * recoveryPause)
						h.wantWriters(names[:running])
					}
					h.start(names[minimum:]...)
					h.wantHealed("before")
				})
			})
		}
	}
}

func TestDroppedPacketsDoNotSplitTwoHosts(t *testing.T) {
	t.Parallel()
	forEachPair(t, func(t *testing.T, names []string) {
		h := newListedHosts(t, names, 1)
		h.Cut(names[0], names[1])
		h.start(names...)
		time.Sleep(2 * loneStartTime)
		h.wantWriters()
		h.Heal()
		h.WaitReady()
		ok(t, h.Leader().Cache.Set("before", "kept"))

		h.Cut(names[0], names[1])
		time.Sleep(2 * time.Minute) // longer than WithDeadMemberTimeout
		h.wantWriters()
		h.Heal()
		h.wantHealed("before")
	})
}

func TestRejectingFirewallSplitsTwoHostsOnlyWithMinimumOfOne(t *testing.T) {
	t.Parallel()
	for _, minimum := range []int{0, 1, 2, 9} {
		synctest.Test(t, func(t *testing.T) {
			h := runListedHosts(t, []string{"a", "b"}, minimum)
			h.rejects.Store(true)
			h.Reset("a", "b")
			time.Sleep(2 * recoveryPause)
			if minimum == 1 {
				h.wantWriters([]string{"a"}, []string{"b"})
			} else {
				h.wantWriters()
			}
			h.rejects.Store(false)
			time.Sleep(recoveryPause)
			h.wantHealed("before")
		})
	}
}

func TestHostWithAWrongSecretDoesNotStartAlone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 2, imdgotest.WithManualStart(),
			imdgotest.WithCacheOptions(imdgo.WithMinInstances(1)))
		c.Start("n1", imdgo.WithSecret("the secret of the tests, which protects nothing"))
		c.WaitReady()
		n := c.Start("n2", imdgo.WithSecret("another secret, which protects nothing either"))
		defer c.Kill("n2")
		wantErr(t, n.Cache.WaitReady(within(t, 2*loneStartTime)), imdgo.ErrTimeout)
	})
}

func TestSurvivorOfALostHostNeedsRecover(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := runListedHosts(t, []string{"a", "b"}, 1)
		h.Isolate("b")
		h.Kill("b")
		time.Sleep(3 * time.Minute)
		h.wantWriters()
		ok(t, h.Node("a").Cache.Cluster().Recover(ctx))
		ok(t, h.Node("a").Cache.Set("during", "kept"))

		h.Heal()
		h.start("b")
		h.wantHealed("before", "during")
	})
}

func TestRollingRestartAddsAMinimumToAList(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := runListedHosts(t, []string{"a", "b"}, 0)
		h.minimum = 1
		for _, name := range h.names {
			h.Stop(name)
			h.start(name)
			h.wantHealed("before")
			wantResolved(t, h.Cluster, 10*time.Second, "config_mismatch")
		}
		h.Kill("a")
		time.Sleep(recoveryPause)
		h.wantWriters([]string{"b"})
	})
}

// The job could replace the dead voter only if it were listed, which unlike a new pod, it will never be.
func TestJobDoesNotWaitToAppearInAStaticList(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := runListedHosts(t, pods(1, 5), 3)
		dead := h.Followers()[0].Name
		h.Isolate(dead)
		h.Kill(dead)
		h.start("job")
		ok(t, h.Node("job").Cache.WaitReady(within(t, recoveryPause)))
	})
}

// If the host with the new disk bootstrapped alone, its empty cluster would replace the other's entries.
func TestDataDirectoriesOverrideTheMinimumOfAList(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		h := runListedHosts(t, []string{"a", "b"}, 1, imdgotest.WithDataDirs(dir))
		h.Stop("a")
		h.Stop("b")
		ok(t, os.RemoveAll(filepath.Join(dir, "a")))
		h.start("a")
		time.Sleep(2 * loneStartTime)
		h.wantWriters()
		h.start("b")
		h.wantHealed("before")
	})
}

func TestNewWarnsOnlyOfAMinimumThatDataDirectoriesOverride(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		minimum   int
		isDurable bool
		warnings  int
	}{{1, true, 1}, {1, false, 0}, {0, true, 0}, {2, true, 0}} {
		synctest.Test(t, func(t *testing.T) {
			var opts []imdgotest.Option
			if test.isDurable {
				opts = append(opts, imdgotest.WithDataDirs(t.TempDir()))
			}
			h := newListedHosts(t, []string{"a", "b"}, test.minimum, opts...)
			h.start("a")
			defer h.Kill("a")
			if got := h.log.count("event=min_instances_ignored"); got != test.warnings {
				t.Errorf("%+v: got %d warnings", test, got)
			}
		})
	}
}

// The recipe of docs/operating.md.
func TestProcessesOverlapOnHostsWithTwoPorts(t *testing.T) {
	t.Parallel()
	testtier.Standard(t)
	synctest.Test(t, func(t *testing.T) {
		network := imdgotest.NewNet()
		t.Cleanup(func() { ok(t, network.Close()) })
		start := func(host string) *imdgo.Cache {
			return newSingleNode(t, imdgo.WithMembers("a:6701,a:6702,b:6701,b:6702,c:6701,c:6702"),
				imdgo.WithMinInstances(3), imdgo.WithNetwork(network.Node(host[:1])), imdgo.WithBindAddr(host))
		}
		old := []*imdgo.Cache{start("a:6701"), start("b:6701"), start("c:6701")}
		ok(t, old[0].WaitReady(ctxWithin(10*time.Second)))
		ok(t, old[0].Set("session", 1))
		var current []*imdgo.Cache
		for i, addr := range []string{"a:6702", "b:6702", "c:6702"} {
			current = append(current, start(addr))
			ok(t, current[i].WaitReady(ctx))
			ok(t, old[i].Set("last request", i))
			ok(t, old[i].Close())
		}
		for i, missing := range []int{0, 1} {
			time.Sleep(70 * time.Second)
			wantResults(t, result(current[2].Get("session")), "1 true",
				result(len(problemsNamed(current[2], "members_missing"))), result(missing))
			ok(t, current[i].Close())
		}
	})
}
