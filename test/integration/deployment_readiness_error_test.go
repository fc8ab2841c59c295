package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testca"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// wantProbesFail calls WaitReady for 12 s, with the deadline of a startup probe. Every error must match want, which is
// ErrNoLeader or ErrTimeout, and not the other. At least one must give the reason.
func wantProbesFail(t *testing.T, n *imdgotest.Node, want error, reason string) {
	t.Helper()
	var all error
	for i := range 6 {
		probe, cancel := context.WithTimeout(ctx, 2*time.Second)
		err := n.Cache.WaitReady(probe)
		cancel()
		isAmbiguous := errors.Is(err, imdgo.ErrNoLeader) && errors.Is(err, imdgo.ErrTimeout)
		if !errors.Is(err, want) || isAmbiguous {
			t.Fatalf("probe %d of %s = %v, want only %v", i, n.Name, err, want)
		}
		all = errors.Join(all, err)
	}
	if !strings.Contains(all.Error(), reason) {
		t.Errorf("no probe of %s gives the reason %q:\n%v", n.Name, reason, all)
	}
}

// Of two nodes, the one with the lower name dials, so each case runs with a lower and a higher name than the members'.
func TestRejectedNodeDoesNotReportNoLeader(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, name := range []string{"a", "z"} {
		for mistake, test := range map[string]struct {
			option func(*testca.CA) imdgo.Option
			reason string
		}{
			"another CA": {func(*testca.CA) imdgo.Option { return imdgo.WithTLS(testca.New("other").Config(name)) },
				"unknown authority"},
			"another certificate": {func(ca *testca.CA) imdgo.Option { return imdgo.WithTLS(ca.Config("other")) },
				"is rejected"},
			"another cluster name": {func(*testca.CA) imdgo.Option { return imdgo.WithClusterName("staging") },
				"cluster name mismatch"},
			"unreachable address": {func(*testca.CA) imdgo.Option { return imdgo.WithAdvertiseAddr(name + ":1") },
				"WithAdvertiseAddr"},
		} {
			t.Run(mistake+" on "+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					ca := testca.New("cluster")
					c := imdgotest.NewCluster(t, 3,
						imdgotest.WithCacheOptions(imdgo.WithTLS(ca.Config("n1", "n2", "n3", name))))
					c.Isolate(c.Followers()[0].Name) // a silent seed makes every poll time out
					defer c.Heal()
					defer c.Kill(name)
					wantProbesFail(t, c.Start(name, test.option(ca)), imdgo.ErrTimeout, test.reason)
				})
			})
		}
	}
}

// fillUnevictable stores 8 MiB that the cluster cannot evict.
func fillUnevictable(t *testing.T, c *imdgotest.Cluster) {
	m := open[string, []byte](t, c.Leader().Cache, "files", imdgo.NoEviction)
	for i := range 128 {
		ok(t, m.Set(ctx, fmt.Sprint(i), make([]byte, 64<<10)))
	}
}

func TestNodeThatIsTooSmallDoesNotReportNoLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		fillUnevictable(t, c)
		defer c.Kill("small")
		wantProbesFail(t, c.Start("small", imdgo.WithMemoryBytes(4<<20)), imdgo.ErrTimeout, "join rejected")
	})
}

func TestNodeThatIsCatchingUpDoesNotReportNoLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		fillUnevictable(t, c)
		c.Net().LimitBandwidth("slow", 0, 400<<10)
		wantProbesFail(t, c.Start("slow"), imdgo.ErrTimeout, "still catching up")
		ok(t, waitReady(c, time.Minute, "slow"))
	})
}

func TestNoLeaderIsReportedOnceRejectionsEnd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		n := c.Start("pod", imdgo.WithClusterName("staging"))
		defer c.Kill("pod")
		wantProbesFail(t, n, imdgo.ErrTimeout, "is rejected")
		for _, name := range threeNodes {
			c.Kill(name)
		}
		time.Sleep(5 * time.Second) // how long a rejection counts
		wantProbesFail(t, n, imdgo.ErrNoLeader, "no leader")
	})
}

func TestNoLeaderIsReportedWhileAStrangerConnects(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart())
		c.Start("stranger", imdgo.WithTLS(testca.New("other").Config("stranger")))
		defer c.Kill("stranger")
		defer c.Kill("n1")
		wantProbesFail(t, c.Start("n1"), imdgo.ErrNoLeader, "only one of the two nodes uses TLS")
	})
}

func TestNoLeaderIsReportedIfAStrangerHasALostVotersAddress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		c.Isolate("n2")
		c.Kill("n2")
		c.Kill("n3")
		c.Start("n3", imdgo.WithTLS(testca.New("other").Config("n3")))
		eventually(t, "the quorum is lost", func() bool { return !c.Node("n1").Cache.Stats().QuorumLost.IsZero() })
		wantProbesFail(t, c.Start("pod"), imdgo.ErrNoLeader, "only one of the two nodes uses TLS")
		for _, n := range c.Nodes() {
			c.Kill(n.Name)
		}
	})
}

// The first call waits for a leader, and the others fail fast.
func TestWriteWithoutAClusterNamesTheMissingMembers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart())
		defer c.Kill("n1")
		c.Start("n1")
		prices := mapOn[int](t, c, "n1", "prices")
		carts := openPartitioned[int](t, c.Node("n1").Cache, "carts")
		type setFunc = func(context.Context, string, int, ...imdgo.WriteOption) error
		for _, set := range []setFunc{prices.Set, prices.Set, carts.Set} {
			err := set(within(t, 3*time.Second), "tea", 3)
			wantErr(t, err, imdgo.ErrNoLeader)
			wantErrText(t, err, `only ["n1:6701"] of ["n1:6701" "n2:6701" "n3:6701"] responded`)
			if errors.Is(err, imdgo.ErrTimeout) || errors.Is(err, imdgo.ErrUnknownOutcome) {
				t.Errorf("Set = %v, want only ErrNoLeader", err)
			}
			time.Sleep(30 * time.Second)
		}
	})
}
