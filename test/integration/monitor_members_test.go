package integration

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/monitor"
)

// The new leader has never received a report from the dead leader, but knows how far the dead leader's log
// had advanced.
func TestDeadLeaderLagIsNotTheWholeLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		for i := range 1000 {
			ok(t, c.Leader().Cache.Set(fmt.Sprint(i), i))
		}
		time.Sleep(3 * time.Second)
		dead := c.Leader()
		id := dead.Cache.Stats().NodeID
		c.Kill(dead.Name)
		time.Sleep(10 * time.Second)
		for _, m := range c.Leader().Cache.Cluster().Members() {
			if m.NodeID == id && (m.Error == "" || m.LagEntries > 100) {
				t.Errorf("leader reports %+v, want an error and a small lag", m)
			}
		}
	})
}

func TestClusterShowsAllMembersOnEveryNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		ok(t, c.Leader().Cache.Set("k", "v"))
		time.Sleep(2 * time.Second)
		for _, n := range c.Nodes() {
			members := n.Cache.Cluster().Members()
			if len(members) != 3 {
				t.Fatalf("%s reports %d members, want 3: %+v", n.Name, len(members), members)
			}
			for _, m := range members {
				if m.Error != "" || m.Version == "" || m.BudgetBytes == 0 ||
					time.Since(m.LastSeen) > 4*time.Second || m.LagEntries > 0 || m.Lag > 0 {
					t.Errorf("%s reports %+v, want a healthy member", n.Name, m)
				}
				if leads := m.NodeID == c.Leader().Cache.Stats().NodeID; leads != (m.Role == monitor.RoleLeader) {
					t.Errorf("%s reports %s as %v", n.Name, m.NodeID, m.Role)
				}
			}
		}
	})
}

func TestMembersShowWhyMemberIsUnreachable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		dead, other := c.Followers()[0], c.Followers()[1]
		c.Kill(dead.Name)
		died := time.Now()
		ok(t, other.Cache.Set("k", "v"))
		time.Sleep(10 * time.Second)
		for _, n := range c.Nodes() {
			m, found := findMember(t, n, dead.Name)
			if !found || m.Error == "" || m.LastSeen.Sub(died).Abs() > 2*time.Second || m.LagEntries == 0 ||
				(m.Lag-10*time.Second).Abs() > 2*time.Second {
				t.Errorf("%s reports %+v for a member that died %v ago", n.Name, m, time.Since(died))
			}
		}
		c.Start(dead.Name)
	})
}

// A fourth node joins and dies permanently, and then another node dies. Two of four voters are not a
// majority, so the cluster could not heal unless the first had been removed.
func TestDeadMemberIsRemovedBeforeTheNextFailure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		c.Start("n4")
		c.WaitReady()
		c.Kill("n4")
		time.Sleep(deadMemberTimeout - 5*time.Second)
		if _, found := findMember(t, c.Leader(), "n4"); !found {
			t.Error("n4 was removed too early")
		}
		time.Sleep(10 * time.Second)
		if m, found := findMember(t, c.Leader(), "n4"); found {
			t.Errorf("n4 is still a member: %+v", m)
		}
		c.Kill(c.Followers()[0].Name)
		ok(t, c.Leader().Cache.Set("k", "v"))
		c.Start("n4")
		c.WaitReady()
		wantGet(t, "k", "v", c.Node("n4"))
	})
}

func TestDeadMemberStaysIfTimeoutIsZero(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithDeadMemberTimeout(0)))
		dead := c.Followers()[0].Name
		c.Kill(dead)
		time.Sleep(2 * deadMemberTimeout)
		if _, found := findMember(t, c.Leader(), dead); !found {
			t.Errorf("%s was removed", dead)
		}
		c.Start(dead)
	})
}

// Five nodes are partitioned. The majority removes the minority one member at a time, never the other way
// around.
func TestPartitionNeverRemovesMajority(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 5)
		leader := c.Leader()
		small, large := []*imdgotest.Node{leader, c.Followers()[0]}, c.Followers()[1:]
		c.Partition([]string{small[0].Name, small[1].Name}, []string{large[0].Name, large[1].Name, large[2].Name})
		time.Sleep(4 * time.Minute)
		if got := countVoters(large[0]); got != 3 {
			t.Errorf("majority side has %d voters, want 3: %+v", got, large[0].Cache.Cluster().Members())
		}
		if got := countVoters(small[0]); got != 5 {
			t.Errorf("minority side has %d voters, want 5: %+v", got, small[0].Cache.Cluster().Members())
		}
		ok(t, large[0].Cache.Set("k", "v"))
		c.Heal()
		c.WaitReady()
		wantGet(t, "k", "v", c.Nodes()...)
		time.Sleep(2 * time.Second)
		if got := countVoters(c.Leader()); got != 5 {
			t.Errorf("the healed cluster has %d voters, want 5", got)
		}
	})
}

// A suspended leader has not been monitoring the others, so it must not consider them dead when it resumes.
func TestSuspendedLeaderRemovesNoMember(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		time.Sleep(2 * time.Second)
		for range 3 {
			leader := c.Leader()
			c.Isolate(leader.Name)
			time.Sleep(55 * time.Second)
			c.Heal()
			c.WaitReady()
			time.Sleep(2 * time.Second)
		}
		if got := countVoters(c.Leader()); got != 3 {
			t.Errorf("the cluster has %d voters, want 3", got)
		}
	})
}

// Three of seven members are no majority, but they are a quorum of the five voters.
func TestWritesWaitOnlyForFiveVoters(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 7)
		time.Sleep(5 * time.Second)
		leader := c.Leader()
		if got := countVoters(leader); got != 5 {
			t.Fatalf("%d voters, want 5", got)
		}
		quorum := []string{leader.Name}
		var others []string
		for _, n := range c.Nodes() {
			if len(quorum) < 3 && n.Cache.Stats().Role == monitor.RoleFollower {
				quorum = append(quorum, n.Name)
			} else if n.Name != leader.Name {
				others = append(others, n.Name)
			}
		}
		c.Partition(quorum, others)
		wantFasterThan(t, 0, func() { ok(t, leader.Cache.Set("k", "v")) })
		c.Heal()
	})
}

func TestNodesBeyondMaxVotersAreNonVoters(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 5, imdgotest.WithCacheOptions(imdgo.WithMaxVoters(3)))
		time.Sleep(5 * time.Second)
		ok(t, c.Leader().Cache.Set("k", "v"))
		settle()
		for _, n := range c.Nodes() {
			if got := countVoters(n); got != 3 {
				t.Errorf("%s reports %d voters, want 3: %+v", n.Name, got, n.Cache.Cluster().Members())
			}
			ok(t, n.Cache.WaitReady(ctx))
			wantGet(t, "k", "v", n)
			wantLinearizable(t, "k", "v", n)
			ok(t, n.Cache.Set(n.Name, "written there"))
			wantGet(t, n.Name, "written there", n)
		}
	})
}

func TestNonVoterIsPromotedWhenVoterLeaves(t *testing.T) {
	t.Parallel()
	for name, leave := range map[string]func(*imdgotest.Cluster, string){
		"closed": (*imdgotest.Cluster).Stop,
		"killed": func(c *imdgotest.Cluster, node string) {
			c.Kill(node)
			time.Sleep(deadMemberTimeout + 5*time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 5, imdgotest.WithCacheOptions(imdgo.WithMaxVoters(3)))
				time.Sleep(5 * time.Second)
				for _, m := range c.Leader().Cache.Cluster().Members() {
					if m.Role == monitor.RoleFollower {
						leave(c, strings.TrimSuffix(m.Address, ":6701"))
						break
					}
				}
				time.Sleep(4 * time.Second)
				if got := countVoters(c.Leader()); got != 3 || len(c.Leader().Cache.Cluster().Members()) != 4 {
					t.Errorf("%d voters, want 3: %+v", got, c.Leader().Cache.Cluster().Members())
				}
			})
		})
	}
}

// All voters leave at the same time. The non-voters hold all entries and must take over with them.
func TestNonVotersTakeOverWhenAllVotersClose(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 6, imdgotest.WithCacheOptions(imdgo.WithMaxVoters(3)))
		time.Sleep(5 * time.Second)
		ok(t, c.Leader().Cache.Set("k", "v"))
		var leaving []string
		for _, m := range c.Leader().Cache.Cluster().Members() {
			if m.Role != monitor.RoleNonVoter {
				leaving = append(leaving, strings.TrimSuffix(m.Address, ":6701"))
			}
		}
		closeTogether(c, leaving...)
		c.WaitReady()
		wantGet(t, "k", "v", c.Nodes()...)
		time.Sleep(4 * time.Second)
		if got := countVoters(c.Leader()); got != 3 {
			t.Errorf("%d voters, want 3: %+v", got, c.Leader().Cache.Cluster().Members())
		}
	})
}

func TestWaitReadyNamesMissingVoters(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		time.Sleep(2 * time.Second)
		alive := c.Leader()
		dead := []string{c.Followers()[0].Name, c.Followers()[1].Name}
		c.Kill(dead[0])
		c.Kill(dead[1])
		time.Sleep(5 * time.Second)
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		err := alive.Cache.WaitReady(short)
		wantErr(t, err, imdgo.ErrNoLeader)
		problems := problemsNamed(alive.Cache, "quorum_lost")
		if len(problems) != 1 {
			t.Fatalf("got the problems %+v, want one quorum_lost", problems)
		}
		for _, name := range dead {
			if !strings.Contains(err.Error(), name+":") || !strings.Contains(problems[0].Text, name+":") {
				t.Errorf("%s is missing, error %v, problem %q", name, err, problems[0].Text)
			}
		}
		if alive.Cache.Stats().QuorumLost.IsZero() {
			t.Error("Stats.QuorumLost is zero")
		}
		c.Start(dead[0])
		c.Start(dead[1])
		c.WaitReady()
		leader := c.Leader().Cache
		since, problems := leader.Stats().QuorumLost, problemsNamed(leader, "quorum_lost")
		if !since.IsZero() || len(problems) > 0 {
			t.Errorf("the quorum is back, and the leader still reports %v, %+v", since, problems)
		}
	})
}

// Nine nodes with data directories are scaled down to three. The six that stop include all voters, and they
// remain members.
func TestScalingDownWithDataDirectories(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 9, imdgotest.WithDataDirs(dir))
		ok(t, c.Leader().Cache.Set("k", "v"))
		var stopping []string
		for _, role := range []monitor.Role{monitor.RoleLeader, monitor.RoleFollower, monitor.RoleNonVoter} {
			for _, m := range c.Leader().Cache.Cluster().Members() {
				if m.Role == role && len(stopping) < 6 {
					stopping = append(stopping, strings.TrimSuffix(m.Address, ":6701"))
				}
			}
		}
		closeTogether(c, stopping...)
		c.WaitReady()
		ok(t, c.Nodes()[0].Cache.Set("k", "v2"))
		for _, name := range stopping {
			c.Start(name)
		}
		c.WaitReady()
		wantGet(t, "k", "v2", c.Nodes()...)
	})
}

func TestBudgetOfRemovedMemberDoesNotCount(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(64<<20)))
		time.Sleep(2 * time.Second)
		before := c.Leader().Cache.Stats().BudgetBytes
		c.Start("n4", imdgo.WithMemoryBytes(16<<20))
		c.WaitReady()
		if s := c.Leader().Cache.Stats(); s.BudgetBytes >= before || !strings.HasPrefix(s.BudgetNodeID, "n4:") {
			t.Errorf("budget is %d bytes, set by %s, want the smaller budget of n4", s.BudgetBytes, s.BudgetNodeID)
		}
		c.Kill("n4")
		time.Sleep(deadMemberTimeout + 10*time.Second)
		if s := c.Leader().Cache.Stats(); s.BudgetBytes != before {
			t.Errorf("the budget is %d of %s, want %d", s.BudgetBytes, s.BudgetNodeID, before)
		}
	})
}

// The leader probes a silent member for each request to join, in case the sender has replaced it. Those probes must not
// queue up, or the requests time out, and delay the removal of that member.
func TestSilentMemberDoesNotDelayScaleUp(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		ok(t, c.Start("lost").Cache.WaitReady(ctx))
		c.Isolate("lost")
		c.Kill("lost")
		time.Sleep(10 * time.Second)
		var added []*imdgotest.Node
		for i := range 20 {
			added = append(added, c.Start(fmt.Sprint("pod", i)))
		}
		start := time.Now()
		for _, n := range added {
			ok(t, n.Cache.WaitReady(ctx))
		}
		if took := time.Since(start); took > 5*time.Second {
			t.Errorf("the new nodes were ready after %v, want at most 5 s", took)
		}
	})
}

// firewall drops the dials to hosts whose names start with "hidden", and counts those in progress.
type firewall struct {
	imdgo.Network
	dials *atomic.Int64
}

func (f firewall) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if !strings.HasPrefix(addr, "hidden") {
		return f.Network.Dial(ctx, addr)
	}
	f.dials.Add(1)
	defer f.dials.Add(-1)
	<-ctx.Done()
	return nil, ctx.Err()
}

// clusterBehindFirewall starts three nodes that cannot dial the hidden hosts, but accept their connections.
func clusterBehindFirewall(t *testing.T) (c *imdgotest.Cluster, dials *atomic.Int64) {
	c, dials = imdgotest.NewCluster(t, 3, imdgotest.WithManualStart()), new(atomic.Int64)
	for _, name := range threeNodes {
		c.Start(name, imdgo.WithNetwork(firewall{c.Net().Node(name), dials}))
	}
	c.WaitReady()
	return c, dials
}

// Nodes that the leader cannot dial request to join forever, and each attempt costs it a timeout.
func TestUnreachableNodesDoNotDelayOthers(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := clusterBehindFirewall(t)
		for i := range 5 {
			defer c.Stop(c.Start(fmt.Sprint("hidden", i)).Name) // they never get a replica to compare
		}
		time.Sleep(20 * time.Second)
		limited, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		ok(t, c.Start("pod").Cache.WaitReady(limited))
	})
}

// Each request to join makes the leader dial, so a flood of them must not exhaust its file descriptors.
func TestLeaderServesOneJoinRequestPerSender(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, dials := clusterBehindFirewall(t)
		sender, leader := newFaultyMember(t, c.Net(), "hidden", 1), c.Leader().Name+":6701"
		request := sender.request(rpc.KindMembership, "join", map[string]any{"noSeeds": true})
		var requests sync.WaitGroup
		for range 100 {
			requests.Go(func() { _, _ = sender.call(leader, rpc.Recipient{Kind: rpc.KindMembership}, request) })
		}
		requests.Wait()
		if n := dials.Load(); n != 1 {
			t.Errorf("the leader has %d dials in progress, want 1", n)
		}
	})
}
