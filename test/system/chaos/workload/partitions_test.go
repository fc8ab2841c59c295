package workload

import (
	"testing"
	"time"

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

// A partition restarts empty at 20 s. Node a has crashed just before, and each case gives the faults of b.
func TestLossNeedsAllReplicasGone(t *testing.T) {
	const ms = time.Millisecond
	erased := func(from, ready time.Duration) FaultLog {
		return FaultLog{erasures: []impairment{{period{from * ms, ready * ms}, "b"}}}
	}
	cutOff := func(from, to time.Duration) FaultLog {
		return FaultLog{cuts: []cut{{period{from * ms, to * ms}, "c", "b"}}}
	}
	pausedAgain := func(from time.Duration) FaultLog {
		first := impairment{period{17000 * ms, 18000 * ms}, "b"}
		return FaultLog{impairments: []impairment{first, {period{from * ms, forever}, "b"}}}
	}
	both := []string{"a", "b"}
	for name, c := range map[string]struct {
		effect    Effect
		replicas  []string
		log       FaultLog
		isExcused bool
	}{
		"b is healthy":                {Disruption, both, FaultLog{}, false},
		"b holds no replica":          {Disruption, both[:1], FaultLog{}, true},
		"one replica without a cause": {Restart, both[:1], FaultLog{}, false},
		"unknown replicas":            {Disruption, nil, FaultLog{}, true},
		"a new cluster":               {MajorityLoss, both, FaultLog{}, true},
		"b has crashed":               {Disruption, both, erased(1000, 20000), true},
		"b is ready again":            {Disruption, both, erased(1000, 19999), false},
		"b crashes later":             {Disruption, both, erased(20001, 30000), false},
		"a long cut":                  {Disruption, both, cutOff(18000, 30000), true},
		"a short cut":                 {Disruption, both, cutOff(18001, 30000), false},
		"a recent cut":                {Disruption, both, cutOff(1000, 15000), true},
		"an old cut":                  {Disruption, both, cutOff(1000, 14999), false},
		"no time to reconnect":        {Disruption, both, pausedAgain(19000), true},
		"time to reconnect":           {Disruption, both, pausedAgain(19001), false},
	} {
		c.log.faults = []fault{{period{0, forever}, c.effect}}
		c.log.erasures = append(c.log.erasures, impairment{period{19000 * ms, forever}, "a"})
		run := &Run{Start: epoch, Faults: &c.log, Address: func(node string) string { return node }}
		lost := call.Partition{Lost: true, LostAt: epoch.Add(20000 * ms), LostWith: c.replicas}
		var h history
		h.add("a", 40, 41, call.Call{Kind: call.Inspect}, withPartitions(lost, call.Partition{}))
		if v := Convergence().Check(run, h); (v == nil) != c.isExcused {
			t.Errorf("%s: got violation %v, want an excuse: %v", name, v, c.isExcused)
		}
	}
}

func TestLossOfUnknownReplicasNeedsANodeGone(t *testing.T) {
	var h history
	lost := call.Partition{Lost: true, LostAt: epoch}
	h.add("a", 1, 2, call.Call{Kind: call.Inspect}, withPartitions(lost, call.Partition{}))
	expect(t, "a short disruption", Convergence(), runAfter(Disruption), h, "lost its entries")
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
		h.add("a", 3, 4, call.Call{Kind: call.Load, Map: name, Keys: oneKey}, call.Result{Loaded: true})
		h.add("b", 5, 6, call.Call{Kind: call.Load, Map: name, Keys: oneKey}, call.Result{Loaded: true})
		h.add("a", 7, 8, inspect, c.after)
		expect(t, text, &loads{}, &Run{}, h, c.wantViolation)
	}
}
