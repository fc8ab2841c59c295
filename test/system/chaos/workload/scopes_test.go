package workload

import (
	"testing"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// A scope on node a lasts from 9.9 to 10.1 s. It invalidates and loads its row, and commits at 10 s. Node b reads the
// old value before the scope ends, and the new one afterwards.
func TestScopesHideTheirRowsAndInvalidateAtTheirEnd(t *testing.T) {
	const stale, uncommitted = "healthy cluster", "uncommitted row"
	type calls struct{ invalidation, own, during, after *Event }
	for name, c := range map[string]struct {
		change func(calls)
		want   string
	}{
		"all is well":                  {func(calls) {}, ""},
		"an old value afterwards":      {func(c calls) { c.after.Result.Value = 4 }, stale},
		"a hit in the scope":           {func(c calls) { c.own.Result.Value = 4 }, "its own transaction"},
		"an uncommitted row elsewhere": {func(c calls) { c.during.Result.Value = uncommittedVersion }, uncommitted},
		"a canceled invalidation": {func(c calls) {
			c.invalidation.Call.Canceled = true
			c.after.Result.Value = 4
		}, stale},
	} {
		h := newChangeHistory(call.Lasting + call.Rows)
		h.commit.Call.Scope = t.Context()
		for _, node := range []string{"a", "b", "l"} {
			h.probe(node, 9_800)
			h.probe(node, 10_300)
		}
		h.call("a", 9_900, 10_100, call.Call{Kind: call.AroundCommit})
		all := calls{
			invalidation: h.call("a", 9_910, 9_910, call.Call{Kind: call.Invalidate, Scope: t.Context()}),
			own:          h.call("a", 9_920, 9_930, call.Call{Kind: call.Load, Scope: t.Context()}),
			during:       h.call("b", 10_050, 10_060, call.Call{Kind: call.Load}),
			after:        h.call("b", 10_200, 10_210, call.Call{Kind: call.Load}),
		}
		all.own.Result.Value = uncommittedVersion
		all.after.Result.Value = 5
		c.change(all)
		h.expect(t, name, c.want)
	}
}

// Node a closes right after its commit at 10 s, and b loads the old value more than a minute later.
func TestCloseExcusesNoCommitInAScope(t *testing.T) {
	for name, c := range map[string]struct {
		scopeEnd int64 // in ms; 0 if there is no scope
		want     string
	}{
		"without a scope": {0, ""},
		"in a scope":      {10_100, "more than a minute"},
		"after its scope": {9_950, ""},
	} {
		h := newChangeHistory(call.Lasting + call.Rows)
		if c.scopeEnd != 0 {
			h.commit.Call.Scope = t.Context()
			h.call("a", 9_900, c.scopeEnd, call.Call{Kind: call.AroundCommit})
		}
		h.run.Faults.closes = []closing{{period{h.commit.From, h.commit.To}, "a"}}
		h.call("b", 71_000, 71_000, call.Call{Kind: call.Load})
		h.expect(t, name, c.want)
	}
}
