package workload

import (
	"math/rand/v2"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// A node takes no lease for a load, and delays its store, while the loads of the map average less than 5 ms. In half of
// the runs, the queries are near that limit, so that a key has loads with and without a lease, some of them slow.

func (c *Client) hasQuickLoads() bool { return rand.NewPCG(c.recorder.run.Seed, 3).Uint64()%2 == 0 }

// queryTime returns the duration of a query to a healthy database.
func (c *Client) queryTime() time.Duration {
	if c.hasQuickLoads() {
		return c.upTo(maxQueryTime >> c.IntN(6))
	}
	return c.upTo(maxQueryTime)
}

// prime lowers the average of a map's loads on all nodes, in a run with quick loads. It would otherwise take too long
// to fall after a restart, or after a query has hung.
func (c *Client) prime(name string) {
	if c.hasQuickLoads() && !call.IsPartitioned(name) {
		c.onAll(func(node string) { c.Do(node, call.Call{Kind: call.Prime, Map: name, Timeout: minTimeout}) })
	}
}

// keepPriming primes random ones of the named maps until the clients stop.
func (c *Client) keepPriming(names []string) {
	for c.pause(c.upTo(time.Second)) {
		c.prime(names[c.IntN(len(names))])
	}
}
