package workload

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// restarts checks a cluster that loses all entries because all nodes are killed simultaneously. Versions
// from before the loss must be invalid in the next cluster.
type restarts struct{ lastValue atomic.Int64 }

const (
	restartMap  = "restarts"
	restartKeys = 3
)

// Clients implements [Workload].
func (w *restarts) Clients() []func(*Client) { return []func(*Client){w.use, w.use, w.use, w.use} }

func (w *restarts) use(c *Client) {
	for c.Next() {
		req := call.Call{
			Kind:  call.SetIfAbsent,
			Map:   restartMap,
			Keys:  []string{fmt.Sprint(c.IntN(restartKeys))},
			Value: w.lastValue.Add(1),
		}
		e := c.DoOnAny(req)
		if e == nil || e.Result.Outcome != call.Done {
			continue
		}
		time.Sleep(time.Duration(c.ExpFloat64() * float64(time.Second)))
		c.DoOnAny(call.Call{Kind: call.Read, Map: restartMap, Keys: req.Keys})
		req.Kind = call.SetIfVersion
		req.OldVersion = e.Result.Version
		req.Value = w.lastValue.Add(1)
		c.DoOnAny(req)
	}
}

// Finish implements [Workload].
func (w *restarts) Finish(*Client) {}

// Check implements [Workload].
func (w *restarts) Check(run *Run, calls []*Event) *Violation {
	byKey := map[string][]*Event{}
	versions := map[uint64]*Event{}
	for _, e := range calls {
		if e.Result.Outcome <= call.Absent {
			byKey[e.Call.Keys[0]] = append(byKey[e.Call.Keys[0]], e)
		}
		if e.Result.Stored {
			versions[e.Result.Version] = e
		}
	}
	for _, events := range byKey {
		if _, v := valuesOf(events); v != nil {
			return v
		}
		for _, e := range events {
			if old := versions[e.Call.OldVersion]; e.Result.Stored && old != nil && e.lostSince(run, old) {
				return violation("a write replaced a version that was lost", old, e)
			}
		}
	}
	return nil
}
