package integration

import (
	"bytes"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

// A load balancer probes all nodes and sends reads to the healthy ones. Losing the leader must not take the
// other nodes out of service, even though WaitReady fails because no node can write.
func TestReadinessProbeSurvivesLeaderLoss(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		ok(t, c.Leader().Cache.Set("k", "v", imdgo.TTL(time.Hour)))
		ok(t, c.Converged(ctx))
		others := c.Followers()
		c.Isolate(c.Leader().Name)
		probes, unready := 0, 0
		for range 50 {
			for _, n := range others {
				probes++
				if err := n.Cache.Readable(); err != nil {
					t.Errorf("%s is out of service: %v", n.Name, err)
				}
				if waitReady(c, 150*time.Millisecond, n.Name) != nil {
					unready++
				}
			}
			wantGet(t, "k", "v", others...)
		}
		if unready == 0 {
			t.Error("the nodes were always ready, so the test proves nothing")
		}
		t.Logf("%d of %d calls of WaitReady failed", unready, probes)
	})
}

// A node must not serve traffic before it holds the entries, or every read would hit the database.
func TestNodeIsReadableOnceItHasStateAndTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart())
		c.Start("n1")
		for range 30 {
			time.Sleep(100 * time.Millisecond)
			if c.Node("n1").Cache.Readable() == nil {
				t.Fatal("n1 is readable without a cluster")
			}
		}
		c.Start("n2")
		c.Start("n3")
		c.WaitReady()
		for _, n := range c.Nodes() {
			ok(t, n.Cache.Readable()) // a node that is ready is readable as well
		}
		m := mapOn[int](t, c, "n1", "m")
		for i := range 500 {
			ok(t, m.Set(ctx, fmt.Sprint(i), i, imdgo.TTL(time.Hour)))
		}
		for _, how := range []func(string){c.Kill, c.Stop} {
			how("n3")
			c.Delay("n1", "n3", 5*time.Millisecond)
			c.Delay("n2", "n3", 5*time.Millisecond)
			readable := waitReadable(t, c.Start("n3"), 500)
			if readable == 0 {
				t.Error("n3 was readable before it had the entries")
			}
		}
	})
}

// waitReadable waits until n is readable and checks that it then holds all entries of the map m.
func waitReadable(t *testing.T, n *imdgotest.Node, entries int) (after time.Duration) {
	t.Helper()
	start := time.Now()
	imdgotest.Eventually(t, 10*time.Second, n.Cache.Readable)
	after = time.Since(start)
	m, found := open[string, int](t, n.Cache, "m"), 0
	for range m.All() {
		found++
	}
	if found != entries {
		t.Errorf("%s is readable with %d entries, want %d", n.Name, found, entries)
	}
	return after
}

// A node is one of the bootstrap members, so it is a voter from the first log entry. It loses its
// connections right then or a few round trips later, and afterwards applies half a minute of log. The old
// timestamps in that log must not be taken for the current time.
func TestLateBootstrapMemberReturnsNoExpiredEntries(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	delays := []time.Duration{0, 50, 55, 60, 65, 70, 75, 80, 85}
	for i, runs := 0, 0; runs < 6; i++ {
		if i == 200 {
			t.Fatal("the scenario did not occur")
		}
		synctest.Test(t, func(t *testing.T) {
			if isolateBootstrapMember(t, delays[i%len(delays)]*time.Millisecond) {
				runs++
			}
		})
	}
}

// isolateBootstrapMember isolates a bootstrap member the given time after it became a follower, and checks
// its reads while it catches up. It returns false if the timing did not produce that scenario.
func isolateBootstrapMember(t *testing.T, after time.Duration) bool {
	c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart())
	for _, link := range [][2]string{{"n1", "n2"}, {"n1", "n3"}, {"n2", "n3"}} {
		c.Delay(link[0], link[1], 10*time.Millisecond)
	}
	for _, name := range threeNodes {
		c.Start(name)
	}
	n1, member := c.Node("n1"), c.Node("n3")
	for member.Cache.Stats().Role != monitor.RoleFollower {
		if member.Cache.Stats().Role == monitor.RoleLeader {
			member = c.Node("n2")
		}
		time.Sleep(time.Millisecond)
	}
	time.Sleep(after)
	c.Isolate(member.Name)
	if member.Cache.Readable() == nil || n1.Cache.WaitReady(ctx) != nil {
		return false // the node was too fast, or the cluster bootstrapped with two nodes
	}
	m := mapOn[[]byte](t, c, "n1", "m")
	for i := range 600 {
		ok(t, m.Set(ctx, fmt.Sprint(i), make([]byte, 10_000), imdgo.TTL(time.Second)))
	}
	ok(t, n1.Cache.Set("last", 1))
	time.Sleep(30 * time.Second)
	c.Heal()
	late := mapOn[[]byte](t, c, member.Name, "m")
	for has := false; !has; time.Sleep(time.Millisecond) {
		for key := range late.All() {
			t.Fatalf("%s returns %s 30 s after its expiry", member.Name, key)
		}
		readable := member.Cache.Readable() == nil
		_, has = member.Cache.Get("last")
		if readable && !has {
			t.Fatalf("%s is readable before it has applied the log", member.Name)
		}
	}
	return true
}

// Two of three pods are deleted, and their replacements cannot be scheduled. If the last pod failed its readiness
// probe, the outage of the cache would become one of the service.
func TestLastPodStaysReadableWithoutACluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAutoscaled(t)
		a.list(3)
		a.start(pods(1, 3))
		a.WaitReady()
		last, db := a.Node(pod(1)).Cache, new(countingSource)
		m, err := imdgo.OpenMap[string, int](last, "m")
		ok(t, err)
		get := func() string { return result(m.GetOrLoad(ctx, "k", db.load)) }
		wantResults(t, get(), "1 <nil>")
		awaitStores()

		a.Kill(pod(2))
		a.Kill(pod(3))
		a.silence(pods(2, 3)...)
		a.list(1)
		for range 180 {
			time.Sleep(time.Second)
			ok(t, last.Readable())
		}
		if a.log.count("event=entries_lost") != 1 {
			t.Fatal("the last pod has not abandoned its cluster")
		}
		wantFasterThan(t, 0, func() { wantResults(t, get(), "2 <nil>", get(), "2 <nil>") })
		wantNotReady(t, a.Node(pod(1)), "bootstrapping requires 2 seeds")
		wantNotReady(t, a.Node(pod(1)), "; start any missing nodes")

		a.dns.set("shop", pod(1), pod(4))
		a.Start(pod(4))
		a.WaitReady()
		ok(t, last.Readable())
	})
}

// A node stays readable after abandoning a cluster only because no entries are left to miss. That no longer holds
// when it later recovers the successor.
func TestRecoveringNodeIsNotReadable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart())
		abandoned, probe := make(chan struct{}, 1), make(chan error, 1)
		log := writerFunc(func(line []byte) {
			if bytes.Contains(line, []byte("event=entries_lost")) {
				abandoned <- struct{}{}
			} else if bytes.Contains(line, []byte("event=cluster_recovered")) {
				if role := c.Node("n1").Cache.Stats().Role; role != monitor.RoleJoining {
					t.Errorf("role during the recovery = %v, want joining", role)
				}
				probe <- c.Node("n1").Cache.Readable()
			}
		})
		logger := slog.New(slog.NewTextHandler(log, nil))
		n1 := c.Start("n1", pauseInRecovery(t, c, "n1"), imdgo.WithLogger(logger)).Cache
		c.Start("n2")
		c.Start("n3")
		c.WaitReady()
		ok(t, n1.Set("k", "v"))
		c.Kill("n2")
		c.Restart("n3")
		c.Start("n2")
		eventually(t, "n1 abandons the cluster", func() bool { return len(abandoned) > 0 })
		c.WaitReady()

		c.Kill("n2")
		c.Kill("n3")
		time.Sleep(5 * time.Second)
		ok(t, n1.Cluster().Recover(ctx))
		if <-probe == nil {
			t.Error("n1 was readable between two clusters")
		}
	})
}

// A node that was removed drops its entries, although the cluster still has them.
func TestRejoiningNodeIsNotReadable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithDeadMemberTimeout(deadMemberTimeout)))
		n3 := c.Node("n3")
		id := n3.Cache.Stats().NodeID
		c.Isolate("n3")
		time.Sleep(deadMemberTimeout + 10*time.Second)
		ok(t, n3.Cache.Readable()) // even in a minority
		c.Net().Delay("n1", "n3", 10*time.Millisecond)
		c.Net().Delay("n2", "n3", 10*time.Millisecond)
		c.Heal()
		for start := time.Now(); n3.Cache.Readable() == nil; time.Sleep(time.Millisecond) {
			if time.Since(start) > time.Minute {
				t.Fatal("n3 stayed readable")
			}
		}
		imdgotest.Eventually(t, 10*time.Second, n3.Cache.Readable)
		if now := n3.Cache.Stats().NodeID; now == id {
			t.Errorf("n3 is readable as %s without having rejoined", now)
		}
	})
}

func TestReadableAfterClose(t *testing.T) {
	c := newSingleNode(t)
	ok(t, c.WaitReady(ctx))
	ok(t, c.Readable())
	ok(t, c.Close())
	wantErr(t, c.Readable(), imdgo.ErrClosed)
}
