package workload

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// This file holds the changes that the freshness workload makes inside AroundCommit. As in a transaction that an outer
// layer commits, they invalidate first and commit later. In between, other calls load the old row. So the entry stays
// stale unless the scope sends its invalidations again when it ends. Some invalidate in a nested scope. Some fail, and
// commit only after their scope, so that the entry stays stale unless the invalidations are repeated.

const (
	// firstScopeSeed is the first seed whose run uses scopes. The earlier seeds keep their plans.
	firstScopeSeed = 320_000
	// uncommittedVersion is the version of a row as its own transaction sees it. No other query returns it.
	uncommittedVersion = -1
)

// usesScopes reports whether the run makes changes inside AroundCommit. Its function cannot reach another process.
func (c *Client) usesScopes() bool {
	run := c.recorder.run
	// Excuse: real runs never use AroundCommit. Harness: its function cannot reach another process.
	return run.InProcess && run.Seed >= firstScopeSeed
}

// commitInScope is like [freshness.commitAndInvalidate], but uses a scope. A quarter of the scopes end with an error.
// Most of those have committed, and the others do so later.
func (w *freshness) commitInScope(c *Client, entry mapKey, loads *sync.WaitGroup) (hasCommitted bool) {
	node := c.AnyNode()
	req := callOn(entry, call.AroundCommit)
	req.Abort = c.IntN(4) == 0
	// Excuse: no commit of a tagged row comes late. Tags are not repeated beside a tagged map with NoEviction; see
	// docs/guarantees.md#failed-and-canceled-database-writes.
	isLate := req.Abort && c.IntN(2) == 0 && !strings.Contains(entry.mapName, call.Tagged)
	commit := callOn(entry, call.Commit)
	req.Write = func(scope context.Context) {
		commit.Scope = context.WithoutCancel(scope)
		invalidateInScope(c, node, entry, scope)
		c.Do(node, w.uncommittedLoadOf(c, entry, scope))
		time.Sleep(c.upTo(maxQueryTime)) // the first invalidation takes effect
		w.startLoads(c, entry, loads)
		if !isLate {
			hasCommitted = w.commit(c, node, commit) != nil
		}
		time.Sleep(c.upTo(maxQueryTime)) // the node may be killed or closed before the scope ends
	}
	c.Do(node, req)
	if isLate && commit.Scope != nil {
		w.commitLate(c, node, entry, commit)
	}
	return hasCommitted
}

// invalidateInScope invalidates an entry, and first the row that it is built from. A third of the calls nest a scope.
func invalidateInScope(c *Client, node string, entry mapKey, scope context.Context) {
	invalidate := func(scope context.Context) {
		commit := callOn(entry, call.Commit)
		commit.Scope = scope
		for _, name := range mapsOf(entry) {
			c.Do(node, invalidationOf(c, commit, name))
		}
	}
	if c.IntN(3) != 0 {
		invalidate(scope)
		return
	}
	nested := callOn(entry, call.AroundCommit)
	nested.Scope = scope
	nested.Write = invalidate
	c.Do(node, nested)
}

// mapsOf returns the map of the row that an entry is built from, if any, and then its own.
func mapsOf(entry mapKey) []string {
	if source, ok := call.SourceOf(entry.mapName); ok {
		return []string{source, entry.mapName}
	}
	return []string{entry.mapName}
}

// commitLate makes the commit of a scope that has failed, after all nodes have cached the old row again.
func (w *freshness) commitLate(c *Client, node string, entry mapKey, commit call.Call) {
	for _, name := range mapsOf(entry) { // a repeat spares a map with NoEviction that its process has never loaded
		c.Do(node, w.loadOf(c, mapKey{name, w.newKey()}))
	}
	load := w.loadOf(c, entry)
	c.onAll(func(node string) { c.Do(node, load) })
	w.commit(c, node, commit)
}

// uncommittedLoadOf returns a call that loads an entry through the transaction that is changing its row.
func (w *freshness) uncommittedLoadOf(c *Client, entry mapKey, scope context.Context) call.Call {
	req := w.loadOf(c, entry)
	req.Scope = scope
	req.RowVersion = func() int64 { return uncommittedVersion }
	return req
}

// checkUncommittedRows checks that each load in a scope returns the uncommitted row, and that no other lookup does.
func checkUncommittedRows(calls []*Event) *Violation {
	for _, e := range calls {
		value, found := valueOf(e)
		inScope := e.Call.Scope != nil
		switch {
		case inScope && isLoad(e) && e.Result.Outcome <= call.Absent && value != uncommittedVersion:
			return violation("a load in a scope did not return the row of its own transaction", e)
		case !inScope && found && value == uncommittedVersion:
			isSource := func(o *Event) bool { return o.Call.Scope != nil && slices.Equal(o.Call.Keys, e.Call.Keys) }
			sources := only(calls, isSource)
			return violation("a lookup outside a scope returned an uncommitted row", append(sources, e)...)
		}
	}
	return nil
}

// withoutScopes returns the calls that a program without scopes would have made, for the other checkers. Each
// invalidation of a scope starts after the commit, and returns when AroundCommit does. The loads of a scope are
// omitted, and so are its invalidations if it did not commit before its end.
func withoutScopes(run *Run, calls []*Event) (plain []*Event) {
	scopes := map[int]*Event{}      // the latest outermost one of each client
	collected := map[int][]*Event{} // its invalidations
	for _, e := range calls {
		scope := scopes[e.Client]
		switch {
		case e.Call.Kind == call.AroundCommit && e.Call.Scope == nil:
			scopes[e.Client] = e
			collected[e.Client] = nil
		case e.Call.Scope == nil:
			plain = append(plain, e)
		case isInvalidation(e):
			collected[e.Client] = append(collected[e.Client], e)
		case e.Call.Kind == call.Commit && e.StartSeq > scope.EndSeq:
			// Excuse: a commit may stay stale if its instance has closed since its scope began, because Close sends the
			// repeat early; see docs/guarantees.md#failed-and-canceled-database-writes.
			if !run.Faults.wasClosing(e.Node, period{scope.From, e.To}) {
				plain = append(plain, asLastCommit(e, calls))
			}
		case e.Call.Kind == call.Commit:
			plain = append(plain, e)
			for _, invalidation := range collected[e.Client] {
				plain = append(plain, sentBy(scope, invalidation.Call, e))
			}
		}
	}
	slices.SortStableFunc(plain, func(a, b *Event) int { return cmp.Compare(a.StartSeq, b.StartSeq) })
	return plain
}

// asLastCommit returns a late commit as if it had lasted until the final calls began.
func asLastCommit(commit *Event, calls []*Event) *Event {
	last := *commit
	// Excuse: the minute of a late commit starts only after the last fault. Its repeat comes after a minute, and may
	// then be lost like any invalidation; see docs/guarantees.md#failed-and-canceled-database-writes.
	if i := slices.IndexFunc(calls, func(e *Event) bool { return e.Call.Timeout == finalTimeout }); i >= 0 {
		last.To = max(last.To, calls[i].From)
	}
	return &last
}

// sentBy returns the invalidation req as a scope has sent it, after its commit.
func sentBy(scope *Event, req call.Call, commit *Event) *Event {
	sent := *scope
	sent.Call = req
	sent.Call.Value = commit.Call.Value
	sent.Call.Canceled = false // the scope waits for it anyway
	sent.StartSeq = commit.EndSeq
	sent.From = commit.To
	return &sent
}
