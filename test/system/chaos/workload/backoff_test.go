package workload

import (
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// A call on node a times out from 5 to 6 s, without any fault. The queries that start before it hang. Times are in
// milliseconds.
func TestOnlyABackOffExcusesEarlierHungQueries(t *testing.T) {
	const ms = time.Millisecond
	row := func(from time.Duration) call.Query {
		q := call.Query{Map: call.Rows, Keys: oneKey, Version: int64(from * ms)}
		if from < 5000 {
			q.Delay = time.Hour
		}
		return q
	}
	canceled := func(from, took time.Duration) call.QueryEnd {
		return call.QueryEnd{Query: row(from), Took: took * ms, Canceled: true}
	}
	returned := func(from, took time.Duration) call.QueryEnd { return call.QueryEnd{Query: row(from), Took: took * ms} }
	type times = []time.Duration
	four := times{1000, 2000, 3000, 4000}
	retry := canceled(2000, 10)
	for name, c := range map[string]struct {
		node, key string
		starts    times
		end       call.QueryEnd
		timeout   time.Duration
		isExcused bool
	}{
		"four hung queries":           {"a", "0", four, retry, 1000, true},
		"three hung queries":          {"a", "0", times{1000, 2000, 4000}, retry, 1000, false},
		"four on another node":        {"b", "0", four, retry, 1000, false},
		"four for another key":        {"a", "1", four, retry, 1000, false},
		"before the deadline":         {"a", "0", four, retry, 1001, false},
		"a retry has returned":        {"a", "0", four, returned(2000, 10), 1000, false},
		"the first has been canceled": {"a", "0", four, canceled(1000, 4900), 1000, false},
		"it is canceled too late":     {"a", "0", four, canceled(1000, 4901), 1000, true},
		"the back-off ends in time":   {"a", "0", times{1000, 2000, 3000, 3450}, retry, 1000, false},
		"it ends too late":            {"a", "0", times{1000, 2000, 3000, 3451}, retry, 1000, true},
		"its own query returns":       {"a", "0", times{1000, 2000, 3000, 5900}, returned(5900, 10), 1000, false},
		"four quick queries":          {"a", "0", times{5910, 5930, 5950, 5970}, retry, 1000, false},
	} {
		report := call.Result{QueryEnds: []call.QueryEnd{c.end}}
		for _, from := range c.starts {
			report.Queries = append(report.Queries, row(from))
		}
		var h history
		h.add(c.node, 4, 4, call.Call{Kind: call.Load, Map: call.Rows, Keys: oneKey}, report)
		h.add("a", 5, 6, call.Call{Kind: call.Load, Map: call.Rows, Keys: []string{c.key}, Timeout: c.timeout * ms},
			call.Result{Outcome: call.Rejected, Error: imdgo.ErrTimeout.Error()})
		run := &Run{InProcess: true, Start: epoch, Faults: &FaultLog{recoveries: []time.Duration{0}}}
		if v := checkLatency(run, h, queriesOf(run, h)); (v == nil) != c.isExcused {
			t.Errorf("%s: checkLatency returned %v, want an excuse: %v", name, v, c.isExcused)
		}
		if v := checkErrors(run, h); (v == nil) != c.isExcused {
			t.Errorf("%s: checkErrors returned %v, want an excuse: %v", name, v, c.isExcused)
		}
	}
}
