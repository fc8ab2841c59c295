package workload

import (
	"cmp"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

var oneKey = []string{"0"}

// In each case, update 1 succeeds and returns the sum 1, and update 2 fails with the given outcome. The checker
// must then judge the result of update 3.
func TestUpdates(t *testing.T) {
	sum := func(n int64, ids ...int64) call.Result { return call.Result{Value: n, UpdateIDs: ids} }
	for name, c := range map[string]struct {
		second        call.Outcome
		abort         bool
		last          call.Result
		wantViolation string
	}{
		"an unknown call counts":         {call.Unknown, false, sum(3, 3, 2, 1), ""},
		"an unknown call does not count": {call.Unknown, false, sum(2, 3, 1), ""},
		"an unknown call counts twice":   {call.Unknown, true, sum(3, 2, 2, 1), "counts twice"},
		"a rejected update counts":       {call.Rejected, true, sum(2, 2, 1), "although it was rejected"},
		"a rejected increment counts":    {call.Rejected, false, sum(3), "at most 2 additions"},
		"an update is lost":              {call.Unknown, true, sum(1, 2), "two updates produced 1"},
		"an increment is lost":           {call.Rejected, false, sum(1), "two additions"},
		"an error for the newest value":  {call.Rejected, true, sum(1, 1), ""},
		"an error for an old value":      {call.Rejected, true, sum(0), "for the stale value"},
	} {
		var h history
		h.add("a", 1, 2, call.Call{Kind: call.Update, Keys: oneKey, Value: 1}, sum(1, 1))
		h.add("a", 3, 4, call.Call{Kind: call.Update, Keys: oneKey, Value: 2}, call.Result{Outcome: c.second})
		h.add("b", 5, 6, call.Call{Kind: call.Update, Keys: oneKey, Value: 3, Abort: c.abort}, c.last)
		expect(t, name, &updates{}, nil, h, c.wantViolation)
	}
}

// The writers store the values 1, 2 and 3 under one key. The value 3 expires, and SetIfAbsent then stores 4.
// Each case lists the batches that a watcher received.
func TestWatches(t *testing.T) {
	batch := func(kind imdgo.ChangeKind, n int64) call.Batch {
		return call.Batch{Changes: []call.Change{{Kind: kind, Key: "0", Value: n, Version: uint64(10 * n)}}}
	}
	set := func(n int64) call.Batch { return batch(imdgo.EntrySet, n) }
	empty, expired := call.Batch{}, batch(imdgo.EntryExpired, 3)
	overflow := call.Batch{At: epoch.Add(9 * time.Second)}
	for name, c := range map[string]struct {
		batches       []call.Batch
		mirror        int64 // the key's final value in the watcher's copy of the map
		wantViolation string
	}{
		"all changes":               {[]call.Batch{empty, set(1), set(2), set(3), expired, set(4)}, 4, ""},
		"a gap with an empty batch": {[]call.Batch{empty, set(1), overflow, set(4)}, 4, ""},
		"a gap":                     {[]call.Batch{empty, set(1), set(3)}, 4, "missed a write"},
		"a gap after the read":      {[]call.Batch{{Values: map[string]int64{"0": 1}}, set(3)}, 4, "missed a write"},
		"no initial empty batch":    {[]call.Batch{set(1)}, 4, "not empty"},
		"the wrong order":           {[]call.Batch{empty, set(2), set(1)}, 4, "after a later one"},
		"a change twice":            {[]call.Batch{empty, set(1), set(1)}, 4, "twice"},
		"an invented change":        {[]call.Batch{empty, set(5)}, 4, "not made"},
		"no expiry":                 {[]call.Batch{empty, set(3), set(4)}, 4, "missed the removal"},
		"an expiry without a TTL":   {[]call.Batch{empty, batch(imdgo.EntryExpired, 1)}, 4, "wrong reason"},
		"a stuck watcher":           {[]call.Batch{empty, set(1)}, 1, "differs from the map"},
	} {
		var h history
		for i, req := range []call.Call{
			{Kind: call.SetIfAbsent},
			{Kind: call.SetIfVersion, OldVersion: 10},
			{Kind: call.SetIfVersion, OldVersion: 20, TTL: time.Second},
			{Kind: call.SetIfAbsent},
		} {
			req.Keys, req.Value = oneKey, int64(i+1)
			h.add("a", 2*req.Value, 2*req.Value+1, req, call.Result{Stored: true, Version: uint64(10 * req.Value)})
		}
		h.add("b", 10, 11, call.Call{Kind: call.Snapshot}, call.Result{Values: map[string]int64{"0": 4}})
		h.add("b", 12, 13, call.Call{Kind: call.Watch},
			call.Result{Batches: c.batches, Values: map[string]int64{"0": c.mirror}})
		expect(t, name, &watches{}, &Run{Start: epoch}, h, c.wantViolation)
	}
}

// An entry is set at time 0, and visited (see [idle]) after 1.5 s. Each case gives the time and the outcome of a
// final read.
func TestIdle(t *testing.T) {
	const ms = time.Millisecond
	jumped := func(d time.Duration) *Run { return &Run{Faults: &FaultLog{jumps: []jump{{2000 * ms, d}}}} }
	for name, c := range map[string]struct {
		run           *Run
		probes        call.Outcome
		deleted       bool
		at            time.Duration
		last          call.Outcome
		wantViolation string
	}{
		"exists after a visit":        {&Run{}, call.Done, false, 2200 * ms, call.Done, ""},
		"gone after a visit":          {&Run{}, call.Done, false, 2200 * ms, call.Absent, "was in use"},
		"gone just before its time":   {&Run{InProcess: true}, call.Done, false, 3399 * ms, call.Absent, "was in use"},
		"gone after a jump":           {jumped(900 * ms), call.Done, false, 2200 * ms, call.Absent, ""},
		"gone after a shorter jump":   {jumped(700 * ms), call.Done, false, 2200 * ms, call.Absent, "was in use"},
		"gone without a leader":       {&Run{}, call.Unknown, false, 2200 * ms, call.Absent, ""},
		"gone when idle":              {&Run{}, call.Done, false, 3100 * ms, call.Absent, ""},
		"exists when idle":            {&Run{InProcess: true}, call.Done, false, 4700 * ms, call.Done, "its last use"},
		"exists after a late renewal": {&Run{InProcess: true}, call.Unknown, false, 4700 * ms, call.Done, ""},
		"exists on a slow machine":    {&Run{}, call.Done, false, 4700 * ms, call.Done, ""},
		"exists after any renewal":    {&Run{}, call.Done, false, 8000 * ms, call.Done, "its last use"},
		"gone after a removal":        {&Run{}, call.Done, true, 2200 * ms, call.Absent, ""},
		"exists after a removal":      {&Run{}, call.Done, true, 2200 * ms, call.Done, "reappeared"},
	} {
		var h history
		add := func(at time.Duration, req call.Call, outcome call.Outcome) {
			req.Keys = oneKey
			e := h.add("a", int64(2*len(h)), int64(2*len(h)+1), req, call.Result{Outcome: outcome})
			e.From, e.To = at, at
		}
		add(0, call.Call{Kind: call.Set}, call.Done)
		add(1500*ms, call.Call{Kind: call.DeleteIfVersion}, c.probes)
		for i := range visitReads {
			add(1500*ms, read(call.Consistency{Linearizable: i == visitReads-1}), call.Done)
			add(1500*ms, call.Call{Kind: call.DeleteIfVersion}, c.probes)
		}
		if c.deleted {
			add(1600*ms, call.Call{Kind: call.Delete}, call.Done)
		}
		add(c.at, read(linearizable), c.last)
		c.run.Faults = cmp.Or(c.run.Faults, &FaultLog{})
		expect(t, name, &idle{}, c.run, h, c.wantViolation)
	}
}

// A write of the value 2 has an unknown outcome, and a later write of 3 succeeds. Each case gives the result of
// a subsequent lookup.
func TestLoadsAfterWrites(t *testing.T) {
	for name, c := range map[string]struct {
		kind          call.Kind
		result        call.Result
		wantViolation string
	}{
		"a newer value":            {call.Read, call.Result{Value: 4}, ""},
		"a write that came late":   {call.Read, call.Result{Value: 2}, ""},
		"a refresh that came late": {call.Read, call.Result{Value: 1}, "before the entry was set"},
		"many new values":          {call.LoadMany, call.Result{Values: map[string]int64{"0": 3}}, ""},
		"many old values":          {call.LoadMany, call.Result{Values: map[string]int64{"0": 1}}, "on the same node"},
		"a missing value":          {call.LoadMany, call.Result{}, "omitted"},
	} {
		var h history
		h.add("a", 1, 2, call.Call{Kind: call.Set, Keys: oneKey, Value: 2}, call.Result{Outcome: call.Unknown})
		h.add("a", 3, 4, call.Call{Kind: call.Set, Keys: oneKey, Value: 3}, call.Result{})
		h.add("a", 5, 6, call.Call{Kind: c.kind, Keys: oneKey}, c.result)
		expect(t, name, &loads{}, &Run{}, h, c.wantViolation)
	}
}

func TestOneLoadPerCluster(t *testing.T) {
	for name, c := range map[string]struct {
		twice         bool
		leader        string
		write         int64 // how long a write takes
		gaps          int64
		fault         Effect
		wantViolation string
	}{
		"one load":                    {false, "a", 0, 0, Restart, ""},
		"two loads":                   {true, "a", 0, 0, Restart, "2 loads"},
		"two loads with a new leader": {true, "b", 0, 0, Restart, ""},
		"two loads with slow links":   {true, "a", 1, 0, Restart, ""},
		"two loads across a gap":      {true, "a", 0, 1, Restart, ""},
		"a gap without a stop":        {true, "a", 0, 1, Delay, "2 loads"},
	} {
		var h history
		inspect, isLeader := call.Call{Kind: call.Inspect, Map: onceMap}, call.Result{Node: call.Node{IsLeader: true}}
		gaps := call.Call{Kind: call.Gaps, Map: onceMap}
		h.add("a", 1, 2, inspect, isLeader)
		h.add("a", 1, 2, gaps, call.Result{Value: 1}) // an earlier gap is no excuse
		h.add("a", 3, 5, call.Call{Kind: call.Load, Map: onceMap, Keys: oneKey}, call.Result{Loaded: true})
		h.add("b", 4, 6, call.Call{Kind: call.Load, Map: onceMap, Keys: oneKey}, call.Result{Loaded: c.twice})
		h.add(c.leader, 7, 8, inspect, isLeader)
		h.add("a", 7, 8, gaps, call.Result{Value: 1 + c.gaps})
		h.add("b", 9, 9+c.write, call.Call{Kind: call.Set, Map: onceMap}, call.Result{})
		expect(t, name, &loads{}, runAfter(c.fault), h, c.wantViolation)
	}
}

func TestCallerGivesUpOnHungLoad(t *testing.T) {
	for name, c := range map[string]struct {
		hasPracticed  bool
		took          time.Duration
		wantViolation string
	}{
		"after half of its time":           {false, 5100 * time.Millisecond, ""},
		"later":                            {false, 5101 * time.Millisecond, "over 5s"},
		"once the load is unusually slow":  {true, 350 * time.Millisecond, ""},
		"later, although its own are fast": {true, 351 * time.Millisecond, "over 250ms"},
	} {
		var h history
		load := call.Call{Kind: call.Load, Map: hungMap, Keys: []string{practiceKey}, Timeout: finalTimeout}
		if c.hasPracticed {
			h.add("b", 1, 2, load, call.Result{Loaded: true})
		}
		load.Keys = oneKey
		e := h.add("b", 3, 4, load, call.Result{Loaded: true})
		e.To = e.From + c.took
		expect(t, name, &loads{}, &Run{}, h, c.wantViolation)
	}
}
