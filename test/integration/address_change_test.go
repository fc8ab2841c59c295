package integration

import (
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// restartAt restarts a killed node with its data directory at a new address.
func restartAt(c *imdgotest.Cluster, dir, from, to string, opts ...imdgo.Option) *imdgotest.Node {
	return c.Start(to, append(opts, imdgo.WithDataDir(filepath.Join(dir, from)))...)
}

func TestNodeWithDataDirectoryRestartsAtNewAddress(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(dir))
		for i, name := range []string{c.Followers()[0].Name, c.Leader().Name} {
			key := name + " is away"
			id := c.Node(name).Cache.Stats().NodeID
			c.Kill(name)
			time.Sleep(time.Second)
			ok(t, c.Leader().Cache.Set(key, "v"))
			moved := restartAt(c, dir, name, "moved-"+name)
			ok(t, moved.Cache.WaitReady(ctx))
			wantGet(t, key, "v", moved)
			if now := moved.Cache.Stats().NodeID; now != id {
				t.Errorf("NodeID changed from %s to %s", id, now)
			}
			time.Sleep(3 * time.Second)
			members := c.Leader().Cache.Cluster().Members()
			if len(members) != 3 {
				t.Fatalf("move %d: %d members, want 3: %+v", i, len(members), members)
			}
			for _, m := range members {
				if m.NodeID == id && (m.Address != "moved-"+name+":6701" || m.Error != "") {
					t.Errorf("leader reports %+v, want the new address and no error", m)
				}
			}
		}
	})
}

// A new node takes the address, and so the name, of a dead one, which then returns at another address.
func TestReplacedNodeRejoinsFromNewAddress(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"n1", "n3"} { // the first dials the others, and the last is dialed
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(dir))
				c.Kill(name)
				successor := c.Start(name, imdgo.WithDataDir(filepath.Join(dir, "successor")))
				ok(t, successor.Cache.WaitReady(ctx))
				ok(t, successor.Cache.Set("k", "v"))
				moved := restartAt(c, dir, name, "moved")
				c.WaitReady()
				wantLinearizable(t, "k", "v", moved)
			})
		})
	}
}

// All nodes stop and restart at new addresses, some of which belonged to other nodes.
func TestAllNodesRestartAtNewAddresses(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(dir))
		ok(t, c.Leader().Cache.Set("k", "v"))
		settle()
		for _, n := range c.Nodes() {
			c.Kill(n.Name)
		}
		members := imdgo.WithMembers("n2", "n3", "n4")
		restartAt(c, dir, "n1", "n2", members)
		restartAt(c, dir, "n2", "n3", members)
		restartAt(c, dir, "n3", "n4", members)
		c.WaitReady()
		wantGet(t, "k", "v", c.Nodes()...)
		if id := c.Node("n2").Cache.Stats().NodeID; !strings.HasPrefix(id, "n1:") {
			t.Errorf("NodeID of the node that moved from n1 = %s", id)
		}
	})
}

// A node that moves keeps its old address as its name. A node of another deployment that starts there must not displace
// its connections, even if the handshake cannot tell the deployments apart.
func TestOldAddressOfMovedNodePassesToAnotherDeployment(t *testing.T) {
	t.Parallel()
	for name, distinct := range map[string][]imdgo.Option{
		"other cluster name": {imdgo.WithClusterName("staging")},
		"other secret":       {imdgo.WithSecret(strings.Repeat("a secret for staging ", 2))},
		"only other seeds":   nil,
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 2, imdgotest.WithDataDirs(dir))
				ok(t, c.Leader().Cache.Set("k", "v"))
				ok(t, c.Leader().Cache.Cluster().TransferLeadership(ctx, c.Node("n2").Cache.Stats().NodeID))
				c.Delay("n2", "n1", 10*time.Millisecond)
				c.Delay("n2", "moved", 30*time.Millisecond)
				c.Kill("n1")
				_ = c.Node("n2").Cache.Set("uncommitted", "v") // only n2 can win an election now
				c.Start("n1", append(distinct, imdgo.WithMembers("n1", "y", "z"), imdgo.WithDataDir(t.TempDir()))...)
				time.Sleep(5 * time.Second)
				moved := restartAt(c, dir, "n1", "moved")
				time.Sleep(5 * time.Second)
				wantLinearizable(t, "k", "v", moved)
				c.Kill("n1")
				time.Sleep(5 * time.Second)
				wantLinearizable(t, "k", "v", moved)
			})
		})
	}
}
