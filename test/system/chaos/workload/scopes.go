package workload

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// This file holds the changes that the freshness workload makes inside AroundCommit. As in a transaction that an outer
// layer commits, they invalidate first and commit later. In between, other calls load the old row. So the entry stays
// stale unless the scope holds back its invalidations until it ends.

const (
	// firstScopeSeed is the first seed whose run uses scopes. The earlier seeds keep their plans.
	firstScopeSeed = 320_000
	// uncommittedVersion is the version of a row as its own transaction sees it. No other query returns it.
	uncommittedVersion = -1
)

// usesScopes reports whether the run makes changes inside AroundCommit. Its function cannot reach another process.
func (c *Client) usesScopes() bool {
	run := c.recorder.run
	// Excuse: real runs never use AroundCommit, and no commit comes after its scope, so the repeat after a minute is
	// not checked. Harness: it generates neither.
	return run.InProcess && run.Seed >= firstScopeSeed
}

// commitInScope is like [freshness.commitAndInvalidate], but uses a scope. A quarter of the scopes end with an error,
// although they have committed.
func (w *freshness) commitInScope(c *Client, entry mapKey, loads *sync.WaitGroup) (hasCommitted bool) {
	node := c.AnyNode()
	req := callOn(entry, call.AroundCommit)
	req.Abort = c.IntN(4) == 0
	req.Write = func(scope context.Context) {
		commit := callOn(entry, call.Commit)
		commit.Scope = scope
		if source, ok := call.SourceOf(entry.mapName); ok {
			c.Do(node, invalidationOf(c, commit, source))
		}
		c.Do(node, invalidationOf(c, commit, entry.mapName))
		c.Do(node, w.uncommittedLoadOf(c, entry, scope))
		time.Sleep(c.upTo(maxQueryTime)) // an invalidation that was sent too early takes effect
		w.startLoads(c, entry, loads)
		hasCommitted = w.commit(c, node, commit) != nil
		time.Sleep(c.upTo(maxQueryTime)) // the node may be killed or closed before the scope ends
	}
	c.Do(node, req)
	return hasCommitted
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
// omitted, and so are its invalidations if it did not commit.
func withoutScopes(calls []*Event) (plain []*Event) {
	scopes := map[int]*Event{}      // the latest of each client
	collected := map[int][]*Event{} // its invalidations
	for _, e := range calls {
		switch {
		case e.Call.Kind == call.AroundCommit:
			scopes[e.Client] = e
			collected[e.Client] = nil
		case e.Call.Scope == nil:
			plain = append(plain, e)
		case isInvalidation(e):
			collected[e.Client] = append(collected[e.Client], e)
		case e.Call.Kind == call.Commit:
			plain = append(plain, e)
			for _, invalidation := range collected[e.Client] {
				plain = append(plain, sentBy(scopes[e.Client], invalidation.Call, e))
			}
		}
	}
	slices.SortStableFunc(plain, func(a, b *Event) int { return cmp.Compare(a.StartSeq, b.StartSeq) })
	return plain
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
