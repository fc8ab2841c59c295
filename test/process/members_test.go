package process

import (
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

// A rolling restart calls WaitReady between nodes. No write on another node may fail, whether the nodes
// close or are killed.
func TestRollingRestart(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	forEachVariant(t, func(c *cluster) {
		nodes := c.add(3)
		c.start(nodes...)
		c.useCounters = true
		for i, p := range nodes {
			others := append(append([]*process(nil), nodes[:i]...), nodes[i+1:]...)
			stop := c.startLoad(others...)
			p.close()
			c.start(p)
			p.kill()
			c.start(p)
			stop()
		}
		nodes[0].call("Set", Entry{Key: "k", Value: "v"}, nil)
		for _, p := range nodes {
			c.eventually("each node has the last write", func() bool { return p.get("k") == "v" })
			c.eventually("each node sees three members", func() bool { return len(p.members()) == 3 })
		}
		c.checkCounters(nodes[0])
	})
}

func countVoters(members []monitor.Member) (n int) {
	for _, m := range members {
		if m.Role != monitor.RoleNonVoter {
			n++
		}
	}
	return n
}

// Three instances scale out to nine and back. The six new ones stop at the same time. No write on the other
// three may fail.
func TestScaling(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachVariant(t, func(c *cluster) {
		old := c.add(3)
		c.start(old...)
		c.useCounters = true
		stop := c.startLoad(old...)
		added := c.add(6)
		c.start(added...)
		c.eventually("all nine are members, and only the seeds are voters", func() bool {
			return len(added[5].members()) == 9 && countVoters(added[5].members()) == len(old)
		})
		closed := make(chan bool)
		for _, p := range added {
			go func() { p.close(); closed <- true }()
		}
		for range added {
			<-closed
		}
		c.waitReady(old...)
		stop()
		old[0].call("Set", Entry{Key: "k", Value: "v"}, nil)
		for _, p := range old {
			c.eventually("each node has the last write", func() bool { return p.get("k") == "v" })
		}
		c.checkCounters(old[0])
	})
}

// Two of three nodes are killed, and the third recovers without them. They return together and join it.
func TestLostQuorum(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachVariant(t, func(c *cluster) {
		nodes := c.add(3)
		c.start(nodes...)
		nodes[0].call("Set", Entry{Key: "k", Value: "v"}, nil)
		alive := nodes[1]
		c.eventually("the write has arrived", func() bool { return alive.get("k") == "v" })
		nodes[0].kill()
		nodes[2].kill()
		c.eventually("the node knows which voters are missing", func() bool {
			missing := alive.stats().Missing
			return strings.Contains(missing, nodes[0].addr) && strings.Contains(missing, nodes[2].addr)
		})
		if err := alive.try("WaitReady", time.Second, nil); err == nil ||
			!strings.Contains(err.Error(), "lost its quorum") {
			c.t.Errorf("WaitReady returns %v", err)
		}
		alive.call("Recover", 0, nil)
		alive.call("Set", Entry{Key: "k", Value: "v2"}, nil)
		c.start(nodes[0], nodes[2])
		for _, p := range nodes {
			if v := p.get("k"); v != "v2" {
				c.t.Errorf("%s has %q, want the write after the recovery", p.addr, v)
			}
		}
	})
}

// A node dies permanently and is removed. All others are then suspended for longer than the dead member
// timeout. When they resume, no other member is removed.
func TestDeadMemberIsRemoved(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachVariant(t, func(c *cluster) {
		c.settings.DeadTimeout = 3 * time.Second
		nodes := c.add(4)
		c.start(nodes...)
		nodes[3].kill()
		c.eventually("the dead node is removed", func() bool {
			return len(nodes[0].members()) == 3 && len(nodes[1].members()) == 3 && len(nodes[2].members()) == 3
		})
		suspend(c.t, nodes[:3], 5*time.Second)
		c.waitReady(nodes[:3]...)
		time.Sleep(2 * time.Second) // the leader checks the members once a second
		if members := nodes[0].members(); len(members) != 3 {
			c.t.Errorf("after the suspension there are %d members, want 3: %+v", len(members), members)
		}
		c.start(nodes[3])
	})
}

// Another program has taken the port of a restarting node.
func TestNodeWhosePortIsTaken(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	c := &cluster{t: t, dir: t.TempDir()}
	t.Cleanup(c.stop)
	nodes := c.add(3)
	c.start(nodes...)
	nodes[2].kill()
	taken := listen(t, nodes[2].addr)
	again := &process{cluster: c, addr: nodes[2].addr}
	c.members = append(c.members, again)
	if err := again.launch(); err == nil || !strings.Contains(err.Error(), nodes[2].addr) {
		t.Errorf("New returns %v, want an error that names %s", err, nodes[2].addr)
	}
	again.kill()
	if err := taken.Close(); err != nil {
		t.Error(err)
	}
	c.start(nodes[2])
}

// A process starts at a dead member's address but advertises a different name. It replaces the dead member
// immediately.
func TestDeadMemberIsReplacedUnderAnotherName(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	c := &cluster{t: t, dir: t.TempDir()}
	t.Cleanup(c.stop)
	nodes := c.add(3)
	c.start(nodes...)
	dead := nodes[2]
	dead.kill()
	dead.name = strings.Replace(dead.addr, "127.0.0.1", "localhost", 1)
	c.start(dead)
	c.eventually("the new process has replaced the dead one", func() bool { return len(dead.members()) == 3 })
}

// The kernel refuses connections to the port of a killed process, which is what the survivor relies on.
func TestOneOfTwoListedHostsContinuesAlone(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	c := &cluster{t: t, settings: Settings{MinInstances: 1}}
	t.Cleanup(c.stop)
	hosts := c.add(2)
	a, b := hosts[0], hosts[1]
	c.start(a)
	a.call("Set", Entry{Key: "alone", Value: "kept"}, nil)
	c.start(b)

	keys := []string{"alone"}
	for _, role := range []string{"leader", "follower"} {
		crashed, survivor := a, b
		if a.stats().Role != role {
			crashed, survivor = b, a
		}
		crashed.kill()
		start := time.Now()
		c.eventually("the survivor accepts a write", func() bool {
			return survivor.try("Set", Entry{Key: role, Value: "kept"}, nil) == nil
		})
		t.Logf("writes resumed %v after the %s was killed", time.Since(start).Round(time.Millisecond), role)
		keys = append(keys, role)

		c.start(crashed)
		for _, key := range keys {
			if got := crashed.get(key); got != "kept" {
				t.Errorf("after the crash of the %s, %q is %q", role, key, got)
			}
		}
	}
}
