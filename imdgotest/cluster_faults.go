package imdgotest

import (
	"context"
	"errors"
	"time"
)

// Cut cuts the link between two nodes, see [Net.Cut].
func (c *Cluster) Cut(a, b string) { c.network.Cut(a, b) }

// CutOneWay cuts one direction of a link, see [Net.CutOneWay].
func (c *Cluster) CutOneWay(from, to string) { c.network.CutOneWay(from, to) }

// Isolate cuts all links of a node, see [Net.Isolate].
func (c *Cluster) Isolate(name string) { c.network.Isolate(name) }

// Partition separates groups of nodes, see [Net.Partition].
func (c *Cluster) Partition(groups ...[]string) { c.network.Partition(groups...) }

// Heal ends all cuts, isolations and partitions, see [Net.Heal].
func (c *Cluster) Heal() { c.network.Heal() }

// Reset resets the connections between two nodes, see [Net.Reset].
func (c *Cluster) Reset(a, b string) { c.network.Reset(a, b) }

// Delay delays all data between two nodes by d, see [Net.Delay].
func (c *Cluster) Delay(a, b string, d time.Duration) { c.network.Delay(a, b, d) }

// Advance moves the clocks of all nodes forward by d, and returns at once. TTLs follow these
// clocks. Timeouts and elections do not.
//
// First wait until all nodes have applied all writes, see [Cluster.Converged]. If a node that has
// just started receives an older write after Advance, its clock can lag by d for about a second.
func (c *Cluster) Advance(d time.Duration) { c.clock.Advance(d) }

// Jump moves the clock of one node forward by d, see [Clock.Jump].
func (c *Cluster) Jump(name string, d time.Duration) { c.clock.Jump(name, d) }

// Skew sets the error of a node's wall clock to d, see [Clock.Skew].
func (c *Cluster) Skew(name string, d time.Duration) { c.clock.Skew(name, d) }

// Drift sets the rate of a node's clock, see [Clock.Drift].
func (c *Cluster) Drift(name string, rate float64) { c.clock.Drift(name, rate) }

// Kill ends a node as SIGKILL ends a process, and returns at once. The network resets the
// connections of the node and closes its port. The node cannot hand over leadership or leave the
// cluster.
func (c *Cluster) Kill(name string) {
	c.t.Helper()
	n := c.markStopped(name)
	c.network.Kill(name)
	c.killed.Go(func() { _ = n.Cache.Close() }) // without a network it cannot end in good order
}

// Stop closes a node, see imdgo.Cache.Close. The loss of last copies does not fail the test.
func (c *Cluster) Stop(name string) {
	c.t.Helper()
	c.closeNode(c.markStopped(name))
}

func (c *Cluster) closeNode(n *Node) {
	c.t.Helper()
	if err := n.Cache.Close(); errors.Is(err, context.DeadlineExceeded) {
		c.t.Logf("closing %s: %v", n.Name, err)
	} else if err != nil {
		c.t.Errorf("closing %s: %v", n.Name, err)
	}
}

// Leave makes a node leave the cluster and closes it, see imdgo.Cache.Leave.
func (c *Cluster) Leave(name string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), maxWait)
	defer cancel()
	if err := c.markStopped(name).Cache.Leave(ctx); err != nil {
		c.t.Errorf("%s: %v", name, err)
	}
}

func (c *Cluster) markStopped(name string) *Node {
	c.t.Helper()
	n := c.Node(name)
	c.mu.Lock()
	stopped := n.stopped
	n.stopped = true
	c.mu.Unlock()
	if stopped {
		c.t.Fatalf("node %s: it is stopped already", name)
	}
	return n
}
