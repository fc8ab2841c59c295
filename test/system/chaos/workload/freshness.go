package workload

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// freshness checks the guarantee against stale values. The TTLs of its maps outlast the run. Each of
// its rows changes once, so no later invalidation makes up for one that is lost.
//
// healthy.go checks that no healthy node serves the old value once an invalidation has returned. minute.go checks
// that no node loads it a minute after the commit, whatever became of the invalidation. The conditions of both are
// judged from the [FaultLog], and from probes: linearizable reads that also report the node's cluster.
//
// A third of the changes are made in client mode, which only the first check covers; see clientmode.go. Some runs
// use invalidation maps; see invalidationmaps.go. Some make changes inside AroundCommit; see scopes.go.
//
// The second check also covers deploys, in which the last process of a release changes rows that it never invalidates.
//
// The workload tolerates the loss of all entries, and a split brain.
type freshness struct {
	mu        sync.Mutex // guards the fields below
	rows      int        // the number of rows created
	unchanged []mapKey   // the entries whose rows have yet to change, oldest first
	changed   []*Event   // the commits
	unaudited []*Event   // the commits whose minute has not passed
}

const (
	// probeMap is the map that a probe reads, unless it tests a partition.
	probeMap = call.Lasting + "probes"
	// probeTimeout is how long a probe may take, and probeInterval the pause between periodic probes.
	probeTimeout, probeInterval = 500 * time.Millisecond, 500 * time.Millisecond
	// patientTimeout is a timeout that does not end the wait of an invalidation.
	patientTimeout = 2 * time.Second
	// maxSlowQuery is the duration of the slowest queries. They can span the replacement of a process, but are
	// shorter than WithTimeout.
	maxSlowQuery = 8 * time.Second
	// clearedMaps is the number of maps for InvalidateAll, which would mask the losses of other invalidations.
	clearedMaps = 4
	// cleared is part of the names of those maps.
	cleared = "cleared "
)

// Clients implements [Workload].
func (w *freshness) Clients() []func(*Client) {
	probe := func(c *Client) {
		for c.pause(probeInterval) {
			probeAll(c, probeOf(mapKey{}))
		}
	}
	audit := func(c *Client) {
		for c.pause(time.Second) {
			w.audit(c)
		}
	}
	prime := func(c *Client) {
		if !c.hasQuickLoads() {
			c.keepPriming(w.maps(c))
		}
	}
	return []func(*Client){w.write, probe, audit, prime}
}

// maps returns the names of the maps of a run. Few runs have partitioned maps, which are slow, or maps that may be
// stale for more than a minute.
func (w *freshness) maps(c *Client) []string {
	run := c.recorder.run
	r := rand.New(rand.NewPCG(run.Seed, 0))
	prefix := call.Lasting
	clearedRows := fmt.Sprint(prefix, cleared, c.IntN(clearedMaps), " ", call.Rows)
	hasPartitions := r.IntN(4) == 0
	hasSlowMaps := r.IntN(4) == 0 && run.InProcess
	if c.usesInvalidationMaps() {
		return lastingInvalidationMaps(clearedRows, hasPartitions, hasSlowMaps)
	}
	names := []string{prefix + call.Rows, call.Tagged + prefix + call.Rows, clearedRows, prefix + call.RefreshedRows}
	if hasPartitions {
		names = append(names, withPrefix(call.Partitioned, names)...)
	}
	if hasPartitions && run.InProcess {
		names = append(names, prefix+call.CrossedPages, call.Partitioned+prefix+call.CrossedPages)
	}
	if hasSlowMaps {
		names = append(names, prefix+call.Pages, call.Tagged+prefix+call.Pages, prefix+call.BoundedRows)
	}
	return names
}

// lastingInvalidationMaps is [freshness.maps] for a run with invalidation maps.
func lastingInvalidationMaps(clearedRows string, hasPartitions, hasSlowMaps bool) []string {
	prefix := call.Lasting
	names := []string{prefix + call.Rows, call.Tagged + prefix + call.Rows, clearedRows, prefix + call.FewRows,
		prefix + call.RefreshedRows}
	if !hasSlowMaps {
		return withPrefix(call.Invalidation, names)
	}
	names = append(names, prefix+call.Pages, call.Tagged+prefix+call.Pages, prefix+call.BoundedRows)
	return append(withPrefix(call.Invalidation, names), mixedPageMaps(prefix, hasPartitions)...)
}

// write adds rows, and changes most of them. It slows down, so that a long run does not have too many.
func (w *freshness) write(c *Client) {
	var loads sync.WaitGroup
	defer loads.Wait()
	for pause := 100 * time.Millisecond; c.Next() && c.pause(c.upTo(pause)); pause += pause / 32 {
		w.addRow(c, &loads)
		switch n := c.IntN(8); {
		case n < 5:
			w.change(c, &loads)
		case n == 5:
			w.set(c)
		}
	}
}

// newKey returns a key that no other workload uses, not even as a tag.
func (w *freshness) newKey() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.rows++
	return fmt.Sprint("r", w.rows)
}

// addRow adds a row. All nodes load it, or one starts a slow load, or none does.
func (w *freshness) addRow(c *Client, loads *sync.WaitGroup) {
	maps := w.maps(c)
	entry := mapKey{maps[c.IntN(len(maps))], w.newKey()}
	if c.hasQuickLoads() { // slow priming would delay the row
		c.prime(entry.mapName)
	}
	req := w.loadOf(c, entry)
	switch c.IntN(4) {
	case 0:
	case 1:
		node := c.AnyNode()
		req.Delay = c.upTo(maxSlowQuery)
		req.Timeout += req.Delay
		loads.Go(func() { c.Do(node, req) })
	default:
		c.onAll(func(node string) { c.Do(node, req) })
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.unchanged = append(w.unchanged, entry)
}

// loadOf returns a call that loads an entry with a fast query. Half of the rows return the same bytes until they
// change, which lets imdgo revalidate entries. The others differ with each query.
func (w *freshness) loadOf(c *Client, entry mapKey) call.Call {
	req := call.Call{Kind: call.Load, Map: entry.mapName, Keys: []string{entry.key}, Delay: c.queryTime(),
		Timeout: patientTimeout}
	if c.IntN(4) == 0 {
		req.Kind = call.LoadMany
	}
	if lastDigit := entry.key[len(entry.key)-1]; lastDigit%2 == 0 {
		req.RowVersion = func() int64 { return w.rowVersion(entry.key) }
	}
	return req
}

// rowVersion returns the version at which a row has changed, or else 1.
func (w *freshness) rowVersion(key string) int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	i := slices.IndexFunc(w.changed, func(commit *Event) bool { return commit.Call.Keys[0] == key })
	if i < 0 {
		return 1
	}
	return w.changed[i].Call.Value
}

// takeUnchanged picks an entry whose row is to change. It prefers the newest, whose load may still be running.
func (w *freshness) takeUnchanged(c *Client) (entry mapKey, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := len(w.unchanged)
	if n == 0 {
		return entry, false
	}
	i := min(c.IntN(2*n), n-1)
	entry = w.unchanged[i]
	w.unchanged = slices.Delete(w.unchanged, i, i+1)
	return entry, true
}

// callOn returns a call of the given kind on an entry.
func callOn(entry mapKey, kind call.Kind) call.Call {
	return call.Call{Kind: kind, Map: entry.mapName, Keys: []string{entry.key}, Timeout: patientTimeout}
}

// commit makes a call of the kind [call.Commit], which changes a row on behalf of a node's process, or of a client on
// its host. It returns nil if the node is not running.
func (w *freshness) commit(c *Client, node string, req call.Call) *Event {
	req.Value = call.DatabaseVersion()
	e := c.Do(node, req)
	if e == nil || e.Result.Outcome != call.Done {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.changed = append(w.changed, e)
	w.unaudited = append(w.unaudited, e)
	return e
}

// CommitBeforeKill implements [Committer].
func (w *freshness) CommitBeforeKill(c *Client, node string) {
	entry, ok := w.takeUnchanged(c)
	if ok {
		w.commit(c, node, callOn(entry, call.Commit))
	}
}

// change changes a row while some nodes load it, and invalidates its entry. All nodes then look it up.
func (w *freshness) change(c *Client, loads *sync.WaitGroup) {
	entry, ok := w.takeUnchanged(c)
	if !ok {
		return
	}
	probe := probeOf(entry)
	slowest := probeAll(c, probe)
	write := w.commitAndInvalidate
	if c.usesScopes() && c.IntN(2) == 0 {
		write = w.commitInScope
	}
	isInvalidated := write(c, entry, loads)
	if !isInvalidated {
		return
	}
	lookup := w.loadOf(c, entry)
	if call.IsPartitioned(entry.mapName) {
		time.Sleep(partitionLag + slowest)
	} else {
		lookup.Kind = []call.Kind{lookup.Kind, lookup.Kind, call.Get, call.GetMany, call.Read}[c.IntN(5)]
	}
	c.onAll(func(node string) {
		c.Do(node, lookup)
		c.Do(node, probe)
	})
	time.Sleep(partitionLag + slowest)
	c.onAll(func(node string) { c.Do(node, lookup) })
}

// startLoads makes some nodes load an entry. Their queries may still be running when it returns.
func (w *freshness) startLoads(c *Client, entry mapKey, loads *sync.WaitGroup) {
	for range c.IntN(4) {
		node := c.AnyNode()
		req := w.loadOf(c, entry)
		loads.Go(func() { c.Do(node, req) })
	}
	time.Sleep(time.Microsecond + c.upTo(maxQueryTime/3))
}

// commitAndInvalidate changes the row of an entry, and reports whether it got as far as invalidating the entry.
func (w *freshness) commitAndInvalidate(c *Client, entry mapKey, loads *sync.WaitGroup) bool {
	w.startLoads(c, entry, loads)
	req := callOn(entry, call.Commit)
	req.ClientMode = c.IntN(3) == 0
	commit := w.commit(c, c.AnyNode(), req)
	if commit == nil {
		return false
	}
	if source, ok := call.SourceOf(entry.mapName); ok {
		e := c.Do(commit.Node, invalidationOf(c, commit.Call, source))
		hasFailed := e == nil || e.Result.Outcome != call.Done
		if req.ClientMode && hasFailed { // nothing retries it, so the page could be rebuilt from the old row
			return false
		}
	}
	c.Do(commit.Node, invalidationOf(c, commit.Call, entry.mapName))
	return true
}

// invalidationOf returns a call that invalidates the key of a commit in the named map.
func invalidationOf(c *Client, commit call.Call, name string) call.Call {
	req := call.Call{Kind: call.Invalidate, Keys: commit.Keys}
	switch {
	case strings.Contains(name, cleared):
		req.Kind = call.InvalidateAll
	case strings.Contains(name, call.Tagged) && c.IntN(4) != 0:
		req = byTags(c, name, req.Keys)
	}
	req.Map = name
	req.Value = commit.Value
	req.Scope = commit.Scope
	req.Canceled = c.IntN(8) == 0
	req.Timeout = patientTimeout
	if commit.ClientMode {
		return inClientMode(c, req)
	}
	return req
}

// set writes to a map with WaitForAll. All nodes then call Get.
func (w *freshness) set(c *Client) {
	probe := probeOf(mapKey{})
	probeAll(c, probe)
	req := call.Call{Kind: call.Set, Map: call.Lasting + call.Awaited, Keys: []string{w.newKey()}, Value: 1,
		Timeout: patientTimeout}
	c.Do(c.AnyNode(), req)
	c.onAll(func(node string) {
		c.Do(node, call.Call{Kind: call.Get, Map: req.Map, Keys: req.Keys, Timeout: patientTimeout})
		c.Do(node, probe)
	})
}

// probeOf returns a probe of the Raft group that holds an entry.
func probeOf(entry mapKey) call.Call {
	if !call.IsPartitioned(entry.mapName) {
		entry = mapKey{probeMap, "0"}
	}
	return call.Call{Kind: call.Probe, Map: entry.mapName, Keys: []string{entry.key}, Consistency: linearizable,
		Timeout: probeTimeout}
}

// probeAll probes all nodes, and returns how long that took.
func probeAll(c *Client, probe call.Call) time.Duration {
	start := time.Now()
	c.onAll(func(node string) { c.Do(node, probe) })
	return time.Since(start)
}

// audit loads the entries whose minute has just passed, on all nodes. It also loads a few others, because a reload
// that comes too early can make an old value look new.
func (w *freshness) audit(c *Client) {
	due, sample := w.takeDue(c)
	var loads sync.WaitGroup
	defer loads.Wait()
	for _, commit := range due {
		req := w.loadOf(c, entryOf(commit))
		loads.Go(func() { c.onAll(func(node string) { c.Do(node, req) }) })
	}
	for _, commit := range sample {
		node := c.AnyNode()
		req := w.loadOf(c, entryOf(commit))
		loads.Go(func() { c.Do(node, req) })
	}
}

// takeDue returns the commits whose minute has passed since the last call, and a sample of all commits.
func (w *freshness) takeDue(c *Client) (due, sample []*Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Since(c.recorder.run.Start)
	isDue := func(commit *Event) bool { return commit.To+maxStaleTime(commit.Call.Map, maxQueryTime) <= now }
	due = only(w.unaudited, isDue)
	w.unaudited = slices.DeleteFunc(w.unaudited, isDue)
	for range min(3, len(w.changed)) {
		sample = append(sample, w.changed[c.IntN(len(w.changed))])
	}
	return due, sample
}

func entryOf(e *Event) mapKey { return mapKey{e.Call.Map, e.Call.Keys[0]} }

// Finish makes a removal in client mode on each host, which must succeed. It keeps auditing until every process has
// been a member for a minute, and then loads all entries on all nodes. Only one real run in four takes that time.
func (w *freshness) Finish(c *Client) {
	removal := call.Call{Kind: call.InvalidateTags, Keys: []string{w.newKey()}, ClientMode: true, Timeout: finalTimeout}
	c.onAll(func(node string) { c.Do(node, removal) })
	run := c.recorder.run
	// Excuse: three real runs in four do not wait for the minute after their last fault. Harness: it would pass in real
	// time.
	if !run.InProcess && run.Seed%4 != 0 {
		return
	}
	longest := time.Minute
	for _, commit := range w.changed {
		longest = max(longest, maxStaleTime(commit.Call.Map, maxQueryTime))
	}
	probeAll(c, probeOf(mapKey{}))
	for start := time.Now(); time.Since(start) < longest; time.Sleep(time.Second) {
		w.audit(c)
	}
	w.unaudited = slices.Clone(w.changed)
	w.audit(c)
}

// Check implements [Workload].
func (w *freshness) Check(run *Run, calls []*Event) *Violation {
	if v := checkUncommittedRows(calls); v != nil {
		return v
	}
	calls = withoutScopes(run, calls)
	p := probesOf(calls)
	return cmp.Or(checkHealthyReads(run, calls, p), checkMinute(run, calls, p))
}

// valueOf returns the value that a lookup of one key has returned. It reports false for a miss, an error, and any
// other call.
func valueOf(e *Event) (value int64, found bool) {
	switch {
	case e.Result.Outcome != call.Done:
	case e.Call.Kind == call.Load, e.Call.Kind == call.Read, e.Call.Kind == call.Get:
		return e.Result.Value, true
	case e.Call.Kind == call.LoadMany, e.Call.Kind == call.GetMany:
		value, found = e.Result.Values[e.Call.Keys[0]]
	}
	return value, found
}
