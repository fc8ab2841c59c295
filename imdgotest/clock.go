package imdgotest

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// A Clock is a controllable time source for the nodes of one cluster. It runs at the speed of real
// time, or of the fake time in a synctest bubble, and [Clock.Advance] moves it forward. Each node
// reads it through a [NodeClock], which [Clock.Jump], [Clock.Skew] and [Clock.Drift] can make
// inaccurate.
//
// A Clock governs TTLs but not timers: advancing it does not wake sleeping goroutines.
//
// A Clock is safe for concurrent use. Because elapsed time is monotonic, Advance, Jump and Drift
// panic if given a negative argument.
type Clock struct {
	start    time.Time
	advanced atomic.Int64 // the sum of all calls of Advance, in nanoseconds

	mu    sync.Mutex // guards nodes
	nodes map[string]*NodeClock
}

// NewClock returns a Clock set to the current time.
func NewClock() *Clock {
	return &Clock{start: time.Now(), nodes: map[string]*NodeClock{}}
}

// Node returns the named node's clock, to be passed to [imdgo.WithClock]. It always returns the
// same clock for the same name, so a node keeps its clock across restarts.
func (c *Clock) Node(name string) *NodeClock {
	c.mu.Lock()
	defer c.mu.Unlock()
	n, ok := c.nodes[name]
	if !ok {
		n = &NodeClock{cluster: c, rate: 1}
		c.nodes[name] = n
	}
	return n
}

// Advance moves every node's clock forward by d.
func (c *Clock) Advance(d time.Duration) {
	c.advanced.Add(int64(mustNotBeNegative("Advance", d)))
}

// Jump moves one node's clock forward by d, as if its machine had been suspended for that long.
func (c *Clock) Jump(node string, d time.Duration) {
	n := c.Node(node)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.base += mustNotBeNegative("Jump", d)
}

// Skew sets the offset of a node's wall clock to d. A positive offset puts the clock ahead, and
// zero removes the skew. [NodeClock.Elapsed] is unaffected.
func (c *Clock) Skew(node string, d time.Duration) {
	n := c.Node(node)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.skew = d
}

// Drift sets the rate at which a node's clock runs: 1 is accurate, 1.01 is 1% fast, and 0 stops the
// clock. The rate also scales [Clock.Advance]. Time that the clock has already gained or lost is
// preserved.
func (c *Clock) Drift(node string, rate float64) {
	if !(rate >= 0) { // also rejects NaN
		panic(fmt.Sprintf("imdgotest: Drift(%v): the rate must not be negative", rate))
	}
	n := c.Node(node)
	n.mu.Lock()
	defer n.mu.Unlock()
	now := c.elapsed()
	n.base = n.at(now)
	n.rateSetAt = now
	n.rate = rate
}

// elapsed returns the true time since NewClock.
func (c *Clock) elapsed() time.Duration {
	return time.Since(c.start) + time.Duration(c.advanced.Load())
}

func mustNotBeNegative(method string, d time.Duration) time.Duration {
	if d < 0 {
		panic(fmt.Sprintf("imdgotest: %s(%v): the duration must not be negative", method, d))
	}
	return d
}

// A NodeClock is one node's view of a [Clock]. It implements [imdgo.Clock].
type NodeClock struct {
	cluster *Clock

	mu        sync.RWMutex  // guards the fields below
	rateSetAt time.Duration // the true elapsed time when rate was last set
	base      time.Duration // this node's elapsed time at rateSetAt, plus any later jumps
	rate      float64
	skew      time.Duration
}

// Elapsed returns the time since [NewClock] as measured by this node. It never decreases.
func (n *NodeClock) Elapsed() time.Duration {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.at(n.cluster.elapsed()) // must hold the lock, or a concurrent Drift could turn the clock back
}

// Now returns the node's wall-clock time. The result carries no monotonic clock reading, so the
// difference between two nodes' times reflects their skew.
func (n *NodeClock) Now() time.Time {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.cluster.start.Round(0).Add(n.at(n.cluster.elapsed()) + n.skew)
}

// at converts the true time t to this node's time. n.mu must be held.
func (n *NodeClock) at(t time.Duration) time.Duration {
	if n.rate == 1 {
		return n.base + t - n.rateSetAt
	}
	return n.base + time.Duration(float64(t-n.rateSetAt)*n.rate)
}
