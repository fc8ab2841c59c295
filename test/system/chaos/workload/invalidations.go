package workload

import (
	"cmp"
	"fmt"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// invalidations uses the cache as most services do: GetOrLoad in front of a database, and Invalidate
// after each commit. See [call.DatabaseVersion] for the database. The maps are plain, bounded by MaxStaleness,
// refreshed, or built from another map. Some queries hang. In some runs, the processes differ in the options of
// these maps; see [call.Release]. Other runs use invalidation maps; see invalidationmaps.go.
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
	// hungTimeout is the timeout of a hurried call whose query hangs, and hungTime that of a patient one.
	hungTimeout, hungTime = 100 * time.Millisecond, 3 * time.Second
	// slowQueryTime is the duration of a query that works, but outlasts the cache's timeout.
	slowQueryTime = CacheTimeout + 2*time.Second
	// maxWaitWithoutDeadline is the time within which a load without a deadline must succeed, whatever the faults.
	maxWaitWithoutDeadline = time.Minute
	// maxPendingTime is how long invalidations may stay pending once all nodes are ready.
	maxPendingTime = 30 * time.Second
	// maxPropagation is how long other nodes may serve a value after its removal, in a healthy cluster.
	maxPropagation = time.Second
)

var (
	rowMaps = []string{call.Rows, call.BoundedRows, call.RefreshedRows, call.Pages}
	rowKeys = []string{"0", "1", "2", "3", "4", "5"}
)

// Clients implements [Workload].
func (w *invalidations) Clients() []func(*Client) {
	prime := func(c *Client) { c.keepPriming(w.maps(c)) }
	return []func(*Client){w.commit, w.commit, w.load, w.load, w.loadHotKey, w.loadHungKey, w.scan, prime,
		w.loadSlowKey}
}

// maps returns the names of the maps in use. A tag applies to all kinds of maps, so a tagged run with partitions or
// invalidation maps uses two kinds.
func (w *invalidations) maps(c *Client) []string {
	switch {
	case !w.tagged && c.usesInvalidationMaps():
		return append(withPrefix(call.Invalidation, invalidationRowMaps), mixedPageMaps("", c.usesPartitions())...)
	case c.usesInvalidationMaps():
		return append([]string{c.maybePartitioned(call.Tagged + call.Rows)}, taggedInvalidationMaps...)
	case !w.tagged && c.usesPartitions():
		return append(withPrefix(call.Partitioned, rowMaps), call.CrossedPages, call.Partitioned+call.CrossedPages)
	case !w.tagged:
		return rowMaps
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
		lookup := w.anyRow(c, call.Read)
		lookup.Timeout = minTimeout
		keys := lookup.Keys
		if c.IntN(8) == 0 {
			keys = w.keys()
		}
		if w.tagged {
			c.pause(c.upTo(200 * time.Millisecond)) // a tag removes many entries; leave time for refreshes
		}
		var e *Event
		if _, ok := call.SourceOf(lookup.Map); ok {
			e = w.commitPages(c, lookup.Map, keys)
		} else {
			e = c.DoOnAny(w.invalidation(c, lookup.Map, keys))
		}
		if e == nil {
			continue
		}
		lookup.Kind = []call.Kind{call.GetMany, call.Read, call.Load, call.LoadMany}[c.IntN(4)]
		c.Do(e.Node, lookup)
		if e.Result.Pending > 0 {
			c.Do(e.Node, call.Call{Kind: call.Pending})
		}
		c.maybeReadBack(lookup.Map, lookup.Keys[0])
	}
}

// invalidation returns a call that invalidates keys of a map after a commit, in any of the ways to do so.
func (w *invalidations) invalidation(c *Client, name string, keys []string) call.Call {
	req := call.Call{Kind: call.Invalidate, Map: name, Keys: keys}
	if w.tagged && c.IntN(4) != 0 {
		req = byTags(c, name, keys)
	} else if len(keys) == len(w.keys()) && c.IntN(2) == 0 {
		req.Kind = call.InvalidateAll
	}
	req.Value = call.DatabaseVersion()
	req.Canceled = c.IntN(4) == 0
	return req
}

// commitPages invalidates the sources of some pages, and then the pages, while all nodes request one of them. It
// returns the invalidation of the pages, or nil.
func (w *invalidations) commitPages(c *Client, name string, keys []string) *Event {
	source, _ := call.SourceOf(name)
	c.DoOnAny(call.Call{Kind: call.Load, Map: source, Keys: keys[:1], Timeout: minTimeout})
	var readers sync.WaitGroup
	defer readers.Wait()
	for _, node := range c.recorder.run.Cluster.Names() {
		interval := c.upTo(time.Millisecond << c.IntN(8))
		readers.Go(func() {
			for range 4 {
				time.Sleep(interval)
				c.Do(node, call.Call{Kind: call.Load, Map: name, Keys: keys[:1], Timeout: minTimeout})
			}
		})
	}
	first := c.DoOnAny(w.invalidation(c, source, keys))
	if first == nil {
		return nil
	}
	req := w.invalidation(c, name, keys)
	req.Value = first.Call.Value
	second := c.Do(first.Node, req)
	if second == nil {
		return nil
	}
	mayBeLost := second.process() != first.process()
	mayBeOvertaken := first.Result.Outcome == call.Unknown // a paused process starts both calls when it resumes
	// Excuse: a page may be stale if the invalidation of its row had not returned before its own, or if that process
	// had died. Harness: it stops waiting for a paused process, which may then run the two calls in either order.
	if mayBeLost || mayBeOvertaken {
		second.Call.Value = 0 // the pages may be of any version
	}
	return second
}

func (w *invalidations) load(c *Client) {
	names := c.recorder.run.Cluster.Names()
	unhealthy := names[c.recorder.run.Seed%uint64(len(names))]
	var slow sync.WaitGroup
	defer slow.Wait()
	for c.Next() {
		node := c.AnyNode()
		req := w.anyRow(c, call.Load)
		req.Delay = c.queryTime()
		if c.IntN(4) == 0 {
			req.Kind = call.LoadMany
			req.Keys = w.keys()[c.IntN(len(w.keys())):]
		} else if node == unhealthy && c.IntN(8) == 0 { // the load returns a stale value, or is canceled
			req.Delay = c.upTo(hungTime)
			req.Timeout = hungTime * 2 / 3
			slow.Go(func() { c.Do(node, req) })
			continue
		} else if c.IntN(8) == 0 { // a release without TagsFunc must keep the tags
			req.Kind = call.Rewrite
			req.Timeout = minTimeout
		} else if c.IntN(4) == 0 {
			req.NoDeadline = true
			req.Timeout = maxWaitWithoutDeadline
		}
		c.Do(node, req)
	}
}

// loadHotKey requests one key in overlapping calls, which a node must coalesce and then serve from memory.
func (w *invalidations) loadHotKey(c *Client) {
	for c.pause(c.upTo(400 * time.Millisecond)) {
		node := c.AnyNode()
		req := w.anyRow(c, call.Load)
		req.Delay = c.queryTime()
		req.Timeout = minTimeout
		var callers sync.WaitGroup
		for range 16 {
			callers.Go(func() { c.Do(node, req) })
			time.Sleep(c.upTo(maxQueryTime / 2))
		}
		callers.Wait()
	}
}

// loadHungKey requests a key of which up to three loads hang, on any nodes. Only InvalidateAll affects the key,
// so their leases are rarely revoked.
func (w *invalidations) loadHungKey(c *Client) {
	var hanging sync.WaitGroup
	defer hanging.Wait()
	for n := 0; c.pause(c.upTo(2 * time.Second)); n++ {
		req := w.anyRow(c, call.Load)
		req.Keys = []string{fmt.Sprint("hung ", n)}
		req.Delay = time.Hour
		for range 1 + c.IntN(3) {
			node, hung := c.AnyNode(), req
			hung.Timeout = []time.Duration{hungTimeout, hungTime}[c.IntN(2)]
			hanging.Go(func() { c.Do(node, hung) })
			time.Sleep(hungTimeout)
		}
		req.Delay = c.queryTime()
		req.Timeout = minTimeout << c.IntN(4)
		if c.IntN(2) == 0 {
			req.Kind = call.LoadMany
			req.Keys = append(req.Keys[:1:1], w.keys()[0])
		}
		c.DoOnAny(req)
	}
}

// loadSlowKey requests a key with a slow query, in overlapping calls without a deadline. Its first load may hang.
func (w *invalidations) loadSlowKey(c *Client) {
	for n := 0; c.recorder.run.InProcess && c.pause(c.upTo(2*time.Second)); n++ {
		node := c.AnyNode()
		req := w.anyRow(c, call.Load)
		req.Keys = []string{fmt.Sprint("slow ", n)}
		var callers sync.WaitGroup
		if c.IntN(2) == 0 {
			hung := call.Call{Kind: call.Load, Map: req.Map, Keys: req.Keys, Delay: time.Hour, Timeout: hungTime}
			callers.Go(func() { c.Do(node, hung) })
			time.Sleep(hungTimeout)
		}
		req.Delay = slowQueryTime
		req.NoDeadline = true
		req.Timeout = maxWaitWithoutDeadline
		for _, node := range []string{node, node, node, c.AnyNode()} {
			callers.Go(func() { c.Do(node, req) })
			time.Sleep(c.upTo(time.Second))
		}
		callers.Wait()
	}
}

// scan reads the map with MaxStaleness on all nodes, frequently enough to detect a read lease that lasts
// too long.
func (w *invalidations) scan(c *Client) {
	name := call.BoundedRows
	if w.tagged {
		name = call.Tagged + name
	}
	req := call.Call{Kind: call.GetMany, Map: c.maybePartitioned(name), Keys: w.keys(), Timeout: maxQueryTime}
	if c.usesInvalidationMaps() {
		req.Map = call.Invalidation + name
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
				// Excuse: in a real run, a node makes a linearizable read before its final lookups. Harness: on a busy
				// machine, a replica may lag for any time.
				if !c.recorder.run.InProcess {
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
}

func isPending(e *Event) bool { return e != nil && e.Result.Pending > 0 }

func isLoad(e *Event) bool { return e.Call.Kind == call.Load || e.Call.Kind == call.LoadMany }

func isInvalidation(e *Event) bool {
	return e.Call.Kind == call.Invalidate || e.Call.Kind == call.InvalidateAll || e.Call.Kind == call.InvalidateTags
}

// invalidatedBy returns the entries that a call invalidates, by key or by tag.
func invalidatedBy(e *Event) (keys []mapKey) {
	if e.Call.Kind == call.InvalidateTags {
		return taggedWith(e.Call.Keys)
	}
	if isInvalidation(e) {
		for _, key := range e.Call.Keys {
			keys = append(keys, mapKey{e.Call.Map, key})
		}
	}
	return keys
}

// Check implements [Workload].
func (w *invalidations) Check(run *Run, calls []*Event) *Violation {
	v := cmp.Or(checkNothingPending(calls), checkStaleness(calls), checkNestedLookups(run, calls))
	// Excuse: real runs check neither the latency of loads and invalidations, nor the number of queries. Harness: a
	// busy machine can delay anything.
	if v != nil || !run.InProcess {
		return v
	}
	queries := queriesOf(run, calls)
	timed := only(calls, func(e *Event) bool { return isLoad(e) || isInvalidation(e) || e.Call.Kind == call.Rewrite })
	return cmp.Or(checkLatency(run, timed, queries), checkOutageQueries(run, timed, queries))
}
