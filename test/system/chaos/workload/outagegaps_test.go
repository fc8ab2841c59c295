package workload

import (
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// emptyBatchesAt returns a result with an empty batch at each of the given seconds.
func emptyBatchesAt(seconds ...time.Duration) (res call.Result) {
	for _, at := range seconds {
		res.Batches = append(res.Batches, call.Batch{At: epoch.Add(at * time.Second)})
	}
	return res
}

// A watcher on node b receives an empty batch at 30 s.
func TestOnlyALongOutageExcusesAnEmptyBatch(t *testing.T) {
	const unexcused = "without a cause"
	for name, c := range map[string]struct {
		effect   Effect
		writer   string
		from, to int64 // of its write, in seconds
		outcome  call.Outcome
		want     string
	}{
		"an earlier write":        {Disruption, "b", 23, 23, call.Done, ""},
		"a write in the outage":   {Disruption, "b", 25, 25, call.Done, unexcused},
		"a write that it delayed": {Disruption, "b", 25, 31, call.Done, ""},
		"a failed write":          {Disruption, "b", 25, 26, call.Rejected, ""},
		"a write on another node": {Disruption, "a", 25, 25, call.Done, ""},
		"only a restart":          {Restart, "b", 23, 23, call.Done, unexcused},
	} {
		var h history
		h.add(c.writer, c.from, c.to, call.Call{Kind: call.Delete, Keys: oneKey}, call.Result{Outcome: c.outcome})
		h.add("b", 40, 41, call.Call{Kind: call.Watch}, emptyBatchesAt(0, 30))
		h.add("b", 42, 43, call.Call{Kind: call.Watch, OldVersion: 2}, call.Result{})
		expect(t, name, &watches{}, runAfter(c.effect), h, c.want)
	}
}

// Node b is cut off from 10 to 40 s.
func TestALongOutageNeedsEmptyBatches(t *testing.T) {
	const missing = "no empty batch"
	unreadable := emptyBatchesAt(0)
	unreadable.Unreadable = true
	for name, c := range map[string]struct {
		node    string
		watcher int64
		at      int64 // of the collection, in seconds
		result  call.Result
		want    string
	}{
		"before the first is due": {"b", 0, 21, emptyBatchesAt(0), ""},
		"without the first":       {"b", 0, 22, emptyBatchesAt(0), missing},
		"with the first":          {"b", 0, 22, emptyBatchesAt(0, 20), ""},
		"without the second":      {"b", 0, 26, emptyBatchesAt(0, 20), missing},
		"with the second":         {"b", 0, 26, emptyBatchesAt(0, 20, 25), ""},
		"a stalled watcher":       {"b", 1, 23, emptyBatchesAt(0), ""},
		"after its stall":         {"b", 1, 24, emptyBatchesAt(0), missing},
		"a new watcher":           {"b", 0, 22, emptyBatchesAt(15), ""},
		"an unreadable node":      {"b", 0, 22, unreadable, ""},
		"another node":            {"a", 0, 22, emptyBatchesAt(0), ""},
		"after the outage":        {"b", 0, 50, emptyBatchesAt(0, 36), ""},
	} {
		run := runAfter(Disruption)
		run.Outages = []Outage{{[]string{"b"}, epoch.Add(10 * time.Second), epoch.Add(40 * time.Second)}}
		var h history
		h.add(c.node, c.at, c.at, call.Call{Kind: call.Watch, Value: c.watcher}, c.result)
		expect(t, name, &watches{}, run, h, c.want)
	}
}
