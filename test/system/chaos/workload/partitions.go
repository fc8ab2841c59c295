package workload

import (
	"slices"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// partitions checks counters in a partitioned map. If a partition loses all its replicas, its counters
// restart from zero, and the cluster reports the loss.
type partitions struct{ counters }

// Clients implements [Workload].
func (w *partitions) Clients() []func(*Client) {
	w.name = call.Partitioned
	return w.counters.Clients()
}

// Finish implements [Workload].
func (w *partitions) Finish(c *Client) {
	w.counters.Finish(c)
	c.inspectPartitions()
}

// Check implements [Workload].
func (w *partitions) Check(run *Run, calls []*Event) *Violation {
	return w.counters.Check(run, checkableCalls(calls))
}

// maybePartitioned returns name, or in every fifth run the name of the corresponding partitioned map. Runs
// with partitioned maps are rare because they are slower.
func (c *Client) maybePartitioned(name string) string {
	if c.usesPartitions() {
		return call.Partitioned + name
	}
	return name
}

func (c *Client) usesPartitions() bool { return c.recorder.run.Seed%5 == 0 }

// inspectPartitions inspects each node, so that checkableCalls can tell whether a partition has lost its entries.
func (c *Client) inspectPartitions() {
	for _, node := range c.recorder.run.Cluster.Names() {
		c.Do(node, call.Call{Kind: call.Inspect, Timeout: finalTimeout})
	}
}

// checkableCalls returns calls without those made by inspectPartitions. If any partition has lost its entries,
// it also omits all calls on partitioned maps.
func checkableCalls(calls []*Event) []*Event {
	lost := slices.ContainsFunc(calls, func(e *Event) bool { return e.Result.Node.Lost > 0 })
	return slices.DeleteFunc(slices.Clone(calls), func(e *Event) bool {
		return e.Call.Kind == call.Inspect || (lost && call.IsPartitioned(e.Call.Map))
	})
}
