package workload

import (
	"cmp"
	"fmt"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// counters checks that every acknowledged increment is applied exactly once.
type counters struct {
	name string // the map's name; defaults to counterMap
}

const (
	counterMap   = "counters"
	counterCount = 3
)

func (w *counters) mapName() string { return cmp.Or(w.name, counterMap) }

func (w *counters) Clients() []func(*Client) {
	return []func(*Client){w.increment, w.increment, w.increment}
}

func (w *counters) increment(c *Client) {
	for c.Next() {
		req := call.Call{Kind: call.Read, Map: w.mapName(), Keys: []string{fmt.Sprint(c.IntN(counterCount))},
			Linearizable: c.IntN(2) == 0}
		e := c.DoOnAny(req)
		if e == nil || e.Result.Outcome > call.Absent {
			continue
		}
		// If the entry does not exist, the version is 0, and SetIfVersion then stores only if it is still
		// absent.
		req.Kind = call.SetIfVersion
		req.Consistency = call.Consistency{}
		req.OldVersion = e.Result.Version
		req.Value = e.Result.Value + 1
		c.DoOnAny(req)
	}
}

// Finish implements [Workload].
func (w *counters) Finish(c *Client) {
	for i := range counterCount {
		for _, node := range c.recorder.run.Cluster.Names() {
			c.Do(node, call.Call{
				Kind:         call.Read,
				Map:          w.mapName(),
				Keys:         []string{fmt.Sprint(i)},
				Linearizable: true,
				Timeout:      finalTimeout,
			})
		}
	}
}

// Check implements [Workload].
func (w *counters) Check(_ *Run, calls []*Event) *Violation {
	stored := map[string]map[int64]*Event{}
	unknown := map[string]int64{}
	last := map[string]*Event{}
	for _, e := range calls {
		key := e.Call.Keys[0]
		if stored[key] == nil {
			stored[key] = map[int64]*Event{}
		}
		switch {
		case e.Call.Timeout == finalTimeout && e.Result.Outcome <= call.Absent:
			last[key] = e
		case e.Call.Kind == call.SetIfVersion && e.Result.Outcome == call.Unknown:
			unknown[key]++
		case e.Call.Kind == call.SetIfVersion && e.Result.Stored:
			if other := stored[key][e.Call.Value]; other != nil {
				return violation(fmt.Sprintf("two increments of the same counter produced %d", e.Call.Value), other, e)
			}
			stored[key][e.Call.Value] = e
		}
	}
	for key, e := range last { // only calls of unknown outcome can overlap the final reads
		if n := int64(len(stored[key])); e.Result.Value < n || e.Result.Value > n+unknown[key] {
			return violation(fmt.Sprintf("counter %s is %d after %d increments and %d of unknown outcome", key,
				e.Result.Value, n, unknown[key]), e)
		}
	}
	return nil
}
