package workload

import (
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// history builds a list of calls. Their sequence numbers double as times, in seconds.
type history []*Event

func (h *history) add(node string, start, end int64, req call.Call, a call.Result) *Event {
	a.Process = 1
	e := &Event{
		Call:     req,
		Result:   a,
		Client:   len(*h),
		Node:     node,
		StartSeq: start,
		EndSeq:   end,
		From:     time.Duration(start) * time.Second,
		To:       time.Duration(end) * time.Second,
	}
	*h = append(*h, e)
	return e
}

// expect checks that a checker reports a violation that contains want, or none if want is empty.
func expect(t *testing.T, name string, w Workload, run *Run, h history, want string) {
	t.Helper()
	v := w.Check(run, h)
	switch {
	case v == nil && want != "":
		t.Errorf("%s: no violation, want %q", name, want)
	case v != nil && (want == "" || !strings.Contains(v.Text, want)):
		t.Errorf("%s: %s, want %q\n%s", name, v.Text, want, strings.Join(v.Calls, "\n"))
	}
}

// runAfter returns a simulated run that starts with a fault.
func runAfter(effect Effect) *Run {
	return &Run{InProcess: true, Start: epoch, Faults: &FaultLog{faults: []fault{{period{0, 1}, effect}}}}
}

var linearizableRead = call.Consistency{Linearizable: true}

// write and read return calls on a stream with one key.
func write(n int64) call.Call { return call.Call{Kind: call.Set, Keys: []string{"0.0.0"}, Value: n} }
func read(level call.Consistency) call.Call {
	return call.Call{Kind: call.Read, Keys: []string{"0.0.0"}, Consistency: level}
}

func TestStreamsFindStaleValues(t *testing.T) {
	for name, c := range map[string]struct {
		node          string // where the value is read
		read          call.Consistency
		value         int64
		wantViolation string
	}{
		"a local read on another node may be old":              {"b", call.Consistency{}, 1, ""},
		"a local read sees the writes of its node":             {"a", call.Consistency{}, 1, "want at least 2"},
		"a linearizable read sees every write":                 {"b", linearizableRead, 1, "want at least 2"},
		"a linearizable read may see a write that is underway": {"b", linearizableRead, 3, ""},
		"MaxStaleness allows old values": {"b", call.Consistency{
			Bounded:   true,
			Staleness: 7 * time.Second,
		}, 1, ""},
		"MaxStaleness forbids older ones": {"b", call.Consistency{
			Bounded:   true,
			Staleness: 5 * time.Second,
		}, 1, "want at least 2"},
		"no read returns a rejected write": {"b", call.Consistency{}, 4, "never written"},
		"no read returns the future":       {"b", call.Consistency{}, 5, "before it was written"},
	} {
		var h history
		h.add("a", 1, 2, write(1), call.Result{})
		h.add("a", 5, 6, write(2), call.Result{})
		h.add("a", 9, 20, write(3), call.Result{})
		h.add(c.node, 12, 13, read(c.read), call.Result{Value: c.value})
		h.add("a", 21, 22, write(4), call.Result{Outcome: call.Rejected})
		h.add("a", 23, 24, write(5), call.Result{})
		expect(t, name, &streams{}, nil, h, c.wantViolation)
	}
}

func TestOnlyUnreadableNodesMissEntries(t *testing.T) {
	for unreadable, wantViolation := range map[bool]string{true: "", false: "want at least 1"} {
		var h history
		h.add("a", 1, 2, write(1), call.Result{})
		h.add("a", 3, 4, read(call.Consistency{}), call.Result{Outcome: call.Absent, Unreadable: unreadable})
		expect(t, "a local miss", &streams{}, nil, h, wantViolation)
	}
}

func TestFinalReadsMissNothing(t *testing.T) {
	final := read(call.Consistency{})
	final.Timeout = finalTimeout
	var h history
	h.add("a", 1, 2, write(1), call.Result{})
	h.add("a", 3, 4, final, call.Result{Outcome: call.Absent, Unreadable: true})
	expect(t, "a final miss", &streams{}, nil, h, "want at least 1")
}

func TestStreamsFindTornSnapshots(t *testing.T) {
	both := []string{"1.0.0", "1.0.1"}
	for name, c := range map[string]struct {
		values        map[string]int64
		wantViolation string
	}{
		"one moment":                        {map[string]int64{"1.0.0": 1, "1.0.1": 1, "0.0.0": 1}, ""},
		"half of a SetMany":                 {map[string]int64{"1.0.0": 1, "0.0.0": 1}, "always written together"},
		"a write without the one before it": {map[string]int64{"0.0.0": 1}, "not the earlier write"},
	} {
		var h history
		h.add("a", 1, 2, call.Call{Kind: call.SetMany, Keys: both, Value: 1}, call.Result{})
		h.add("a", 3, 10, write(1), call.Result{})
		h.add("b", 5, 6, call.Call{Kind: call.Snapshot}, call.Result{Values: c.values})
		expect(t, name, &streams{}, nil, h, c.wantViolation)
	}
}

func TestRegistersFindCallsThatAreNotLinearizable(t *testing.T) {
	key := []string{"0"}
	for name, c := range map[string]struct {
		last          call.Call
		result        call.Result
		wantViolation string
	}{
		"a read of the last value": {call.Call{Kind: call.Read}, call.Result{Value: 2, Version: 20}, ""},
		"a read of the previous value": {call.Call{Kind: call.Read}, call.Result{
			Value:   1,
			Version: 10,
		}, "not linearizable"},
		"a read of nothing": {call.Call{Kind: call.Read}, call.Result{Outcome: call.Absent},
			"not linearizable"},
		"a write with the last version": {call.Call{
			Kind:       call.SetIfVersion,
			Value:      3,
			OldVersion: 20,
		}, call.Result{Stored: true, Version: 30}, ""},
		"a write with an old version": {call.Call{
			Kind:       call.SetIfVersion,
			Value:      3,
			OldVersion: 10,
		}, call.Result{Stored: true, Version: 30}, "not linearizable"},
		"a rejected write with an old version": {call.Call{
			Kind:       call.SetIfVersion,
			Value:      3,
			OldVersion: 10,
		}, call.Result{Version: 20}, ""},
		"a rejected write with the last version": {call.Call{
			Kind:       call.SetIfVersion,
			Value:      3,
			OldVersion: 20,
		}, call.Result{Version: 20}, "not linearizable"},
		"one version for two values": {call.Call{Kind: call.Read}, call.Result{
			Value:   1,
			Version: 20,
		}, "identifies both"},
		"a deletion with an old version": {call.Call{
			Kind:       call.DeleteIfVersion,
			OldVersion: 10,
		}, call.Result{Stored: true}, "not linearizable"},
		"SetIfAbsent despite an existing entry": {call.Call{
			Kind:  call.SetIfAbsent,
			Value: 3,
		}, call.Result{Stored: true, Version: 30}, "not linearizable"},
		"SetIfAbsent, rejected for an existing entry": {call.Call{
			Kind:  call.SetIfAbsent,
			Value: 3,
		}, call.Result{Version: 20}, ""},
	} {
		var h history
		h.add("a", 1, 2, call.Call{Kind: call.SetIfAbsent, Keys: key, Value: 1}, call.Result{Stored: true, Version: 10})
		h.add("a", 3, 4, call.Call{
			Kind:       call.SetIfVersion,
			Keys:       key,
			Value:      2,
			OldVersion: 10,
		}, call.Result{Stored: true, Version: 20})
		h.add("a", 5, 6, call.Call{Kind: call.Read, Keys: key}, call.Result{Value: 2, Version: 20})
		c.last.Keys = key
		h.add("b", 7, 8, c.last, c.result)
		expect(t, name, &registers{}, nil, h, c.wantViolation)
	}
}

func TestRegistersGiveAValueToOneGetAndDelete(t *testing.T) {
	take := call.Call{Kind: call.GetAndDelete, Keys: []string{"0"}}
	found, absent, unknown := call.Result{Value: 1, Stored: true}, call.Result{}, call.Result{Outcome: call.Unknown}
	for name, c := range map[string]struct {
		first, second call.Result
		wantViolation string
	}{
		"one":           {absent, found, ""},
		"both":          {found, found, "not linearizable"},
		"neither":       {absent, absent, "not linearizable"},
		"another value": {absent, call.Result{Value: 2, Stored: true}, "not linearizable"},
		"perhaps one":   {unknown, absent, ""},
	} {
		var h history
		h.add("a", 1, 2, call.Call{Kind: call.Set, Keys: take.Keys, Value: 1}, call.Result{})
		h.add("a", 3, 5, take, c.first)
		h.add("b", 4, 6, take, c.second)
		expect(t, name, &registers{}, nil, h, c.wantViolation)
	}
}

// A write of unknown outcome may be applied at any later time, once, or never.
func TestRegistersAllowUnknownOutcomes(t *testing.T) {
	key := []string{"0"}
	for name, c := range map[string]struct {
		reads         []int64
		wantViolation string
	}{
		"never":                   {[]int64{1, 1}, ""},
		"late":                    {[]int64{1, 2}, ""},
		"once, and then replaced": {[]int64{1, 2, 1}, "not linearizable"},
	} {
		var h history
		h.add("a", 1, 2, call.Call{Kind: call.Set, Keys: key, Value: 1}, call.Result{})
		h.add("b", 3, 4, call.Call{Kind: call.Set, Keys: key, Value: 2}, call.Result{Outcome: call.Unknown})
		for i, v := range c.reads {
			h.add("a", int64(5+2*i), int64(6+2*i), call.Call{Kind: call.Read, Keys: key}, call.Result{Value: v})
		}
		expect(t, name, &registers{}, nil, h, c.wantViolation)
	}
}

// Four calls suffice to show the violation, so shrink drops the others.
func TestShrinkKeepsViolation(t *testing.T) {
	key := []string{"0"}
	var h history
	for i := range int64(20) {
		h.add("a", 10*i+1, 10*i+2, call.Call{Kind: call.Set, Keys: key, Value: i + 1}, call.Result{})
		h.add("b", 10*i+3, 10*i+4, call.Call{Kind: call.Read, Keys: key}, call.Result{Value: i + 1})
	}
	h.add("b", 300, 301, call.Call{Kind: call.Read, Keys: key}, call.Result{Value: 7}) // a stale read
	v := (&registers{}).Check(nil, h)
	if v == nil || len(v.Calls) > 4 || len(v.Visualization) == 0 {
		t.Errorf("got violation %+v, want one with at most 4 calls and a visualization", v)
	}
}

func TestLocks(t *testing.T) {
	key := []string{"0"}
	const ttl = 10 * time.Second
	acquire := call.Call{Kind: call.SetIfAbsent, Keys: key, Value: 2, TTL: ttl}
	inspect := call.Call{Kind: call.Read, Keys: key, Consistency: linearizableRead}
	for name, c := range map[string]struct {
		at            int64
		last          call.Call
		result        call.Result
		jump          time.Duration // at 3 s
		wantViolation string
	}{
		"acquired after its TTL": {12, acquire, call.Result{Stored: true, Version: 20}, 0, ""},
		"acquired before its expiry": {6, acquire, call.Result{
			Stored:  true,
			Version: 20,
		}, 0, "while client 0 held it"},
		"the same after a clock has jumped": {6, acquire, call.Result{Stored: true, Version: 20}, 4 * time.Second, ""},
		"the same after a shorter jump": {6, acquire, call.Result{Stored: true, Version: 20}, 3 * time.Second,
			"while client 0 held it"},
		"rejected long after its TTL": {14, acquire, call.Result{Version: 10}, 0, "after its TTL"},
		"exists long after its TTL":   {14, inspect, call.Result{Value: 1, Version: 10}, 0, "after its TTL"},
		"reappeared":                  {9, inspect, call.Result{Value: 1, Version: 10}, 0, "reappeared"},
	} {
		var h history
		h.add("a", 1, 2, call.Call{
			Kind:  call.SetIfAbsent,
			Keys:  key,
			Value: 1,
			TTL:   ttl,
		}, call.Result{Stored: true, Version: 10})
		if c.wantViolation == "reappeared" {
			h.add("b", 7, 8, inspect, call.Result{Outcome: call.Absent})
		}
		h.add("b", c.at, c.at+1, c.last, c.result)
		expect(t, name, &locks{}, &Run{Faults: &FaultLog{jumps: []jump{{3 * time.Second, c.jump}}}}, h, c.wantViolation)
	}
}

func TestOnlyLocalReadsOfLocksLag(t *testing.T) {
	for isLocal, wantViolation := range map[bool]string{true: "", false: "after its TTL"} {
		var h history
		h.add("a", 1, 2, call.Call{Kind: call.SetIfAbsent, Keys: oneKey, Value: 1, TTL: 800 * time.Millisecond},
			call.Result{Stored: true})
		level := call.Consistency{Linearizable: !isLocal}
		h.add("b", 3, 4, call.Call{Kind: call.Read, Keys: oneKey, Consistency: level}, call.Result{Value: 1})
		expect(t, "200 ms late", &locks{}, &Run{InProcess: true, Faults: &FaultLog{}}, h, wantViolation)
	}
}

func TestCounters(t *testing.T) {
	for name, c := range map[string]struct {
		second        int64 // the value that the second increment writes
		last          int64
		wantViolation string
	}{
		"both count":       {2, 2, ""},
		"one is lost":      {2, 1, "is 1 after 2 increments"},
		"one counts twice": {2, 3, "is 3 after 2 increments"},
		"both write 1":     {1, 1, "two increments"},
	} {
		var h history
		key := []string{"0"}
		h.add("a", 1, 2, call.Call{Kind: call.SetIfVersion, Keys: key, Value: 1}, call.Result{Stored: true})
		h.add("b", 3, 4, call.Call{Kind: call.SetIfVersion, Keys: key, Value: c.second}, call.Result{Stored: true})
		h.add("b", 5, 6, call.Call{
			Kind:        call.Read,
			Keys:        key,
			Consistency: linearizableRead,
			Timeout:     finalTimeout,
		}, call.Result{Value: c.last})
		expect(t, name, &counters{}, nil, h, c.wantViolation)
	}
}

func TestLoads(t *testing.T) {
	for name, c := range map[string]struct {
		node          string
		kind          call.Kind
		value         int64
		wantViolation string
	}{
		"a read of the new value":                     {"b", call.Read, 2, ""},
		"a read of the removed value":                 {"b", call.Read, 1, "loaded before the entry was removed"},
		"a load of the removed value on another node": {"b", call.Load, 1, ""},
		"a load of the removed value on the same one": {"a", call.Load, 1, "removed on the same node"},
	} {
		var h history
		key := []string{"0"}
		h.add("a", 1, 2, call.Call{Kind: call.Load, Keys: key}, call.Result{Value: 1})
		h.add("a", 3, 4, call.Call{Kind: call.Delete, Keys: key, Value: 2}, call.Result{})
		h.add(c.node, 5, 6, call.Call{Kind: c.kind, Keys: key}, call.Result{Value: c.value})
		expect(t, name, &loads{}, nil, h, c.wantViolation)
	}
}

// All entries are lost between 5 and 6 s.
func TestRestarts(t *testing.T) {
	key := []string{"0"}
	for name, c := range map[string]struct {
		at            int64
		last          call.Call
		result        call.Result
		wantViolation string
	}{
		"a version before the loss": {3, call.Call{
			Kind:       call.SetIfVersion,
			OldVersion: 10,
			Value:      2,
		}, call.Result{Stored: true, Version: 11}, ""},
		"a version after the loss": {7, call.Call{
			Kind:       call.SetIfVersion,
			OldVersion: 10,
			Value:      2,
		}, call.Result{Stored: true, Version: 11}, "was lost"},
		"the same version again": {7, call.Call{
			Kind:  call.SetIfAbsent,
			Value: 2,
		}, call.Result{Stored: true, Version: 10}, "identifies both"},
	} {
		var h history
		h.add("a", 1, 2, call.Call{Kind: call.SetIfAbsent, Keys: key, Value: 1}, call.Result{Stored: true, Version: 10})
		c.last.Keys = key
		h.add("a", c.at, c.at+1, c.last, c.result)
		start := time.Unix(0, 0)
		run := &Run{Start: start, DataLosses: []DataLoss{{start.Add(5 * time.Second), start.Add(6 * time.Second)}}}
		expect(t, name, &restarts{}, run, h, c.wantViolation)
	}
}

func TestReplicas(t *testing.T) {
	for name, c := range map[string]struct {
		last          call.Node
		wantViolation string
	}{
		"equal":       {call.Node{Index: 5, Hash: 7, Used: 1, Budget: 2}, ""},
		"other state": {call.Node{Index: 5, Hash: 8, Used: 1, Budget: 2}, "the states differ at index 5"},
		"too large":   {call.Node{Index: 5, Hash: 7, Used: 3, Budget: 2}, "uses 3 bytes"},
		"no state":    {call.Node{}, "the nodes differ"},
		"behind":      {call.Node{Index: 4, Hash: 6, Used: 1, Budget: 2}, "the nodes differ"},
	} {
		var h history
		h.add("a", 1, 2, call.Call{Kind: call.Inspect}, call.Result{Node: call.Node{
			Index:  5,
			Hash:   7,
			Used:   1,
			Budget: 2,
		}})
		h.add("b", 3, 4, call.Call{Kind: call.Inspect}, call.Result{Node: c.last})
		expect(t, name, &replicas{}, &Run{InProcess: true}, h, c.wantViolation)
	}
}

func TestRealNodesBrieflyUseTwiceTheirBudget(t *testing.T) {
	for used, wantViolation := range map[int64]string{4: "", 5: "uses 5 bytes"} {
		var h history
		h.add("a", 1, 2, call.Call{Kind: call.Inspect}, call.Result{Node: call.Node{Index: 5, Used: used, Budget: 2}})
		expect(t, "a budget of 2", &replicas{}, &Run{}, h, wantViolation)
	}
}
