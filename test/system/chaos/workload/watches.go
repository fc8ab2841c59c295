package workload

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// watches checks Watch. An empty batch tells a watcher that it may have missed changes and must read the
// map again. Between two empty batches, a watcher must receive each change once, in version order. Each
// watcher applies its changes to a copy of the map, its mirror, which must equal the map after the last
// fault.
//
// Each process runs all watchers in the background. A call only collects the batches that a watcher has
// received since the previous call.
type watches struct {
	lastValue atomic.Int64 // the last value written
	// cursors counts the batches collected from each watcher on each node. Only one client at a time uses
	// an element.
	cursors [len(watchers)]map[string]cursor
}

// cursor is the number of batches collected so far from one process of a node.
type cursor struct{ process, batches int }

const (
	watchMap  = "watches"
	watchKeys = 6
	// maxWatchTTL is short, so that writes often replace an expired entry.
	maxWatchTTL = 300 * time.Millisecond
)

// watchers describes the watchers. A slow one overflows its buffer and misses changes, because the values
// of key 0 are large.
var watchers = [...]struct {
	keys []string
	slow time.Duration // the maximum time to process a batch
}{{}, {slow: 2 * time.Second}, {keys: []string{"1", "2"}, slow: time.Second}}

// Clients implements [Workload].
func (w *watches) Clients() []func(*Client) {
	clients := []func(*Client){w.write, w.write, w.write}
	for i, l := range watchers {
		w.cursors[i] = map[string]cursor{}
		clients = append(clients, func(c *Client) {
			for c.pause(100 * time.Millisecond) {
				w.collect(c, c.AnyNode(), i, call.Call{Delay: c.upTo(l.slow + 1), Timeout: l.slow + time.Second})
			}
		})
	}
	return clients
}

func (w *watches) write(c *Client) {
	var versions [watchKeys]uint64
	for c.Next() {
		i := c.IntN(watchKeys)
		req := call.Call{Kind: call.Set, Map: watchMap, Keys: []string{fmt.Sprint(i)}, Value: w.lastValue.Add(1)}
		if i == 0 {
			req.Size = maxPadding
		} else if c.IntN(2) == 0 {
			req.TTL = 1 + c.upTo(maxWatchTTL)
		}
		switch n := c.IntN(500); {
		case n == 0:
			req.Kind = call.Clear
		case n < 50:
			req.Kind = call.Delete
		case i == 0:
		case n < 100:
			req.Kind = call.SetMany
			req.Keys = append(req.Keys, fmt.Sprint(1+i%(watchKeys-1)))
		case n < 250:
			req.Kind = call.SetIfAbsent
		case n < 400:
			req.Kind = call.SetIfVersion
			req.OldVersion = versions[i]
		}
		if e := c.DoOnAny(req); e != nil {
			versions[i] = e.Result.Version
		}
	}
}

// collect fetches a watcher's new batches from a node.
func (w *watches) collect(c *Client, node string, watcher int, req call.Call) *Event {
	r := w.cursors[watcher][node]
	req.Kind = call.Watch
	req.Map = watchMap
	req.Keys = watchers[watcher].keys
	req.Value = int64(watcher)
	req.OldVersion = uint64(r.batches)
	e := c.Do(node, req)
	if e != nil && e.Result.Process != r.process && r.batches > 0 { // the node has restarted, so start over
		w.cursors[watcher][node] = cursor{}
	} else if e != nil {
		w.cursors[watcher][node] = cursor{e.Result.Process, r.batches + len(e.Result.Batches)}
	}
	return e
}

// Finish waits until the mirrors of all watchers equal the map.
func (w *watches) Finish(c *Client) {
	for _, node := range c.recorder.run.Cluster.Names() {
		for start, equal := time.Now(), false; !equal && time.Since(start) < maxConvergence; {
			time.Sleep(50 * time.Millisecond)
			all := c.Do(node, call.Call{Kind: call.Snapshot, Map: watchMap, Consistency: linearizable,
				Timeout: finalTimeout})
			equal = all != nil && all.Result.Outcome == call.Done
			for i := range watchers {
				e := w.collect(c, node, i, call.Call{Timeout: finalTimeout})
				equal = equal && e != nil && mirrors(e, all)
			}
		}
	}
}

var linearizable = call.Consistency{Linearizable: true}

// mirrors reports whether a watcher's mirror equals a snapshot.
func mirrors(watcher, snapshot *Event) bool {
	want := maps.Clone(snapshot.Result.Values)
	maps.DeleteFunc(want, func(key string, _ int64) bool { return !isWatched(watcher, key) })
	return watcher.Result.Outcome == call.Done && maps.Equal(watcher.Result.Values, want)
}

func isWatched(watcher *Event, key string) bool {
	return len(watcher.Call.Keys) == 0 || slices.Contains(watcher.Call.Keys, key)
}

// segment holds the changes that a watcher received between two empty batches.
type segment struct {
	start    *Event     // the call that collected the first empty batch
	empty    call.Batch // that batch
	previous *segment   // of the same watcher; nil for its first
	changes  []call.Change
}

// keyValue is a key and its value.
type keyValue struct {
	key   string
	value int64
}

// watchFacts holds what is known about the map's history, combined from all write results and all watchers.
type watchFacts struct {
	writes   map[int64]*Event              // the writes that may have been applied, by value
	versions map[int64]uint64              // the version of each value that is known to have been stored
	stored   map[string][]int64            // the values of each key, in version order
	removals map[keyValue]imdgo.ChangeKind // how each value was removed, according to the watchers
}

// Check implements [Workload].
func (w *watches) Check(run *Run, calls []*Event) *Violation {
	segments, v := segmentsOf(calls)
	if v != nil {
		return v
	}
	facts := factsOf(calls, segments)
	for _, s := range segments {
		if v := cmp.Or(facts.checkOrder(s), facts.checkGaps(s), facts.checkKeys(s)); v != nil {
			return v
		}
	}
	return cmp.Or(checkMirrors(calls), facts.checkEmptyBatches(run, segments, calls),
		checkOutageGaps(run, segments, calls))
}

func segmentsOf(calls []*Event) (all []*segment, _ *Violation) {
	batches := map[processKey]uint64{}
	last := map[processKey]*segment{}
	for _, e := range calls {
		watcher := processKey{e.process(), fmt.Sprint(e.Call.Value)}
		if e.Call.Kind != call.Watch || e.Call.OldVersion != batches[watcher] {
			continue // the call was meant for the previous process
		}
		batches[watcher] += uint64(len(e.Result.Batches))
		for _, t := range e.Result.Batches {
			if len(t.Changes) == 0 {
				last[watcher] = &segment{start: e, empty: t, previous: last[watcher]}
				all = append(all, last[watcher])
			} else if last[watcher] == nil {
				return nil, violation("the first batch of a watcher is not empty", e)
			}
			last[watcher].changes = append(last[watcher].changes, t.Changes...)
		}
	}
	return all, nil
}

func factsOf(calls []*Event, segments []*segment) *watchFacts {
	f := &watchFacts{map[int64]*Event{}, map[int64]uint64{}, map[string][]int64{}, map[keyValue]imdgo.ChangeKind{}}
	for _, s := range segments {
		for _, c := range s.changes {
			f.versions[c.Value] = c.Version
			if c.Kind != imdgo.EntrySet {
				f.removals[keyValue{c.Key, c.Value}] = c.Kind
			}
		}
	}
	for _, e := range calls {
		conditional := e.Call.Kind == call.SetIfAbsent || e.Call.Kind == call.SetIfVersion
		isWrite := conditional || e.Call.Kind == call.Set || e.Call.Kind == call.SetMany
		conflicted := conditional && e.Result.Outcome == call.Done && !e.Result.Stored
		if !isWrite || conflicted || e.Result.Outcome == call.Rejected {
			continue
		}
		f.writes[e.Call.Value] = e
		if e.Result.Stored {
			f.versions[e.Call.Value] = e.Result.Version
		}
		for i := 0; f.versions[e.Call.Value] != 0 && i < len(e.Call.Keys); i++ {
			f.stored[e.Call.Keys[i]] = append(f.stored[e.Call.Keys[i]], e.Call.Value)
		}
	}
	for _, values := range f.stored {
		slices.SortFunc(values, func(a, b int64) int { return cmp.Compare(f.versions[a], f.versions[b]) })
	}
	return f
}

// violation describes an incorrect change, and lists the writes of the given values.
func (f *watchFacts) violation(s *segment, c call.Change, text string, values ...int64) *Violation {
	calls := []*Event{s.start, f.writes[c.Value]}
	for _, value := range values {
		calls = append(calls, f.writes[value])
	}
	return violation(fmt.Sprintf("%s: %v of %s = %d, version %d", text, c.Kind, c.Key, c.Value, c.Version), calls...)
}

// checkOrder checks that each change belongs to a write, and that versions increase.
func (f *watchFacts) checkOrder(s *segment) *Violation {
	var last call.Change
	for _, c := range s.changes {
		switch write := f.writes[c.Value]; {
		case write == nil || !slices.Contains(write.Call.Keys, c.Key) || !isWatched(s.start, c.Key):
			return f.violation(s, c, "a watcher received a change that was not made, or not watched")
		case c.Version != f.versions[c.Value]:
			return f.violation(s, c, "a write has two versions")
		case c.Kind == imdgo.EntryEvicted,
			c.Kind == imdgo.EntryExpired && write.Call.TTL == 0,
			c.Kind != imdgo.EntrySet && c.Kind != f.removals[keyValue{c.Key, c.Value}]:
			return f.violation(s, c, "a removal has the wrong reason")
		case c.Kind != imdgo.EntrySet:
		case c.Version < last.Version:
			return f.violation(s, c, "a watcher received a change after a later one", last.Value)
		default:
			last = c
		}
	}
	return nil
}

// checkGaps checks that a watcher missed no write before the last write that it received. For each key, the
// check starts at the first write that the watcher received, or at the value that it read at the start of
// the segment if that is older.
func (f *watchFacts) checkGaps(s *segment) *Violation {
	var first, last call.Change
	got := map[keyValue]bool{}
	for _, c := range s.changes {
		if c.Kind == imdgo.EntrySet {
			first = cmp.Or(first, c)
			last = c
			got[keyValue{c.Key, c.Value}] = true
		}
	}
	for key, values := range f.stored {
		from := min(first.Version, cmp.Or(f.versions[s.empty.Values[key]], first.Version))
		i, _ := slices.BinarySearchFunc(values, from+1, func(value int64, version uint64) int {
			return cmp.Compare(f.versions[value], version)
		})
		for ; isWatched(s.start, key) && i < len(values) && f.versions[values[i]] < last.Version; i++ {
			if !got[keyValue{key, values[i]}] {
				missed := call.Change{Kind: imdgo.EntrySet, Key: key, Value: values[i], Version: f.versions[values[i]]}
				return f.violation(s, missed, "a watcher missed a write without an empty batch",
					first.Value, last.Value)
			}
		}
	}
	return nil
}

// checkKeys checks that each change is consistent with the previous change of its key.
func (f *watchFacts) checkKeys(s *segment) *Violation {
	previous := map[string]call.Change{}
	for _, c := range s.changes {
		before, known := previous[c.Key]
		previous[c.Key] = c
		if !known || f.writes[c.Value] == nil {
			continue
		}
		req := f.writes[c.Value].Call
		existed := before.Kind == imdgo.EntrySet
		conditional := req.Kind == call.SetIfAbsent || req.Kind == call.SetIfVersion
		switch {
		case c.Kind != imdgo.EntrySet:
			if !existed || before.Value != c.Value {
				return f.violation(s, c, "a watcher received the removal of a value that it did not have", before.Value)
			}
		case c.Value == before.Value:
			return f.violation(s, c, "a watcher received a write twice")
		case existed && conditional && req.OldVersion == 0,
			existed && f.removals[keyValue{c.Key, before.Value}] != 0:
			return f.violation(s, c, "a watcher missed the removal before a write", before.Value)
		case conditional && req.OldVersion != 0 && (!existed || req.OldVersion != before.Version):
			return f.violation(s, c, "a write replaced a version other than the watcher's", before.Value)
		}
	}
	return nil
}

// checkMirrors checks that the watchers' mirrors equaled the map in the last comparison that Finish made on each
// node.
func checkMirrors(calls []*Event) *Violation {
	snapshots := map[string]*Event{}
	wrong := map[string]*Event{}
	for _, e := range calls {
		switch all := snapshots[e.Node]; {
		case e.Call.Kind == call.Snapshot:
			snapshots[e.Node] = e
			wrong[e.Node] = nil
		case all != nil && all.Result.Outcome == call.Done && e.Result.Outcome != call.Unknown && !mirrors(e, all):
			wrong[e.Node] = e
		}
	}
	for node, e := range wrong {
		if e != nil {
			return violation(fmt.Sprintf("a watcher's mirror differs from the map %v after the last fault",
				maxConvergence), snapshots[node], e)
		}
	}
	return nil
}
