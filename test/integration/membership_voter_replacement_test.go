package integration

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

// followerName returns the name of a voter that is not the leader.
func followerName(t *testing.T, c *imdgotest.Cluster) string {
	t.Helper()
	return nameWithRole(t, c, monitor.RoleFollower)
}

func nameWithRole(t *testing.T, c *imdgotest.Cluster, role monitor.Role) string {
	t.Helper()
	members := c.Leader().Cache.Cluster().Members()
	i := slices.IndexFunc(members, func(m monitor.Member) bool { return m.Role == role })
	if i < 0 {
		t.Fatalf("no member has the role %v: %+v", role, members)
	}
	name, _, err := net.SplitHostPort(members[i].Address)
	ok(t, err)
	return name
}

// readyTime returns how long WaitReady takes.
func readyTime(t *testing.T, n *imdgotest.Node) time.Duration {
	t.Helper()
	start := time.Now()
	ok(t, n.Cache.WaitReady(ctx))
	return time.Since(start)
}

// An old pod is killed as soon as its replacement is ready. With a pace of 0, the next pod is up before the
// leader has noticed that the previous one was killed.
func TestRollingUpdateWithoutClose(t *testing.T) {
	t.Parallel()
	type rollout struct {
		pods   int
		pace   time.Duration
		vanish bool // the address drops packets instead of refusing connections
	}
	rollouts := []rollout{{2, 0, true}, {3, 0, false}}
	if testtier.IsLong() {
		rollouts = append(rollouts, []rollout{
			{3, 0, true}, {5, 0, true}, {10, 0, true}, {4, 1500 * time.Millisecond, true},
			{3, 10 * time.Second, false}, {5, 10 * time.Second, false}, {10, 10 * time.Second, false},
		}...)
	}
	for _, r := range rollouts {
		t.Run(fmt.Sprintf("%d pods, pace %v, vanish %v", r.pods, r.pace, r.vanish), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDeployment(t, r.pods)
				ok(t, d.Leader().Cache.Set("session", "ada"))
				// A second rollout starts while the pods of the first one are still members.
				for range r.pods + min(r.pods, 3) {
					next := d.add()
					time.Sleep(r.pace)
					ok(t, next.Cache.WaitReady(ctx))
					if r.vanish {
						d.Isolate(d.pods[0])
					}
					d.killOldest()
					start := time.Now()
					ok(t, next.Cache.Set("probe", 1))
					if waited := time.Since(start); waited > 5*time.Second {
						t.Errorf("a write on %s waited for %v", next.Name, waited)
					}
				}
				d.WaitReady()
				wantGet(t, "session", "ada", d.Nodes()...)
			})
		})
	}
}

// Neither the new pod nor the leader finds the pod in its first lookup.
func TestPodThatAppearsLateInDNSReplacesDeadVoter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, 3, imdgo.WithMaxVoters(3))
		late := d.Start(pod(9))
		d.WaitReady()
		d.pods = append(d.pods, late.Name)
		d.killOldest()
		ok(t, late.Cache.WaitReady(ctx))
		d.killOldest()
		ok(t, late.Cache.Set("k", "v"))
	})
}

// Two of five voters are dead. If a non-voter that is still catching up were promoted, all writes would
// wait for it.
func TestLaggingNonVoterIsNotPromoted(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 6)
		leader, lagging := c.Leader(), nameWithRole(t, c, monitor.RoleNonVoter)
		time.Sleep(2 * time.Second) // it has reported that it is caught up
		c.Isolate(lagging)
		followers := slices.DeleteFunc(c.Followers(), func(n *imdgotest.Node) bool { return n.Name == lagging })
		for _, n := range followers[:2] {
			c.Kill(n.Name)
		}
		for i := range 400 {
			ok(t, leader.Cache.Set(strconv.Itoa(i%10), make([]byte, 32<<10)))
		}
		time.Sleep(3 * time.Second)
		c.Heal()
		c.Delay(leader.Name, lagging, 150*time.Millisecond)
		imdgotest.Eventually(t, time.Minute, func() error {
			start := time.Now()
			ok(t, leader.Cache.Set("k", "v"))
			if waited := time.Since(start); waited > time.Second {
				t.Fatalf("a write waited for %v", waited)
			}
			if m, _ := findMember(t, leader, lagging); m.Role != monitor.RoleFollower {
				return fmt.Errorf("%s has not been promoted", lagging)
			}
			return nil
		})
	})
}

func TestRollingUpdateWithoutCloseKeepsPartitionedMaps(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const pods, keys = 3, 100
		sessions := func(n *imdgotest.Node) *imdgo.PartitionedMap[string, string] {
			m, err := imdgo.OpenPartitionedMap[string, string](n.Cache, "sessions")
			ok(t, err)
			return m
		}
		d := newDeployment(t, pods, imdgo.WithPartitionCount(8))
		m := sessions(d.Leader())
		for i := range keys {
			ok(t, m.Set(ctx, strconv.Itoa(i), "ada"))
		}
		for range 2 * pods {
			next := d.add()
			imdgotest.Eventually(t, time.Minute, func() error { return next.Cache.WaitReady(ctx) })
			d.killOldest()
		}
		d.WaitReady()
		m = sessions(d.Leader())
		for i := range keys {
			_, err := m.GetEntry(ctx, strconv.Itoa(i), imdgo.Linearizable)
			ok(t, err)
		}
	})
}

func TestNonVoterReplacesDeadVoter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 4, imdgotest.WithCacheOptions(imdgo.WithMaxVoters(3)))
		leader, dead, successor := c.Leader(), followerName(t, c), nameWithRole(t, c, monitor.RoleNonVoter)
		if took := readyTime(t, c.Node(successor)); took > 100*time.Millisecond {
			t.Errorf("with all voters alive, WaitReady of the non-voter took %v", took)
		}

		c.Kill(dead)
		if took := readyTime(t, leader); took > 100*time.Millisecond {
			t.Errorf("WaitReady of a voter took %v", took)
		}
		if took := readyTime(t, c.Node(successor)); took > 4*time.Second {
			t.Errorf("the replacement took %v", took)
		}
		for name, want := range map[string]monitor.Role{successor: monitor.RoleFollower, dead: monitor.RoleNonVoter} {
			if m, _ := findMember(t, leader, name); m.Role != want {
				t.Errorf("%s has the role %v, want %v", name, m.Role, want)
			}
		}

		c.Kill(leader.Name)
		ok(t, c.Node(successor).Cache.Set("k", "v"))
	})
}

func TestWaitReadyNamesPendingReplacement(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 4, imdgotest.WithCacheOptions(imdgo.WithMaxVoters(3)))
		successor := c.Node(nameWithRole(t, c, monitor.RoleNonVoter))
		c.Kill(followerName(t, c))
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		err := successor.Cache.WaitReady(brief)
		wantErr(t, err, imdgo.ErrTimeout)
		if want := "an unreachable voter has yet to be replaced"; !strings.Contains(err.Error(), want) {
			t.Errorf("got error %q, want one with %q", err, want)
		}
	})
}

func TestNodeOutsideTheSeedsReplacesNoVoter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMaxVoters(3)))
		job := c.Start("job")
		c.WaitReady()
		dead := followerName(t, c)
		c.Kill(dead)
		for range 5 {
			if took := readyTime(t, job); took > 100*time.Millisecond {
				t.Errorf("WaitReady took %v", took)
			}
			time.Sleep(time.Second)
		}
		if m, _ := findMember(t, c.Leader(), dead); m.Role != monitor.RoleFollower {
			t.Errorf("%s has been demoted without a successor", dead)
		}
	})
}

// A slow voter is not suspected to be dead, so WaitReady must not wait for it to be replaced.
func TestWaitReadyDoesNotWaitForSlowVoter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 4, imdgotest.WithCacheOptions(imdgo.WithMaxVoters(3)))
		slow := followerName(t, c)
		c.Delay(c.Leader().Name, slow, 300*time.Millisecond)
		time.Sleep(5 * time.Second)
		if took := readyTime(t, c.Node(nameWithRole(t, c, monitor.RoleNonVoter))); took > 2*time.Second {
			t.Errorf("WaitReady took %v", took)
		}
		if m, _ := findMember(t, c.Leader(), slow); m.Role == monitor.RoleNonVoter {
			t.Errorf("%s has been demoted", slow)
		}
	})
}

// Three of the five original voters are partitioned away one by one, and each is replaced. They are a
// majority of a configuration that the first of them still uses.
func TestReplacedVotersElectNoLeader(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 7)
		var minority, majority []string
		isolate := func(name string) {
			minority, majority = append(minority, name), nil
			for _, n := range c.Nodes() {
				if !slices.Contains(minority, n.Name) {
					majority = append(majority, n.Name)
				}
			}
			c.Partition(minority, majority)
			time.Sleep(5 * time.Second)
		}
		for range 3 {
			isolate(followerName(t, c))
		}
		ok(t, c.Node(majority[0]).Cache.Set("k", "majority"))
		var writes sync.WaitGroup
		for _, name := range minority {
			writes.Go(func() {
				if c.Node(name).Cache.Set("k", "minority") == nil {
					t.Errorf("%s has accepted a write", name)
				}
			})
		}
		writes.Wait()
		c.Heal()
		c.WaitReady()
		wantGet(t, "k", "majority", c.Nodes()...)
		if got := countVoters(c.Leader()); got != 5 {
			t.Errorf("the healed cluster has %d voters, want 5", got)
		}
	})
}

// A voter dies, and a pod starts in a new zone before the leader notices. If that pod replaced a live voter and became
// ready, the rollout would stop the next pod, and lose the quorum. The leader acts once a second, so the test tries
// each part of that second.
func TestBetterZoneDoesNotDisplaceLiveVoterAfterDeath(t *testing.T) {
	t.Parallel()
	for offset := time.Duration(0); offset < time.Second; offset += 200 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			d, dead := newDeployment(t, 2, imdgo.WithMaxVoters(3), imdgo.WithZone("a")), pod(3)
			d.dns.set("shop-cache", pods(1, 3)...)
			d.Start(dead, imdgo.WithZone("b"))
			time.Sleep(10*time.Second + offset)
			d.Isolate(dead) // no connection is reset
			d.dns.set("shop-cache", pod(1), pod(2), pod(4))
			readyTime(t, d.Start(pod(4), imdgo.WithZone("c")))
			for _, m := range d.Leader().Cache.Cluster().Members() {
				if strings.HasPrefix(m.Address, dead+":") && m.Role == monitor.RoleFollower {
					t.Errorf("offset %v: the new pod is ready, although the dead one still votes", offset)
				}
			}
		})
	}
}

// For the first minute, cached DNS responses list only the old pods.
func TestRolloutFasterThanDNS(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, 3)
		ok(t, d.Node(pod(1)).Cache.Set("session", "Ada"))
		defer time.AfterFunc(time.Minute, func() { d.dns.set("shop-cache", pod(4), pod(5), pod(6)) }).Stop()
		for i := 1; i <= 3; i++ {
			ok(t, d.Start(pod(i+3)).Cache.WaitReady(within(t, 2*time.Minute)))
			time.Sleep(10 * time.Second)
			d.Kill(pod(i))
		}
		d.WaitReady()
		wantGet(t, "session", "Ada", d.Nodes()...)
	})
}

// Four voters remain, so only a listed node may replace the fifth.
func TestUnlistedNodeWaitsForDNSOnlyWhileItIsNeeded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, 5, imdgo.WithDeadMemberTimeout(time.Hour))
		start := time.Now()
		job := d.Start(pod(9))
		ok(t, job.Cache.WaitReady(within(t, 3*time.Second)))
		d.killOldest()
		wantNotReady(t, job, "until DNS lists it", "90 s")
		ok(t, job.Cache.WaitReady(within(t, 2*time.Minute)))
		if took := time.Since(start); took < 90*time.Second || took > 93*time.Second {
			t.Errorf("the job was ready after %v, want 90 s", took)
		}
	})
}
