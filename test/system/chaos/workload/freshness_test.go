package workload

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// changeHistory is a history in which node a changes one row from version 4 to 5, at 10 s. Node l is the leader of
// cluster c1. Its times are in milliseconds.
type changeHistory struct {
	history
	run    *Run
	entry  mapKey
	commit *Event
}

func newChangeHistory(mapName string) *changeHistory {
	h := &changeHistory{run: &Run{InProcess: true, Faults: &FaultLog{}}, entry: mapKey{mapName, "0"}}
	h.commit = h.call("a", 10_000, 10_000, call.Call{Kind: call.Commit, Value: 5})
	return h
}

func (h *changeHistory) call(node string, from, to int64, req call.Call) *Event {
	if req.Map == "" {
		req.Map = h.entry.mapName
		req.Keys = oneKey
	}
	req.Timeout = patientTimeout
	member := call.Member{ID: node, Leader: "l", Readable: true, Members: []string{"a", "b", "l"}}
	e := h.add(node, from, to, req, call.Result{Value: 4, Member: member, Clusters: [2]string{"c1", "c1"}})
	e.Client = 0
	e.From /= 1000
	e.To /= 1000
	return e
}

func (h *changeHistory) probe(node string, at int64) *Event {
	return h.call(node, at, at+1, probeOf(h.entry))
}

func (h *changeHistory) expect(t *testing.T, name, want string) {
	t.Helper()
	slices.SortStableFunc(h.history, func(a, b *Event) int { return cmp.Compare(a.StartSeq, b.StartSeq) })
	expect(t, name, &freshness{}, h.run, h.history, want)
}

func inCluster(cluster string, e *Event) { e.Result.Clusters = [2]string{cluster, cluster} }

// The invalidation returns at 10.01 s. Node b then reads the old value. All nodes are probed before and afterwards.
func TestHealthyNodesServeNoOldValue(t *testing.T) {
	const rows, partitioned, stale = call.Lasting + call.Rows, call.Partitioned + call.Lasting + call.Rows, "healthy"
	const ms = time.Millisecond
	type calls struct {
		write, read   *Event
		before, after map[string]*Event
		faults        *FaultLog
	}
	cutting := func(a, b string, from, to time.Duration) func(calls) {
		return func(c calls) { c.faults.cuts = []cut{{period{from * ms, to * ms}, a, b}} }
	}
	failingProbe := func(node string) func(calls) {
		return func(c calls) { c.before[node].Result.Outcome = call.Rejected }
	}
	starting := func(node string) func(calls) {
		return func(c calls) {
			c.before[node].Result.Member.Readable = false
			c.read.Result.Starting = node == c.read.Node
		}
	}
	becomesReadable := func(c calls) { c.before["b"].Result.Member.Readable = false }
	faulty := func(effect Effect) func(calls) {
		return func(c calls) { c.faults.faults = []fault{{period{0, forever}, effect}} }
	}
	onCaller := func(c calls) {
		c.read.Node = "a"
		c.write.Call.Canceled = true
		failingProbe("a")(c)
	}
	byClient := func(change func(calls)) func(calls) {
		return func(c calls) {
			c.write.Call.Kind = call.Delete
			c.write.Call.ClientMode = true
			change(c)
		}
	}
	failingWrite := func(c calls) { c.write.Result.Outcome = call.Unknown }
	staysBehind := func(c calls) { c.after["b"].Result.Outcome = call.Rejected }
	leaderless := func(c calls) { c.after["b"].Result.Member.Leader = "" }
	thirdNodeIn := func(cluster string) func(calls) {
		return func(c calls) { inCluster(cluster, c.after["l"]) }
	}
	for name, c := range map[string]struct {
		mapName       string
		readAt        int64
		change        func(calls)
		wantViolation string
	}{
		"all are healthy":                     {rows, 10_011, func(calls) {}, stale},
		"the new value":                       {rows, 10_011, func(c calls) { c.read.Result.Value = 5 }, ""},
		"during the invalidation":             {rows, 10_005, func(calls) {}, ""},
		"a canceled context":                  {rows, 10_011, func(c calls) { c.write.Call.Canceled = true }, ""},
		"the reader had not caught up":        {rows, 10_011, failingProbe("b"), ""},
		"the reader was starting":             {rows, 10_011, starting("b"), ""},
		"but was readable by the read":        {rows, 10_011, becomesReadable, stale},
		"but has caught up since":             {rows, 10_102, starting("b"), stale},
		"the caller was starting":             {rows, 10_011, starting("a"), stale},
		"the caller had no leader":            {rows, 10_011, failingProbe("a"), ""},
		"the reader takes a second":           {rows, 10_011, func(c calls) { c.after["b"].To += time.Second }, ""},
		"a third node takes a second":         {rows, 10_011, func(c calls) { c.after["l"].To += time.Second }, stale},
		"the reader is cut off":               {rows, 10_011, cutting("l", "b", 10_005, 10_006), ""},
		"the reader was cut off":              {rows, 10_011, cutting("l", "b", 0, 9_000), stale},
		"a link between followers":            {rows, 10_011, cutting("a", "b", 0, 20_000), stale},
		"any other fault":                     {rows, 10_011, faulty(Disruption), stale},
		"the caller itself, whatever happens": {partitioned, 10_011, onCaller, stale},
		"a split brain":                       {rows, 10_011, func(c calls) { inCluster("c2", c.read) }, ""},
		"a partition lags":                    {partitioned, 10_020, func(calls) {}, ""},
		"a partition lags for too long":       {partitioned, 10_050, func(calls) {}, stale},
		"a fault prolongs the lag":            {partitioned, 10_050, faulty(Restart), ""},
		"a wrong clock does not":              {partitioned, 10_050, faulty(NoEffect), stale},
		"an unhealthy replica does":           {partitioned, 10_050, failingProbe("l"), ""},
		"but not beyond the reader's probe":   {partitioned, 10_102, failingProbe("l"), stale},
		"a client, on an unhealthy host":      {rows, 10_011, byClient(failingProbe("a")), stale},
		"a client that fails":                 {rows, 10_011, byClient(failingWrite), ""},
		"a client, an unhealthy reader":       {rows, 10_011, byClient(failingProbe("b")), ""},
		"a client, a reader that caught up":   {rows, 10_102, byClient(failingProbe("b")), stale},
		"a client, a reader that did not":     {rows, 10_102, byClient(staysBehind), ""},
		"a client, a starting reader":         {rows, 10_011, byClient(starting("b")), ""},
		"a client, a second cluster":          {rows, 10_011, byClient(thirdNodeIn("c2")), ""},
		"a client, a node without a cluster":  {rows, 10_011, byClient(thirdNodeIn("")), stale},
		"a client, a partition lags":          {partitioned, 10_020, byClient(func(calls) {}), ""},
		"a client, a partition caught up":     {partitioned, 10_102, byClient(failingProbe("b")), stale},
		"but its node has no leader":          {partitioned, 10_102, byClient(leaderless), ""},
		"WaitForAll": {rows, 10_011, func(c calls) {
			c.write.Call.Kind = call.Set
			c.read.Result.Outcome = call.Absent
		}, stale},
	} {
		h := newChangeHistory(c.mapName)
		all := calls{before: map[string]*Event{}, after: map[string]*Event{}, faults: h.run.Faults}
		all.write = h.call("a", 10_001, 10_010, call.Call{Kind: call.Invalidate, Value: 5})
		all.read = h.call("b", c.readAt, c.readAt, call.Call{Kind: call.Load})
		for _, node := range []string{"a", "b", "l"} {
			all.before[node] = h.probe(node, 9_990)
			all.after[node] = h.probe(node, 10_100)
		}
		c.change(all)
		h.expect(t, name, c.wantViolation)
	}
}

// Nothing is invalidated, and node b loads the old value.
func TestOldValuesLastAMinute(t *testing.T) {
	const stale = "more than a minute"
	type change func(h *changeHistory, read *Event)
	nothing := func(*changeHistory, *Event) {}
	slowLoad := func(h *changeHistory, _ *Event) {
		h.call("l", 9_000, 14_000, call.Call{Kind: call.Load, Delay: 5 * time.Second})
	}
	earlierLoad := func(h *changeHistory, _ *Event) {
		h.call("l", 1_000, 4_000, call.Call{Kind: call.Load, Delay: 3 * time.Second})
	}
	slowRead := func(_ *changeHistory, read *Event) { read.To += patientTimeout / 2 }
	get := func(_ *changeHistory, read *Event) { read.Call.Kind = call.Get }
	noCluster := func(_ *changeHistory, read *Event) { inCluster("", read) }
	neverJoins := func(h *changeHistory, _ *Event) { h.commit.Result.Member.Readable = false }
	joinsAt30s := func(h *changeHistory, read *Event) {
		neverJoins(h, read)
		h.probe("a", 30_000)
	}
	removedAt := func(at int64) change {
		return func(h *changeHistory, _ *Event) { h.probe("l", at).Result.Member.Members = []string{"b", "l"} }
	}
	otherClusterSince := func(at int64) change {
		return func(h *changeHistory, read *Event) {
			inCluster("c2", h.probe("b", at))
			inCluster("c2", read)
		}
	}
	for name, c := range map[string]struct {
		mapName       string
		readAt        int64
		change        change
		wantViolation string
	}{
		"within the minute":           {call.Rows, 69_999, nothing, ""},
		"after the minute":            {call.Rows, 70_000, nothing, stale},
		"Get":                         {call.Rows, 99_000, get, ""},
		"a slow load adds its time":   {call.Rows, 74_999, slowLoad, ""},
		"but no more":                 {call.Rows, 75_000, slowLoad, stale},
		"one that has ended does not": {call.Rows, 70_000, earlierLoad, stale},
		"a page has two minutes":      {call.Pages, 129_999, nothing, ""},
		"a page after two minutes":    {call.Pages, 130_000, nothing, stale},
		"within MaxStaleness":         {call.BoundedRows, 99_999, nothing, ""},
		"beyond MaxStaleness":         {call.BoundedRows, 100_000, nothing, stale},
		"RefreshAfter":                {call.RefreshedRows, 70_000, nothing, stale},
		"RefreshAfter, a slow reload": {call.RefreshedRows, 70_000, slowRead, ""},
		"any other slow reload":       {call.Rows, 70_000, slowRead, stale},
		"the writer never joins":      {call.Rows, 200_000, neverJoins, ""},
		"the writer has just joined":  {call.Rows, 90_000, joinsAt30s, ""},
		"it joined a minute ago":      {call.Rows, 90_001, joinsAt30s, stale},
		"it had been removed":         {call.Rows, 70_000, removedAt(9_000), ""},
		"it is removed later":         {call.Rows, 70_000, removedAt(14_000), stale},
		"a split brain":               {call.Rows, 70_000, otherClusterSince(9_000), ""},
		"a recovery after the commit": {call.Rows, 70_000, otherClusterSince(20_000), stale},
		"the reader has no cluster":   {call.Rows, 70_000, noCluster, stale},
	} {
		h := newChangeHistory(call.Lasting + c.mapName)
		c.change(h, h.call("b", c.readAt, c.readAt, call.Call{Kind: call.Load}))
		h.expect(t, name, c.wantViolation)
	}
}

// Node a invalidates the row of a page until 10.5 s. Node b still loads the old page after three minutes.
func TestCloseExcusesOnlyUndrainedRequests(t *testing.T) {
	const stale = "more than a minute"
	const ms = time.Millisecond
	during := period{10_400 * ms, 10_600 * ms}
	for name, c := range map[string]struct {
		closes        []closing
		page          *call.Result // of the page's invalidation, if that was called
		wantViolation string
	}{
		"closed between the invalidations": {[]closing{{during, "a"}}, nil, ""},
		"the second is rejected":           {[]closing{{during, "a"}}, &call.Result{Outcome: call.Rejected}, ""},
		"the second succeeds":              {[]closing{{during, "a"}}, &call.Result{}, stale},
		"killed between them":              {nil, nil, stale},
		"closed earlier":                   {[]closing{{period{9_000 * ms, 9_900 * ms}, "a"}}, nil, stale},
		"closed later":                     {[]closing{{period{10_501 * ms, 10_600 * ms}, "a"}}, nil, stale},
		"another node is closed":           {[]closing{{during, "b"}}, nil, stale},
	} {
		h := newChangeHistory(call.Lasting + call.Pages)
		h.run.Faults.closes = c.closes
		h.call("a", 10_001, 10_500, call.Call{Kind: call.Invalidate, Map: call.Lasting + call.Rows, Keys: oneKey,
			Value: 5})
		if c.page != nil {
			h.call("a", 10_501, 10_502, call.Call{Kind: call.Invalidate, Value: 5}).Result.Outcome = c.page.Outcome
		}
		h.call("b", 190_000, 190_000, call.Call{Kind: call.Load})
		h.expect(t, name, c.wantViolation)
	}
}

func TestCloseDuringACommitExcusesItsRow(t *testing.T) {
	h := newChangeHistory(call.Lasting + call.Rows)
	h.call("b", 70_000, 70_000, call.Call{Kind: call.Load})
	h.run.Faults.closes = []closing{{period{10 * time.Second, 11 * time.Second}, "a"}}
	h.expect(t, "during the commit", "")
	h.run.Faults.closes[0].from += time.Millisecond
	h.expect(t, "afterwards", "more than a minute")
}
