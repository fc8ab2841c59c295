package integration

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

// maxSlowWait is how long a call may wait because of a slow node.
const maxSlowWait = 3 * time.Second

// slowNodeCluster is a cluster with a partitioned map in which one node is about to become slow.
type slowNodeCluster struct {
	*imdgotest.Cluster
	t      *testing.T
	slow   string
	others []string // names of the other nodes; the last one is a follower
}

func newSlowNodeCluster(t *testing.T, nodes int, leads bool, opts ...imdgotest.Option) *slowNodeCluster {
	c := &slowNodeCluster{Cluster: imdgotest.NewCluster(t, nodes, opts...), t: t}
	m := openPartitioned[int](t, c.Leader().Cache, "m")
	for i := range 100 {
		ok(t, m.Set(ctx, fmt.Sprint("old", i), i))
	}
	c.WaitReady()
	time.Sleep(2*time.Second + rand.N(time.Second)) // the fault starts at a random point between two reports
	names := []string{c.Leader().Name}
	for _, n := range c.Followers() {
		names = append(names, n.Name)
	}
	if len(names) != nodes {
		t.Fatalf("the voters are %v", names)
	}
	if !leads {
		names[0], names[1] = names[1], names[0]
	}
	c.slow, c.others = names[0], names[1:]
	return c
}

// delay delays all links of the slow node.
func (c *slowNodeCluster) delay(d time.Duration) {
	for _, other := range c.others {
		c.Delay(other, c.slow, d)
	}
}

// runWorkload issues calls of all kinds on the given nodes for d. No call may fail or take longer than
// maxSlowWait.
func (c *slowNodeCluster) runWorkload(d time.Duration, nodes ...string) {
	var calling sync.WaitGroup
	for i, start := 0, time.Now(); time.Since(start) < d && !c.t.Failed(); i++ {
		node, key := nodes[i%len(nodes)], fmt.Sprint(rand.Int())
		m, all := openPartitioned[int](c.t, c.Node(node).Cache, "m"), mapOn[int](c.t, c.Cluster, node, "all")
		read := func(key string, want int, opts ...imdgo.ReadOption) error {
			if e, err := m.GetEntry(ctx, key, opts...); err != nil || e.Value != want {
				return fmt.Errorf("got %v, %v", e.Value, err)
			}
			return nil
		}
		timed := func(what string, call func() error) {
			at := time.Now()
			if err := call(); err != nil || time.Since(at) > maxSlowWait {
				c.t.Errorf("%s is slow: %s on %s started after %v and took %v: %v", c.slow, what, node,
					at.Sub(start), time.Since(at), err)
			}
		}
		calling.Go(func() {
			timed("a write", func() error { return m.Set(ctx, key, i) })
			timed("a read of the write", func() error { return read(key, i) })
		})
		for what, call := range map[string]func() error{
			"a read":              func() error { return read(fmt.Sprint("old", i%100), i%100) },
			"a linearizable read": func() error { return read(fmt.Sprint("old", i%100), i%100, imdgo.Linearizable) },
			"a replicated write":  func() error { return all.Set(ctx, key, i) },
			"a load": func() error {
				_, err := m.GetOrLoad(ctx, "load"+key, func(context.Context, string) (int, error) { return i, nil })
				return err
			},
		} {
			calling.Go(func() { timed(what, call) })
		}
		time.Sleep(10*time.Millisecond + time.Since(start)/20) // most calls are made early in the fault
	}
	calling.Wait()
}

// replicaNodes returns the number of nodes that hold replicas.
func (c *slowNodeCluster) replicaNodes() int {
	nodes := make(map[string]bool)
	for _, p := range c.Leader().Cache.Cluster().Partitions() {
		for _, node := range p.Replicas {
			nodes[node] = true
		}
	}
	return len(nodes)
}

func (c *slowNodeCluster) wantReplicaNodes(want int) {
	c.t.Helper()
	if got := c.replicaNodes(); got != want {
		c.t.Errorf("%d nodes hold replicas, want %d: %v", got, want, c.Leader().Cache.Cluster().Problems())
	}
}

// healAndCheck removes all network faults. The slow node must get its replicas back, but not immediately.
func (c *slowNodeCluster) healAndCheck() {
	c.t.Helper()
	c.wantReplicaNodes(len(c.others))
	term := c.Leader().Cache.Stats().Term
	c.Heal()
	c.delay(0)
	c.runWorkload(3*time.Second, c.others...)
	// The node may return with a higher term and cause an election. After a second without a leader, the
	// cluster forgets which nodes were slow.
	if leader := c.Leader().Cache; leader.Stats().Term == term {
		c.wantReplicaNodes(len(c.others))
		if problems := leader.Cluster().Problems(); !slices.ContainsFunc(problems,
			func(p monitor.Problem) bool { return p.Name == "member_slow" }) {
			c.t.Errorf("no problem names the slow node: %v", problems)
		}
	}
	time.Sleep(7 * time.Second)
	c.wantReplicaNodes(len(c.others) + 1)
	c.runWorkload(time.Second/4, c.slow)
}

func TestSlowNodeBlocksNoPartition(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	each := func(fault func(c *slowNodeCluster, other string)) func(*slowNodeCluster) {
		return func(c *slowNodeCluster) {
			for _, other := range c.others {
				fault(c, other)
			}
		}
	}
	for name, fault := range map[string]func(*slowNodeCluster){
		"a little late":    func(c *slowNodeCluster) { c.delay(400 * time.Millisecond) },
		"late":             func(c *slowNodeCluster) { c.delay(800 * time.Millisecond) },
		"sends nothing":    each(func(c *slowNodeCluster, other string) { c.CutOneWay(c.slow, other) }),
		"receives nothing": each(func(c *slowNodeCluster, other string) { c.CutOneWay(other, c.slow) }),
		"busy": func(c *slowNodeCluster) { // it gets the CPU briefly every 1.2 s
			go func() {
				for range 7 {
					c.Isolate(c.slow)
					time.Sleep(1150 * time.Millisecond)
					c.Heal()
					time.Sleep(50 * time.Millisecond)
				}
			}()
		},
	} {
		for _, leads := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", leads: ", leads), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newSlowNodeCluster(t, 4, leads)
					fault(c)
					c.runWorkload(8*time.Second, c.others...)
					c.healAndCheck()
				})
			})
		}
	}
}

// The metadata leader can reach both ends of the link, and callers on both ends must reach all keys.
func TestBadLinkBetweenFollowers(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, fault := range map[string]func(c *slowNodeCluster, other string){
		"late":    func(c *slowNodeCluster, other string) { c.Delay(c.slow, other, 450*time.Millisecond) },
		"one way": func(c *slowNodeCluster, other string) { c.CutOneWay(c.slow, other) },
	} {
		for _, replicas := range []int{2, 3} {
			t.Run(fmt.Sprint(name, ", replicas: ", replicas), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newSlowNodeCluster(t, 4, false,
						imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(replicas)))
					fault(c, c.others[2])
					c.runWorkload(8*time.Second, c.slow, c.others[1], c.others[2])
					c.healAndCheck()
				})
			})
		}
	}
}

// A node stops responding while the metadata leader is requesting partition transfers from it.
func TestSlowNodeWhilePartitionsMove(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSlowNodeCluster(t, 5, false, imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(3)))
		c.delay(20 * time.Millisecond) // so that the leader spends most of its time waiting for this node
		c.Kill(c.others[3])
		time.Sleep(200*time.Millisecond + rand.N(200*time.Millisecond))
		c.Isolate(c.slow)
		c.runWorkload(4*time.Second, c.others[:3]...)
	})
}

func TestUniformLatencyMarksNoNodeSlow(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSlowNodeCluster(t, 4, false)
		for i, a := range c.others {
			c.Delay(a, c.others[(i+1)%3], 100*time.Millisecond)
		}
		time.Sleep(time.Second)
		c.delay(300 * time.Millisecond) // this would count as slow among nearby nodes
		for range 20 {
			time.Sleep(time.Second / 2)
			c.wantReplicaNodes(4)
		}
	})
}

func TestSlowNodeTransfersSoleReplicas(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSlowNodeCluster(t, 4, false, imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(1)))
		c.delay(300 * time.Millisecond)
		time.Sleep(40 * time.Second)
		c.runWorkload(time.Second, c.others...)
		c.healAndCheck()
	})
}

// A node's sole replicas must not be transferred over its bad link.
func TestSoleReplicasAvoidBadLink(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSlowNodeCluster(t, 4, false, imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(1)))
		c.Cut(c.slow, c.others[1])
		c.Cut(c.slow, c.others[2])
		c.runWorkload(4*time.Second, c.others...)
		c.healAndCheck()
	})
}

// All nodes but the slow one close. A slow node is better than none.
func TestSlowNodeTakesLastReplicas(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSlowNodeCluster(t, 3, false)
		c.delay(400 * time.Millisecond)
		time.Sleep(4 * time.Second)
		c.delay(0)
		time.Sleep(time.Second)
		c.wantReplicaNodes(2)
		c.Stop(c.others[1])
		c.Stop(c.others[0])
		c.runWorkload(time.Second, c.slow)
	})
}
