package integration

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/monitor"
)

// wantNameMismatch checks that n is not ready and that its error names the given clusters.
func wantNameMismatch(t *testing.T, n *imdgotest.Node, clusters ...string) {
	t.Helper()
	short, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	err := n.Cache.WaitReady(short)
	if !errors.Is(err, imdgo.ErrTimeout) {
		t.Errorf("WaitReady on %s = %v, want ErrTimeout", n.Name, err)
		return
	}
	for _, name := range clusters {
		if !strings.Contains(err.Error(), fmt.Sprintf("%q", name)) {
			t.Errorf("WaitReady error on %s does not name cluster %q: %v", n.Name, name, err)
		}
	}
}

// A staging node is started with the production seeds.
func TestNodeOfAnotherClusterCannotJoin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var production, staging lockedBuffer
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithClusterName("production"),
			imdgo.WithLogger(slog.New(slog.NewTextHandler(&production, &slog.HandlerOptions{Level: slog.LevelWarn})))))
		ok(t, c.Node("n1").Cache.Set("k", "secret"))
		n4 := c.Start("n4", imdgo.WithClusterName("staging"),
			imdgo.WithLogger(slog.New(slog.NewTextHandler(&staging, &slog.HandlerOptions{Level: slog.LevelWarn}))))
		wantNameMismatch(t, n4, "production", "staging")
		wantGet(t, "k", nil, n4)
		wantErr(t, n4.Cache.Set("k", "overwritten"), imdgo.ErrNoLeader)
		if role := n4.Cache.Stats().Role; role != monitor.RoleJoining {
			t.Errorf("n4 is %v, want %v", role, monitor.RoleJoining)
		}
		c.Kill("n4")
		wantGet(t, "k", "secret", c.Nodes()...)
		// The warnings name the peer. By now, n4 has retried for 15 s.
		for _, log := range []*lockedBuffer{&production, &staging} {
			if n := log.count("cluster name mismatch"); n != 3 {
				t.Errorf("%d warnings about another cluster, want one on each side of three pairs:\n%s", n, log)
			}
		}
	})
}

// Nodes with two different cluster names share one seed list.
func TestNodesWithDifferentClusterNamesDoNotBootstrap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 5, imdgotest.WithManualStart())
		for _, name := range []string{"n1", "n2"} {
			c.Start(name, imdgo.WithClusterName("blue"))
		}
		for _, name := range []string{"n3", "n4"} {
			c.Start(name) // with the default cluster name
		}
		for _, n := range c.Nodes() {
			wantNameMismatch(t, n, "blue", "default")
		}
		c.Start("n5")
		ok(t, waitReady(c, 20*time.Second, "n3", "n4", "n5"))
		wantNameMismatch(t, c.Node("n1"), "blue", "default")
		c.Restart("n1")
		c.Restart("n2")
		c.WaitReady()
	})
}

// A member that restarts with a different cluster name no longer counts toward the quorum.
func TestMemberWithWrongClusterNameCannotVote(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		c.Kill("n3")
		c.Start("n3", imdgo.WithClusterName("blue"))
		wantNameMismatch(t, c.Node("n3"), "blue", "default")
		ok(t, c.Node("n1").Cache.Set("k", 1))
		c.Kill("n2")
		if c.Node("n1").Cache.Set("k", 2) == nil {
			t.Error("write succeeded with one of three voters")
		}
		wantNameMismatch(t, c.Node("n1"), "blue", "default")
		c.Restart("n3")
		c.Restart("n2")
		c.WaitReady()
	})
}

// An unnamed cluster is given a name in a rolling restart and keeps its entries. After that, a different
// name is an error, because the directory may have been mounted in the wrong place.
func TestDataDirectoryKeepsTheClusterName(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := durableCluster(t, dir)
		ok(t, c.Node("n1").Cache.Set("k", 1))
		for _, name := range threeNodes {
			c.Stop(name)
			c.Start(name, imdgo.WithClusterName("production"))
		}
		c.WaitReady()
		wantGet(t, "k", 1, c.Nodes()...)
		c.Stop("n3")
		for _, name := range []string{"staging", "", "default"} {
			wrong, err := imdgo.New(imdgo.WithDataDir(filepath.Join(dir, "n3")), imdgo.WithBindAddr("n3:6701"),
				imdgo.WithNetwork(c.Net().Node("n3")), imdgo.WithClusterName(name))
			if err == nil {
				t.Errorf("New with cluster name %q accepted a production directory", name)
				ok(t, wrong.Close())
			} else if !strings.Contains(err.Error(), filepath.Join(dir, "n3")) ||
				!strings.Contains(err.Error(), `"production"`) {
				t.Errorf("the error does not name the directory and its cluster: %v", err)
			}
		}
		c.Start("n3", imdgo.WithClusterName("production"))
		c.WaitReady()
	})
}
