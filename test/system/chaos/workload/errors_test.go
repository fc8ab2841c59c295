package workload

import (
	"errors"
	"testing"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

func TestOnlyDocumentedErrorsAreExcused(t *testing.T) {
	set := call.Call{Kind: call.Set}
	readRow := call.Call{Kind: call.Read, Map: call.Rows}
	load := call.Call{Kind: call.Load}
	invalidate := call.Call{Kind: call.Invalidate}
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
		"another error during a stop":    {set, errors.New("EOF"), true, false},
		"a stale read with MaxStaleness": {read(call.Consistency{Bounded: true}), imdgo.ErrStale, false, true},
		"a stale read without it":        {read(linearizable), imdgo.ErrStale, false, false},
		"a map of another type":          {readRow, imdgo.ErrMapMismatch, false, false},
		"an aborted snapshot":            {call.Call{Kind: call.Snapshot}, imdgo.ErrAborted, false, true},
		"an aborted write":               {set, imdgo.ErrAborted, false, false},
	} {
		var h history
		h.add("a", 1, 2, c.req, call.Result{Outcome: call.Rejected, Error: c.err.Error(), Stopped: c.stopped})
		v := checkErrors(&Run{InProcess: true}, h)
		if (v == nil) != c.isExcused {
			t.Errorf("%s: got violation %v, want an excuse: %v", name, v, c.isExcused)
		}
	}
}

func TestBookmarksStayValidInTheirCluster(t *testing.T) {
	req := call.Call{Kind: call.Read, Consistency: call.Consistency{After: "0a-7"}}
	for name, c := range map[string]struct {
		cluster   string
		effect    Effect
		isExcused bool
	}{
		"a recovered cluster":             {"b", Disruption, true},
		"the same cluster":                {"a", MajorityLoss, false},
		"another cluster without a cause": {"b", Restart, false},
	} {
		var h history
		h.add("a", 1, 2, req, call.Result{Outcome: call.Rejected, Error: imdgo.ErrInvalid.Error()})
		inCluster(c.cluster, h[0])
		v := checkErrors(runAfter(c.effect), h)
		if (v == nil) != c.isExcused {
			t.Errorf("%s: got violation %v, want an excuse: %v", name, v, c.isExcused)
		}
	}
}
