package workload

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// restarts checks a cluster that loses all entries because all nodes are killed simultaneously. Versions
// and bookmarks from before the loss must be invalid in the next cluster.
type restarts struct{ lastValue atomic.Int64 }

const (
	restartMap  = "restarts"
	restartKeys = 3
	// noPosition is the bookmark of a node that belongs to no cluster yet. It is valid everywhere.
	noPosition = "0000000000000000-0"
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
		bookmark := c.DoOnAny(call.Call{Kind: call.Bookmark})
		if e == nil || bookmark == nil || e.Result.Outcome != call.Done {
			continue
		}
		time.Sleep(time.Duration(c.ExpFloat64() * float64(time.Second)))
		read := call.Call{
			Kind:        call.Read,
			Map:         restartMap,
			Keys:        req.Keys,
			Consistency: call.Consistency{After: bookmark.Result.Bookmark},
		}
		c.DoOnAny(read)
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
	bookmarks := map[string]*Event{}
	versions := map[uint64]*Event{}
	for _, e := range calls {
		if e.Call.Kind == call.Bookmark {
			if e.Result.Outcome == call.Done && e.Result.Bookmark != noPosition && bookmarks[e.Result.Bookmark] == nil {
				bookmarks[e.Result.Bookmark] = e
			}
			continue
		}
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
			if bookmark := bookmarks[e.Call.After]; bookmark != nil && e.lostSince(run, bookmark) {
				return violation("a read accepted a bookmark from a cluster that lost all entries", bookmark, e)
			}
		}
	}
	return nil
}
