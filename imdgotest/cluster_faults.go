package imdgotest

import (
	"context"
	"errors"
	"time"

	"github.com/inelpandzic/imdgo/internal/manage"
)

// Cut severs the link between a and b in both directions. See [Net.Cut].
func (c *Cluster) Cut(a, b string) { c.network.Cut(a, b) }

// CutOneWay blocks traffic from one node to another. See [Net.CutOneWay].
func (c *Cluster) CutOneWay(from, to string) { c.network.CutOneWay(from, to) }

// Isolate severs all of a node's links. See [Net.Isolate].
func (c *Cluster) Isolate(name string) { c.network.Isolate(name) }

// Partition splits the network into the given groups of nodes. See [Net.Partition].
func (c *Cluster) Partition(groups ...[]string) { c.network.Partition(groups...) }

// Heal restores all severed links. See [Net.Heal].
func (c *Cluster) Heal() { c.network.Heal() }

// Reset resets all connections between a and b. See [Net.Reset].
func (c *Cluster) Reset(a, b string) { c.network.Reset(a, b) }

// Delay sets the one-way latency between a and b to d. See [Net.Delay].
func (c *Cluster) Delay(a, b string, d time.Duration) { c.network.Delay(a, b, d) }

// Advance moves every node's clock forward by d. It affects TTLs, but not timeouts or elections.
// It waits up to a second for loaded values to be stored, so that their TTLs have started, and afterwards for the nodes
// to check in, so that GetOrLoad does not take the jump for an outage.
//
// Call [Cluster.Converged] first, so that every node has applied all writes. If a newly started
// node receives an earlier write after Advance, its clock can lag by d for about a second.
func (c *Cluster) Advance(d time.Duration) {
	storing, stop := context.WithTimeout(context.Background(), time.Second)
	defer stop()
	_ = poll(storing, c.checkStored) // a store that takes longer is subject to a fault
	c.clock.Advance(d)
	var managers []*manage.Manager
	for _, n := range c.Nodes() {
		managers = append(managers, manage.Of(n.Cache))
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	manage.CatchUpWithClock(ctx, managers)
}

// Jump moves one node's clock forward by d. See [Clock.Jump].
func (c *Cluster) Jump(name string, d time.Duration) { c.clock.Jump(name, d) }

// Skew sets the offset of a node's wall clock to d. See [Clock.Skew].
func (c *Cluster) Skew(name string, d time.Duration) { c.clock.Skew(name, d) }

// Drift sets the rate at which a node's clock runs. See [Clock.Drift].
func (c *Cluster) Drift(name string, rate float64) { c.clock.Drift(name, rate) }

// Kill simulates a crash of the named node, as if by SIGKILL, and returns immediately. The node's
// connections are reset and its port is closed, so it can neither transfer leadership nor leave the
// cluster.
func (c *Cluster) Kill(name string) {
	c.t.Helper()
	n := c.markStopped(name)
	c.network.Kill(name)
	manage.Of(n.Cache).DiscardInvalidations()
	c.killed.Go(func() { _ = n.Cache.Close() }) // an error is expected, since the node has no network
}

// Stop shuts the named node down gracefully with [imdgo.Cache.Close]. An error from Close fails the
// test, except that a timeout is only logged: it reports lost invalidations, or the loss of a
// partition's last replica.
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

// Leave removes the named node from the cluster and closes it with [imdgo.Cache.Leave]. It fails
// the test if the node cannot leave within 30 seconds.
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
		c.t.Fatalf("node %s is already stopped", name)
	}
	return n
}

// stopClosed stops the nodes whose caches the test has closed itself. They hold no replica to compare.
func (c *Cluster) stopClosed() {
	for _, n := range c.Nodes() {
		if manage.Of(n.Cache).IsClosed() {
			c.Stop(n.Name)
		}
	}
}
