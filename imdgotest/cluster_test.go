package imdgotest_test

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
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// onClusters runs a test with a cluster in a synctest bubble, and with a cluster over TCP.
func onClusters(t *testing.T, test func(t *testing.T, c *imdgotest.Cluster)) {
	t.Run("memory", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, imdgotest.NewCluster(t, 3)) })
	})
	t.Run("tcp", func(t *testing.T) {
		t.Parallel()
		test(t, imdgotest.NewCluster(t, 3, imdgotest.WithLoopback()))
	})
}

func names(nodes []*imdgotest.Node) string {
	var all []string
	for _, n := range nodes {
		all = append(all, n.Name)
	}
	return strings.Join(all, " ")
}

func TestLeaderAndFollowers(t *testing.T) {
	testtier.Standard(t)
	onClusters(t, func(t *testing.T, c *imdgotest.Cluster) {
		if got := names(c.Nodes()); got != "n1 n2 n3" {
			t.Errorf("Nodes() = %s, want n1 n2 n3", got)
		}
		old := c.Leader()
		for _, f := range c.Followers() {
			if f.Name == old.Name {
				t.Errorf("the leader %s is among its followers", f.Name)
			}
		}
		c.Isolate(old.Name)
		if now := c.Leader(); now.Name == old.Name { // the old leader does not know yet that it is isolated
			t.Errorf("Leader returns %s, which is isolated", now.Name)
		}
	})
}

func TestKilledNodeStartsAsNewMember(t *testing.T) {
	testtier.Standard(t)
	onClusters(t, func(t *testing.T, c *imdgotest.Cluster) {
		if err := c.Node("n1").Cache.Set("a", "b"); err != nil {
			t.Fatal(err)
		}
		first := c.Node("n2")
		id := first.Cache.Stats().NodeID
		c.Kill("n2")
		if got := names(c.Nodes()); got != "n1 n3" {
			t.Errorf("Nodes() = %s, want n1 n3", got)
		}
		again := c.Restart("n2")
		if again == first || c.Node("n2") != again {
			t.Error("Restart returned the killed node")
		}
		c.WaitReady()
		if v, _ := again.Cache.Get("a"); v != "b" || again.Cache.Stats().NodeID == id {
			t.Errorf("restarted node has value %v and NodeID %s; want b and a NodeID other than %s", v,
				again.Cache.Stats().NodeID, id)
		}
		c.Stop("n2")
		c.Restart("n2") // a stopped node
		c.WaitReady()
	})
}

func TestAdvanceExpiresEntries(t *testing.T) {
	onClusters(t, func(t *testing.T, c *imdgotest.Cluster) {
		follower := c.Followers()[0]
		if err := follower.Cache.Set("a", "b", imdgo.TTL(time.Minute)); err != nil {
			t.Fatal(err)
		}
		if err := c.Converged(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.Skew(follower.Name, time.Hour)
		if _, ok := follower.Cache.Get("a"); !ok {
			t.Error("a skewed wall clock expired the entry")
		}
		c.Advance(time.Minute)
		imdgotest.Eventually(t, time.Second, func() error {
			if _, ok := follower.Cache.Get("a"); ok {
				return errors.New("the entry outlived its TTL")
			}
			return nil
		})
	})
}

func TestConvergedListsReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		behind := c.Followers()[0].Name
		c.Isolate(behind)
		if err := c.Leader().Cache.Set("a", 1); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := c.Converged(ctx); err == nil || !strings.Contains(err.Error(), behind+" at index") {
			t.Errorf("Converged() = %v, want an error that lists the lagging node", err)
		}
		c.Heal()
		if err := c.Converged(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestEventually(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start, checks := time.Now(), 0
		imdgotest.Eventually(t, time.Hour, func() error {
			checks++
			if time.Since(start) < time.Minute {
				return errors.New("not yet")
			}
			return nil
		})
		if took := time.Since(start); took > time.Minute+20*time.Millisecond || checks < 3000 {
			t.Errorf("%d checks in %v, want at least 3000 in 1m", checks, took)
		}
	})
}

// fatalRecorder records the message passed to Fatalf, and stops the test without failing it.
type fatalRecorder struct {
	testing.TB
	t       *testing.T
	message chan string
}

func (f *fatalRecorder) Helper() {}
func (f *fatalRecorder) Fatalf(format string, a ...any) {
	f.message <- fmt.Sprintf(format, a...)
	f.t.SkipNow()
}

func TestEventuallyFailsTheTest(t *testing.T) {
	message := make(chan string, 1)
	t.Run("inner", func(t *testing.T) {
		imdgotest.Eventually(&fatalRecorder{t: t, message: message}, time.Millisecond, func() error {
			return errors.New("not yet")
		})
		t.Error("Eventually returned")
	})
	if got := <-message; got != "condition not met after 1ms: not yet" {
		t.Errorf("the message is %q, want the timeout and the last error", got)
	}
}
