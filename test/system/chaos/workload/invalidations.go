package workload

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// invalidations uses the cache as most services do: GetOrLoad in front of a database, and Invalidate
// after each commit. See [call.DatabaseVersion] for the database. The maps are plain, bounded by MaxStaleness,
// or refreshed. On one node, some queries hang.
//
// staleness.go checks safety: no lookup returns a value that an invalidation rules out. progress.go
// checks that calls return in time, that the database gets no more queries than necessary, and that nothing
// stays pending.
type invalidations struct {
	tagged bool // invalidate mostly by tag instead of by key; see tags.go
}

const (
	// maxQueryTime is the maximum duration of a query to a healthy database.
	maxQueryTime = 30 * time.Millisecond
	// maxPendingTime is how long invalidations may stay pending once all nodes are ready.
	maxPendingTime = 30 * time.Second
	// maxPropagation is how long other nodes may serve a value after its removal, in a healthy cluster.
	maxPropagation = time.Second
)

var (
	rowMaps = []string{call.Rows, call.BoundedRows, call.RefreshedRows}
	rowKeys = []string{"0", "1", "2", "3", "4", "5"}
)

// Clients implements [Workload].
func (w *invalidations) Clients() []func(*Client) {
	return []func(*Client){w.commit, w.commit, w.load, w.load, w.loadHotKey, w.loadHungKey, w.scan}
}

// maps returns the names of the maps in use. A tag applies to both replicated and partitioned maps, so a
// tagged run with partitions uses both.
func (w *invalidations) maps(c *Client) []string {
	switch {
	case !w.tagged:
		return withPrefix(c.maybePartitioned(""), rowMaps)
	case c.usesPartitions():
		return taggedMaps
	}
	return taggedMaps[:len(rowMaps)]
}

func (w *invalidations) keys() []string {
	if w.tagged {
		return joinKeys
	}
	return rowKeys
}

// anyRow returns a call with a random key of a random map. The choice is skewed: some keys change often, so
// that invalidations race with loads, and others rarely, so that a lost invalidation is not masked by a
// later one.
func (w *invalidations) anyRow(c *Client, kind call.Kind) call.Call {
	maps := w.maps(c)
	keys := w.keys()
	key := keys[c.IntN(1+c.IntN(len(keys)))]
	return call.Call{Kind: kind, Map: maps[c.IntN(len(maps))], Keys: []string{key}}
}

// commit changes rows and invalidates them. It then looks them up on the same node, and on any node.
func (w *invalidations) commit(c *Client) {
	for c.Next() && c.pause(c.upTo(100*time.Millisecond)) {
		req := w.anyRow(c, call.Invalidate)
		if c.IntN(8) == 0 {
			req.Keys = w.keys()
		}
		lookup := call.Call{Map: req.Map, Keys: req.Keys[:1], Timeout: 200 * time.Millisecond}
		if w.tagged && c.IntN(8) != 0 {
			req = invalidateRowsOf(c, req.Keys)
			c.pause(c.upTo(200 * time.Millisecond)) // a tag removes many entries; leave time for refreshes
		}
		req.Value = call.DatabaseVersion()
		e := c.DoOnAny(req)
		if e == nil {
			return
		}
		lookup.Kind = []call.Kind{call.GetMany, call.Read, call.Load, call.LoadMany}[c.IntN(4)]
		c.Do(e.Node, lookup)
		if e.Result.Pending > 0 {
			c.Do(e.Node, call.Call{Kind: call.Pending})
		}
		c.maybeReadBack(lookup.Map, lookup.Keys[0])
	}
}

func (w *invalidations) load(c *Client) {
	names := c.recorder.run.Cluster.Names()
	unhealthy := names[c.recorder.run.Seed%uint64(len(names))]
	for c.Next() {
		node := c.AnyNode()
		req := w.anyRow(c, call.Load)
		req.Delay = c.upTo(maxQueryTime)
		if c.IntN(4) == 0 {
			req.Kind = call.LoadMany
			req.Keys = w.keys()[c.IntN(len(w.keys())):]
		} else if node == unhealthy && c.IntN(8) == 0 { // the load outlives its caller, and returns a stale value
			req.Delay = c.upTo(3 * time.Second)
			req.Timeout = 20 * time.Millisecond
		}
		c.Do(node, req)
	}
}

// loadHotKey requests one key in overlapping calls, which a node must coalesce and then serve from memory.
func (w *invalidations) loadHotKey(c *Client) {
	for c.pause(c.upTo(400 * time.Millisecond)) {
		node := c.AnyNode()
		req := w.anyRow(c, call.Load)
		req.Delay = c.upTo(maxQueryTime)
		req.Timeout = minTimeout(req.Map)
		var callers sync.WaitGroup
		for range 16 {
			callers.Go(func() { c.Do(node, req) })
			time.Sleep(c.upTo(maxQueryTime / 2))
		}
		callers.Wait()
	}
}

// loadHungKey requests a key whose load hangs on another node. The key is never invalidated, so nothing
// revokes that node's load lease.
func (w *invalidations) loadHungKey(c *Client) {
	for n := 0; c.pause(c.upTo(2 * time.Second)); n++ {
		req := w.anyRow(c, call.Load)
		req.Keys = []string{fmt.Sprint("hung ", n)}
		req.Delay = time.Hour
		req.Timeout = 200 * time.Millisecond
		hung := c.DoOnAny(req)
		req.Delay = c.upTo(maxQueryTime)
		req.Timeout = minTimeout(req.Map)
		if c.IntN(2) == 0 {
			req.Kind = call.LoadMany
			req.Keys = append(req.Keys[:1:1], w.keys()[0])
		}
		if node := c.AnyNode(); hung != nil && node != hung.Node {
			c.Do(node, req)
		}
	}
}

// scan reads the map with MaxStaleness on all nodes, frequently enough to detect a read lease that lasts
// too long.
func (w *invalidations) scan(c *Client) {
	req := call.Call{Kind: call.GetMany, Map: c.maybePartitioned(call.BoundedRows), Keys: w.keys(),
		Timeout: maxQueryTime}
	if w.tagged {
		req.Map = c.maybePartitioned(call.Tagged + call.BoundedRows)
	}
	for c.Next() && c.pause(c.upTo(50*time.Millisecond)) {
		for _, node := range c.recorder.run.Cluster.Names() {
			c.Do(node, req)
		}
		if call.IsPartitioned(req.Map) { // these reads are expensive, and use no lease
			c.pause(500 * time.Millisecond)
		}
	}
}

// Finish waits until nothing is pending, and then looks up all keys on all nodes.
func (w *invalidations) Finish(c *Client) {
	names := c.recorder.run.Cluster.Names()
	start := time.Now()
	for _, node := range names {
		for time.Since(start) < maxPendingTime &&
			isPending(c.Do(node, call.Call{Kind: call.Pending, Timeout: finalTimeout})) {
			time.Sleep(100 * time.Millisecond)
		}
	}
	time.Sleep(maxPropagation)
	var all sync.WaitGroup
	for _, node := range names {
		all.Go(func() {
			for _, name := range w.maps(c) {
				req := call.Call{Kind: call.LoadMany, Map: name, Keys: w.keys(), Timeout: finalTimeout}
				if !c.recorder.run.InProcess { // on a busy machine, a replica may lag for any time
					for _, key := range req.Keys {
						c.Do(node, call.Call{Kind: call.Read, Map: req.Map, Keys: []string{key},
							Consistency: linearizable, Timeout: finalTimeout})
					}
				}
				c.Do(node, req)
			}
		})
	}
	all.Wait()
	c.inspectPartitions()
}

func isPending(e *Event) bool { return e != nil && e.Result.Pending > 0 }

func isLoad(e *Event) bool { return e.Call.Kind == call.Load || e.Call.Kind == call.LoadMany }

func isInvalidation(e *Event) bool {
	return e.Call.Kind == call.Invalidate || e.Call.Kind == call.InvalidateTags
}

// invalidatedBy returns the entries that a call invalidates, by key or by tag.
func invalidatedBy(e *Event) (keys []mapKey) {
	if e.Call.Kind == call.InvalidateTags {
		return taggedWith(e.Call.Keys)
	}
	if e.Call.Kind == call.Invalidate {
		for _, key := range e.Call.Keys {
			keys = append(keys, mapKey{e.Call.Map, key})
		}
	}
	return keys
}

// Check implements [Workload].
func (w *invalidations) Check(run *Run, calls []*Event) *Violation {
	v := cmp.Or(checkNothingPending(calls), checkStaleness(checkableCalls(calls)))
	if v != nil || !run.InProcess { // a busy machine can delay anything
		return v
	}
	queries := queriesOf(run, calls)
	calls = slices.DeleteFunc(slices.Clone(calls), func(e *Event) bool {
		return !isLoad(e) && !isInvalidation(e)
	})
	return cmp.Or(checkLatency(run, calls, queries), checkOutageQueries(run, calls, queries))
}
