package workload

import (
	"testing"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// withPartitions returns the status of a node with two partitions. The first holds the key "0".
func withPartitions(first, second call.Partition) call.Result {
	return call.Result{Node: call.Node{Index: 1, IsLeader: true, Partitions: []call.Partition{first, second}}}
}

func TestLossExcusesOnlyItsKeys(t *testing.T) {
	lost := call.Partition{Lost: true}
	for name, c := range map[string]struct {
		status        call.Result
		wantViolation string
	}{
		"the counter's partition": {withPartitions(lost, call.Partition{}), ""},
		"another partition":       {withPartitions(call.Partition{}, lost), "two increments"},
	} {
		var h history
		increment := call.Call{Kind: call.SetIfVersion, Map: call.Partitioned, Keys: oneKey, Value: 1}
		h.add("a", 1, 2, increment, call.Result{Stored: true})
		h.add("a", 3, 4, increment, call.Result{Stored: true})
		h.add("a", 5, 6, call.Call{Kind: call.Inspect}, c.status)
		expect(t, name, &partitions{}, nil, h, c.wantViolation)
	}
}

func TestRestartsLoseNoPartition(t *testing.T) {
	for effect, wantViolation := range map[Effect]string{Restart: "lost its entries", Disruption: ""} {
		var h history
		h.add("a", 1, 2, call.Call{Kind: call.Inspect}, withPartitions(call.Partition{Lost: true}, call.Partition{}))
		expect(t, "a loss", Convergence(), runAfter(effect), h, wantViolation)
	}
}

// A second load is allowed if the key's partition has moved, because the move discards its load leases.
func TestOneLoadPerPartition(t *testing.T) {
	const name = call.Partitioned + onceMap
	same, moved := call.Partition{}, call.Partition{Placement: "moved"}
	for text, c := range map[string]struct {
		after         call.Result
		wantViolation string
	}{
		"the key's partition moves": {withPartitions(moved, same), ""},
		"another partition moves":   {withPartitions(same, moved), "2 loads"},
	} {
		var h history
		inspect := call.Call{Kind: call.Inspect, Map: name}
		h.add("a", 1, 2, inspect, withPartitions(same, same))
		h.add("a", 3, 4, call.Call{Kind: call.Load, Map: name}, call.Result{Loaded: true})
		h.add("b", 5, 6, call.Call{Kind: call.Load, Map: name}, call.Result{Loaded: true})
		h.add("a", 7, 8, inspect, c.after)
		expect(t, text, &loads{}, &Run{}, h, c.wantViolation)
	}
}
