package workload

import (
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// A watcher receives a write at 20 s, and an empty batch at 30 s.
func TestEmptyBatchesNeedACause(t *testing.T) {
	small := call.Call{Kind: call.Set, Keys: oneKey}
	large := call.Call{Kind: call.Set, Keys: oneKey, Size: maxPadding}
	clears := []call.Call{{Kind: call.Clear}}
	for name, c := range map[string]struct {
		watcher   int64
		writes    []call.Call
		at        int64 // of the writes, in seconds
		outcome   call.Outcome
		resets    call.Resets
		isExcused bool
	}{
		"nothing":                   {},
		"a Clear":                   {writes: clears, at: 25, isExcused: true},
		"an earlier Clear":          {writes: clears, at: 19},
		"a later Clear":             {writes: clears, at: 31},
		"a rejected Clear":          {writes: clears, at: 25, outcome: call.Rejected},
		"a Clear that may be late":  {writes: clears, at: 10, outcome: call.Unknown, isExcused: true},
		"a Clear that has expired":  {writes: clears, at: 9, outcome: call.Unknown},
		"a snapshot":                {resets: call.Resets{Snapshots: 1}, isExcused: true},
		"a corrected clock":         {resets: call.Resets{ClockCorrections: 1}, isExcused: true},
		"a new incarnation":         {resets: call.Resets{NodeID: "new"}, isExcused: true},
		"two writes":                {writes: []call.Call{large, small}, at: 25},
		"three writes":              {writes: []call.Call{small, small, small}, at: 25, isExcused: true},
		"two large writes":          {writes: []call.Call{large, large}, at: 25, isExcused: true},
		"a slow watcher behind":     {watcher: 1, writes: []call.Call{small}, at: 25, isExcused: true},
		"a slow watcher up to date": {watcher: 1},
	} {
		var h history
		h.add("a", 20, 20, call.Call{Kind: call.Set, Keys: oneKey, Value: 1}, call.Result{})
		for i, req := range c.writes {
			req.Value = int64(2 + i)
			h.add("a", c.at, c.at, req, call.Result{Outcome: c.outcome})
		}
		change := call.Change{Kind: imdgo.EntrySet, Key: "0", Value: 1, Version: 1}
		batches := []call.Batch{{}, {Changes: []call.Change{change}}, {At: epoch.Add(30 * time.Second)}}
		collect := call.Call{Kind: call.Watch, Value: c.watcher}
		h.add("b", 40, 41, collect, call.Result{Batches: batches, Resets: c.resets})
		want := "without a cause"
		if c.isExcused {
			want = ""
		}
		expect(t, name, &watches{}, runAfter(NoEffect), h, want)
	}
}
