package workload

import (
	"errors"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

func TestOnlyDocumentedErrorsAreExcused(t *testing.T) {
	set := call.Call{Kind: call.Set}
	readRow := call.Call{Kind: call.Read, Map: call.Rows}
	load := call.Call{Kind: call.Load}
	invalidate := call.Call{Kind: call.Invalidate}
	client := call.Call{Kind: call.Delete, ClientMode: true, Timeout: time.Second}
	patientClient := call.Call{Kind: call.Delete, ClientMode: true, Timeout: 2 * time.Second}
	for name, c := range map[string]struct {
		req       call.Call
		err       error
		stopped   bool
		isExcused bool
	}{
		"a timeout":                      {set, imdgo.ErrTimeout, false, true},
		"a timeout after the last fault": {call.Call{Timeout: finalTimeout}, imdgo.ErrTimeout, false, false},
		"an undocumented error":          {set, errors.New("EOF"), false, false},
		"a node that the harness stops":  {set, imdgo.ErrClosed, true, true},
		"a node that stops by itself":    {set, imdgo.ErrClosed, false, false},
		"a full map without eviction":    {set, imdgo.ErrFull, false, true},
		"a full map with eviction":       {call.Call{Kind: call.Set, Map: call.Evictable}, imdgo.ErrFull, false, false},
		"a read of a full map":           {readRow, imdgo.ErrFull, false, false},
		"a load that times out":          {load, imdgo.ErrTimeout, false, true},
		"a load without a leader":        {load, imdgo.ErrNoLeader, false, false},
		"an invalidation that times out": {invalidate, imdgo.ErrTimeout, false, false},
		"an invalidation during a stop":  {invalidate, imdgo.ErrClosed, true, true},
		"a client that times out":        {client, imdgo.ErrTimeout, false, true},
		"a client that gives up early":   {patientClient, imdgo.ErrTimeout, false, false},
		"a client that is rejected":      {client, imdgo.ErrRejected, false, false},
		"another error during a stop":    {set, errors.New("EOF"), true, false},
		"a stale read with MaxStaleness": {read(call.Consistency{Bounded: true}), imdgo.ErrStale, false, true},
		"a stale read without it":        {read(linearizable), imdgo.ErrStale, false, false},
		"a map of another type":          {readRow, imdgo.ErrMapMismatch, false, false},
		"an aborted snapshot":            {call.Call{Kind: call.Snapshot}, imdgo.ErrAborted, false, true},
		"an aborted write":               {set, imdgo.ErrAborted, false, false},
	} {
		var h history
		h.add("a", 1, 2, c.req, call.Result{Outcome: call.Rejected, Error: c.err.Error(), Stopped: c.stopped})
		v := checkErrors(runAfter(Disruption), h)
		if (v == nil) != c.isExcused {
			t.Errorf("%s: got violation %v, want an excuse: %v", name, v, c.isExcused)
		}
	}
}

func TestOnlyStaleDNSExcusesARejectedClient(t *testing.T) {
	var h history
	h.add("a", 1, 2, call.Call{Kind: call.Delete, ClientMode: true},
		call.Result{Outcome: call.Rejected, Error: "imdgo: rejected: cluster name mismatch"})
	for _, isStale := range []bool{false, true} {
		run := runAfter(Disruption)
		run.HadStaleDNS = func(_, _ time.Duration) bool { return isStale }
		if v := checkErrors(run, h); (v == nil) != isStale {
			t.Errorf("stale DNS: %v; got violation %v", isStale, v)
		}
	}
}

func TestStoppedSeedsExcuseOnlyAClient(t *testing.T) {
	for _, c := range []struct{ isClient, hasNoSeed, isExcused bool }{
		{true, true, true}, {true, false, false}, {false, true, false},
	} {
		e := &Event{Call: call.Call{Kind: call.Delete, ClientMode: c.isClient, Timeout: 4 * time.Second},
			From: 5 * time.Second, To: 9 * time.Second,
			Result: call.Result{Outcome: call.Rejected, Error: imdgo.ErrTimeout.Error()}}
		run := runAfter(NoEffect)
		run.HadNoSeed = func(_ string, at time.Duration) bool { return c.hasNoSeed && at == e.To }
		if v := checkErrors(run, []*Event{e}); (v == nil) != c.isExcused {
			t.Errorf("%+v: got violation %v", c, v)
		}
	}
}

// A fault ends at 10 s, and the cluster has recovered at 20 s. A round trip takes 10 ms.
func TestFailuresNeedACause(t *testing.T) {
	const ms, sec = time.Millisecond, time.Second
	set := call.Call{Kind: call.Set}
	update := call.Call{Kind: call.Update}
	load := call.Call{Kind: call.Load, Delay: 20 * ms}
	snapshot := call.Call{Kind: call.Snapshot, Delay: ms}
	for name, c := range map[string]struct {
		effect        Effect
		req           call.Call
		from, timeout time.Duration
		isExcused     bool
	}{
		"a short timeout":         {NoEffect, set, 9 * sec, 180 * ms, true},
		"a sufficient timeout":    {NoEffect, set, 9 * sec, 181 * ms, false},
		"a short Update":          {NoEffect, update, 9 * sec, 500 * ms, true},
		"a long Update":           {NoEffect, update, 9 * sec, 501 * ms, false},
		"no time for the query":   {NoEffect, load, 9 * sec, 200 * ms, true},
		"time for the query":      {NoEffect, load, 9 * sec, 201 * ms, false},
		"no time for the entries": {NoEffect, snapshot, 9 * sec, 580 * ms, true},
		"time for the entries":    {NoEffect, snapshot, 9 * sec, 581 * ms, false},
		"the bootstrap":           {NoEffect, set, 0, sec, true},
		"a slow link":             {Delay, set, 9 * sec, 1780 * ms, true},
		"time for a slow link":    {Delay, set, 9 * sec, 1781 * ms, false},
		"a restart":               {Restart, set, 9 * sec, 3 * sec, true},
		"time for a restart":      {Restart, set, 9 * sec, 3001 * ms, false},
		"before a disruption":     {Disruption, set, 7 * sec, sec, false},
		"before the recovery":     {Disruption, set, 14 * sec, 5 * sec, true},
		"just after the recovery": {Disruption, set, 17179 * ms, 5 * sec, true},
		"long after the recovery": {Disruption, set, 17180 * ms, 5 * sec, false},
	} {
		log := &FaultLog{faults: []fault{{period{9 * sec, 10 * sec}, c.effect}}}
		log.recoveries = []time.Duration{0, 20 * sec}
		c.req.Timeout = c.timeout
		e := &Event{Call: c.req, Result: timedOut, From: c.from, To: c.from + c.timeout}
		v := checkErrors(&Run{InProcess: true, RoundTrip: 10 * ms, Faults: log}, history{e})
		if (v == nil) != c.isExcused {
			t.Errorf("%s: got violation %v, want an excuse: %v", name, v, c.isExcused)
		}
	}
}

var timedOut = call.Result{Outcome: call.Rejected, Error: imdgo.ErrTimeout.Error()}

func TestBusyMachineExplainsNoEarlyFailure(t *testing.T) {
	run := &Run{Faults: &FaultLog{recoveries: []time.Duration{0}}}
	noLeader := call.Result{Outcome: call.Rejected, Error: imdgo.ErrNoLeader.Error()}
	for _, result := range []call.Result{timedOut, noLeader, {Outcome: call.Unknown}} {
		for end, isExcused := range map[int64]bool{11: false, 12: true} {
			var h history
			h.add("a", 10, end, call.Call{Kind: call.Set, Timeout: 2 * time.Second}, result)
			if v := checkErrors(run, h); (v == nil) != isExcused {
				t.Errorf("%v: got violation %v, want an excuse: %v", h[0], v, isExcused)
			}
		}
	}
}

func TestSlowQueryExplainsTimeoutsOnItsNode(t *testing.T) {
	run := &Run{InProcess: true, Faults: &FaultLog{recoveries: []time.Duration{0}}}
	for node, isExcused := range map[string]bool{"a": true, "b": false} {
		var h history
		h.add("a", 10, 12, call.Call{Kind: call.Load, Timeout: 2 * time.Second}, timedOut)
		h.add(node, 11, 14, call.Call{Kind: call.Load, Delay: 3 * time.Second}, call.Result{})
		if v := checkErrors(run, h); (v == nil) != isExcused {
			t.Errorf("a query on %s: got violation %v, want an excuse: %v", node, v, isExcused)
		}
	}
}

func TestClockJumpShortensTimeouts(t *testing.T) {
	const ms = time.Millisecond
	for j, isExcused := range map[jump]bool{
		{7000 * ms, 900 * ms}: true,
		{7000 * ms, 899 * ms}: false,
		{6999 * ms, 900 * ms}: false,
	} {
		run := &Run{InProcess: true, Faults: &FaultLog{recoveries: []time.Duration{0}, jumps: []jump{j}}}
		var h history
		h.add("a", 10, 11, call.Call{Kind: call.Set, Timeout: time.Second}, timedOut)
		if v := checkErrors(run, h); (v == nil) != isExcused {
			t.Errorf("%+v: got violation %v, want an excuse: %v", j, v, isExcused)
		}
	}
}
