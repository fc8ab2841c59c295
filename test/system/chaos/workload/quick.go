package workload

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// A node takes no lease for a load, and delays its store, while the loads of the map average less than 50 ms, as the
// queries to a healthy database do. So the clients keep resetting that average: to zero in half of the runs, and to
// slowPrime in the others. There, a key has loads with a lease, and then without one once the average has fallen.

// slowPrime is an average after which about 16 more loads take a lease.
const slowPrime = 300 * time.Millisecond

func (c *Client) hasQuickLoads() bool { return rand.NewPCG(c.recorder.run.Seed, 3).Uint64()%2 == 0 }

// queryTime returns the duration of a query to a healthy database.
func (c *Client) queryTime() time.Duration {
	if c.hasQuickLoads() {
		return c.upTo(maxQueryTime >> c.IntN(6))
	}
	return c.upTo(maxQueryTime)
}

// prime resets the average of a map's loads on all nodes. Each node has keys of its own, so that none waits for
// another's lease.
func (c *Client) prime(name string) {
	if call.IsPartitioned(name) { // its loads always take a lease
		return
	}
	delay := slowPrime
	if c.hasQuickLoads() {
		delay = 0
	}
	names := c.recorder.run.Cluster.Names()
	c.onAll(func(node string) {
		index := int64(slices.Index(names, node))
		c.Do(node, call.Call{Kind: call.Prime, Map: name, Value: index, Delay: delay, Timeout: minTimeout + 2*delay})
	})
}

// keepPriming primes random ones of the named maps until the clients stop.
func (c *Client) keepPriming(names []string) {
	for c.pause(c.upTo(time.Second)) {
		c.prime(names[c.IntN(len(names))])
	}
}
