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
	return w.counters.Check(run, survivingCalls(calls))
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

// inspectPartitions inspects each node, so that lostKeys can tell which partitions have lost their entries.
func (c *Client) inspectPartitions() {
	for _, node := range c.recorder.run.Cluster.Names() {
		c.Do(node, call.Call{Kind: call.Inspect, Timeout: finalTimeout})
	}
}

// withoutInspections returns calls without those of inspectPartitions.
func withoutInspections(calls []*Event) []*Event {
	return only(calls, func(e *Event) bool { return e.Call.Kind != call.Inspect })
}

// lostKeys returns a function that reports whether the first key of a call is in a partition that has restarted empty.
// checkLosses judges whether it was allowed to.
func lostKeys(calls []*Event) func(*Event) bool {
	inspections := only(calls, func(e *Event) bool { return e.Call.Kind == call.Inspect })
	return func(e *Event) bool {
		// Excuse: once the cluster reports that a partition has restarted empty, no call on its keys is checked, even
		// an earlier one. Its entries are absent; see docs/partitioned-maps.md#guarantees.
		isLost := func(status *Event) bool { return status.Result.Node.PartitionOf(e.Call.Keys[0]).Lost }
		return call.IsPartitioned(e.Call.Map) && slices.ContainsFunc(inspections, isLost)
	}
}

// survivingCalls returns the calls on keys whose partitions have kept their entries.
func survivingCalls(calls []*Event) []*Event {
	return slices.DeleteFunc(withoutInspections(calls), lostKeys(calls))
}
