package workload

import (
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// The [loads] workload ends by requesting a few popular keys from a full cache. All processes open its maps with the
// same options.

const (
	// fillerMap fills the cache with entries that cannot be evicted.
	fillerMap = "filler"
	// fullValueSize is the size of all values, so that a popular one does not fit where no filler does.
	fullValueSize = 2 << 10
	popularKeys   = 4
	// popularRounds is how often each node requests each popular key. All rounds together are shorter than localTTL.
	popularRounds = 6
)

// loadIntoFullCache fills the cache, and then requests the popular keys on all nodes, while more entries arrive.
//
// In some runs, nothing can be evicted, so the nodes must keep the values locally. That does not apply to
// partitioned maps, because a node keeps no values for partitions that it does not hold.
func loadIntoFullCache(c *Client) {
	name := c.maybePartitioned(call.Evictable)
	filler := name
	// Excuse: no run combines partitioned maps with a cache in which nothing can be evicted. A node then keeps
	// no values for other nodes' partitions; see docs/limits.md#extra-queries.
	if !c.usesPartitions() && c.IntN(2) == 0 {
		filler = fillerMap
	}
	defer c.DoOnAny(call.Call{Kind: call.Clear, Map: filler, Timeout: finalTimeout})
	written := 0
	fill := func() bool {
		written++
		e := c.DoOnAny(call.Call{Kind: call.Set, Map: filler, Keys: []string{fmt.Sprint("filler ", written)},
			Size: fullValueSize, Timeout: finalTimeout})
		return e.Result.Outcome == call.Done
	}
	budget := c.DoOnAny(call.Call{Kind: call.Inspect, Timeout: finalTimeout}).Result.Node.Budget
	for range budget / fullValueSize {
		stored := fill()
		if !stored {
			break
		}
	}
	for range popularRounds {
		for _, node := range c.recorder.run.Cluster.Names() {
			for i := range popularKeys {
				c.Do(node, call.Call{Kind: call.Load, Map: name, Keys: []string{fmt.Sprint("popular ", i)},
					Size: fullValueSize, Timeout: finalTimeout})
			}
		}
		fill()
		time.Sleep(100 * time.Millisecond)
	}
}

// checkFullCache checks that the calls of loadIntoFullCache queried no key more often than local caches would:
// once per node.
func checkFullCache(calls []*Event) *Violation {
	nodes := map[string]bool{}
	for _, e := range calls {
		nodes[e.Node] = true
	}
	loaded := map[string][]*Event{}
	for _, e := range only(calls, func(e *Event) bool { return e.Result.Loaded }) {
		key := e.Call.Keys[0]
		loaded[key] = append(loaded[key], e)
		if len(loaded[key]) > len(nodes) {
			return violation(fmt.Sprintf("%d nodes with a full cache queried one key %d times", len(nodes),
				len(loaded[key])), loaded[key]...)
		}
	}
	return nil
}
