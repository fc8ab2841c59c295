package workload

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// epoch is the start time of the test runs. A database version is a Unix time, so it then equals the time since
// the start of the run.
var epoch = time.Unix(0, 0)

// Node a changes a row to version 5, and invalidates its key from 1 to 2 s. From 5 to 6 s, it reports its number
// of pending invalidations. Each case then looks the key up.
func TestStaleValues(t *testing.T) {
	get := call.Call{Kind: call.GetMany, Map: call.Rows}
	bounded := call.Call{Kind: call.Load, Map: call.Partitioned + call.BoundedRows}
	strong := call.Call{Kind: call.Read, Map: call.Rows, Consistency: linearizable}
	last := call.Call{Kind: call.LoadMany, Map: call.Rows, Timeout: finalTimeout}
	const (
		immediately = iota
		later
		never
		byNextProcess
	)
	for name, c := range map[string]struct {
		confirmed     int // when node a reports that the invalidation is no longer pending
		node          string
		at            int64
		read          call.Call
		version       int64
		wantViolation string
	}{
		"the same node, during Invalidate":       {never, "a", 1, get, 4, ""},
		"the same node, while it is pending":     {never, "a", 7, get, 4, "on the same node"},
		"the same node, with a new value":        {never, "a", 7, get, 5, ""},
		"another node lags":                      {immediately, "b", 9, get, 4, ""},
		"linearizable, after the removal":        {immediately, "b", 7, strong, 4, "linearizable"},
		"linearizable, while it is pending":      {later, "b", 5, strong, 4, ""},
		"linearizable, after a retry":            {later, "b", 7, strong, 4, "linearizable"},
		"within MaxStaleness of the removal":     {later, "b", 7, bounded, 4, ""},
		"beyond MaxStaleness":                    {later, "b", 8, bounded, 4, "beyond MaxStaleness"},
		"beyond MaxStaleness, but still pending": {never, "b", 8, bounded, 4, ""},
		"at the end":                             {later, "b", 9, last, 4, "no invalidation was pending"},
		"at the end, with a new value":           {later, "b", 9, last, 5, ""},
		"at the end, after the process has died": {byNextProcess, "b", 9, last, 4, ""},
	} {
		var h history
		invalidation := h.add("a", 1, 2, call.Call{Kind: call.Invalidate, Map: c.read.Map, Keys: oneKey, Value: 5},
			call.Result{Pending: 1})
		count := h.add("a", 5, 6, call.Call{Kind: call.Pending}, call.Result{})
		switch c.confirmed {
		case immediately:
			invalidation.Result.Pending = 0
		case never:
			count.Result.Pending = 1
		case byNextProcess:
			count.Result.Process = 2
		}
		c.read.Keys = oneKey
		h.add(c.node, c.at, c.at+1, c.read, call.Result{Value: c.version, Values: map[string]int64{"0": c.version}})
		slices.SortStableFunc(h, func(a, b *Event) int { return int(a.StartSeq - b.StartSeq) })
		expect(t, name, &invalidations{}, &Run{}, h, c.wantViolation)
	}
}

// Node a commits version 5 of row 1, and invalidates its tag. Node b then reads version 4.
func TestTagsInvalidateValuesOfTheirRows(t *testing.T) {
	for name, c := range map[string]struct{ mapName, key, wantViolation string }{
		"the first row of a value":      {call.Tagged + call.Rows, "1+2", "linearizable"},
		"the last row of a value":       {call.Tagged + call.RefreshedRows, "0+1", "linearizable"},
		"a partitioned map":             {call.Partitioned + call.Tagged + call.Rows, "0+1", "linearizable"},
		"a value of other rows":         {call.Tagged + call.Rows, "4+5", ""},
		"a page, which has its own tag": {call.Tagged + call.Pages, "1+2", ""},
		"a map without tags":            {call.Rows, "1", ""},
	} {
		var h history
		h.add("a", 1, 2, call.Call{Kind: call.InvalidateTags, Keys: []string{"1"}, Value: 5}, call.Result{})
		h.add("b", 3, 4, call.Call{Kind: call.Read, Map: c.mapName, Keys: []string{c.key}, Consistency: linearizable},
			call.Result{Value: 4})
		expect(t, name, &invalidations{tagged: true}, &Run{}, h, c.wantViolation)
	}
}

// Node a invalidates version 4 of an entry, and a release on node b then reads that version.
func TestOnlyTagsFuncProtectsFromTags(t *testing.T) {
	const rows, pages = call.Tagged + call.Rows, call.Tagged + call.Pages
	untagged := call.Release{Untagged: true}
	for name, c := range map[string]struct {
		kind          call.Kind
		mapName       string
		release       call.Release
		wantViolation string
	}{
		"a tag, with another schema version": {call.InvalidateTags, rows, call.Release{Schema: 2}, "stale"},
		"a tag, without TagsFunc":            {call.InvalidateTags, rows, untagged, ""},
		"a key, without TagsFunc":            {call.Invalidate, rows, untagged, "stale"},
		"a page, with TagsFunc":              {call.Invalidate, pages, call.Release{}, "stale"},
		"a page, without TagsFunc":           {call.Invalidate, pages, untagged, "stale"},
		"a page that never has tags":         {call.Invalidate, call.Pages, untagged, "stale"},
	} {
		var h history
		h.add("a", 1, 2, call.Call{Kind: c.kind, Map: c.mapName, Keys: oneKey, Value: 5}, call.Result{})
		h.add("b", 3, 4, call.Call{Kind: call.Read, Map: c.mapName, Keys: oneKey, Consistency: linearizable},
			call.Result{Value: 4, Release: c.release})
		expect(t, name, &invalidations{tagged: true}, &Run{}, h, c.wantViolation)
	}
}

func TestPagesWithoutTagsFuncMayMissTagsOfRows(t *testing.T) {
	const pages = call.Tagged + call.Pages
	var h history
	h.add("a", 1, 2, call.Call{Kind: call.InvalidateTags, Keys: oneKey, Value: 5}, call.Result{})
	h.add("a", 3, 4, call.Call{Kind: call.Invalidate, Map: pages, Keys: oneKey, Value: 5}, call.Result{})
	h.add("b", 5, 6, call.Call{Kind: call.Read, Map: pages, Keys: oneKey, Consistency: linearizable},
		call.Result{Value: 4, Release: call.Release{Untagged: true}})
	expect(t, "a row that was invalidated by tag", &invalidations{tagged: true}, &Run{}, h, "")
}

func TestTagOfAPageDoesNotExcuseItsRow(t *testing.T) {
	const rows, pages = call.Tagged + call.Rows, call.Tagged + call.Pages
	var h history
	h.add("a", 1, 2, call.Call{Kind: call.Invalidate, Map: rows, Keys: oneKey, Value: 5}, call.Result{})
	h.add("a", 3, 4, call.Call{Kind: call.InvalidateTags, Keys: call.TagsOf(pages, "0"), Value: 5}, call.Result{})
	h.add("b", 5, 6, call.Call{Kind: call.Read, Map: rows, Keys: oneKey, Consistency: linearizable},
		call.Result{Value: 4, Release: call.Release{Untagged: true}})
	expect(t, "a row that was invalidated by key", &invalidations{tagged: true}, &Run{}, h, "stale")
}

// Node a invalidates version 4 of a row until 2 s. A page is then built from that version.
func TestNestedCallsSeeTheirNodesInvalidations(t *testing.T) {
	const rows, pages = call.Rows, call.Pages
	for name, c := range map[string]struct {
		node          string
		at            time.Duration
		wantViolation string
	}{
		"on the same node": {"a", 3 * time.Second, "a nested call"},
		"during the call":  {"a", 2 * time.Second, ""},
		"on another node":  {"b", 3 * time.Second, ""},
	} {
		var h history
		h.add("a", 1, 2, call.Call{Kind: call.Invalidate, Map: rows, Keys: oneKey, Value: 5}, call.Result{})
		lookup := call.Lookup{Map: rows, Version: int64(c.at), Values: map[string]int64{"0": 4}}
		h.add(c.node, 2, 4, call.Call{Kind: call.Load, Map: pages, Keys: oneKey},
			call.Result{Lookups: []call.Lookup{lookup}})
		expect(t, name+" in a real run", &invalidations{}, &Run{Start: epoch}, h, c.wantViolation)
		expect(t, name, &invalidations{}, &Run{InProcess: true, Start: epoch}, h, c.wantViolation)
	}
}

// A Pending call that overlaps an invalidation does not confirm it, because it may have counted the pending
// invalidations before that one was added.
func TestConcurrentCountConfirmsNothing(t *testing.T) {
	var h history
	h.add("a", 1, 4, call.Call{Kind: call.Pending}, call.Result{})
	h.add("a", 2, 3, call.Call{Kind: call.Invalidate, Keys: oneKey, Value: 5}, call.Result{Pending: 1})
	h.add("b", 5, 6, call.Call{Kind: call.Read, Keys: oneKey, Consistency: linearizable}, call.Result{Value: 4})
	expect(t, "a concurrent count", &invalidations{}, &Run{}, h, "")
}

func TestNothingStaysPending(t *testing.T) {
	for last, wantViolation := range []string{"", "still pending"} {
		var h history
		count := call.Call{Kind: call.Pending, Timeout: finalTimeout}
		h.add("a", 1, 2, count, call.Result{Pending: 1})
		h.add("a", 3, 4, count, call.Result{Pending: last})
		h.add("b", 5, 6, count, call.Result{})
		expect(t, "the last count", &invalidations{}, &Run{}, h, wantViolation)
	}
}

// Queries hang on some nodes, and a call on node a fails from 3 to 5 s.
func TestCallsDependOnTheirOwnDatabase(t *testing.T) {
	failed := call.Result{Outcome: call.Rejected}
	halted := call.Result{Outcome: call.Rejected, Halted: true}
	for name, c := range map[string]struct {
		hung          []string
		since         int64
		mapName       string
		timeout       time.Duration
		result        call.Result
		wantViolation string
	}{
		"no query hangs":                {nil, 0, call.Rows, minTimeout, failed, "no value"},
		"another node's hangs":          {[]string{"b"}, 1, call.Rows, minTimeout, failed, "no value"},
		"two other nodes' hang":         {[]string{"b", "c"}, 4, call.Rows, minTimeout, failed, "no value"},
		"earlier ones hang on its node": {[]string{"a", "a"}, 1, call.Rows, minTimeout, failed, "no value"},
		"a later one hangs on its node": {[]string{"a"}, 4, call.Rows, minTimeout, failed, ""},
		"one hangs after it has failed": {[]string{"a"}, 6, call.Rows, minTimeout, failed, "no value"},
		"a short timeout":               {nil, 0, call.Rows, maxQueryTime, failed, ""},
		"a halted caller":               {nil, 0, call.Rows, minTimeout, halted, ""},
		"a closed cache": {nil, 0, call.Rows, minTimeout,
			call.Result{Outcome: call.Rejected, Error: imdgo.ErrClosed.Error(), Stopped: true}, ""},
	} {
		var h history
		query := call.Query{Map: call.Rows, Keys: oneKey, Version: c.since * int64(time.Second), Delay: time.Hour}
		for _, node := range c.hung {
			h.add(node, 1, 2, call.Call{Kind: call.Load, Map: call.Rows, Keys: oneKey},
				call.Result{Outcome: call.Rejected, Queries: []call.Query{query}})
		}
		h.add("a", 3, 5, call.Call{Kind: call.Load, Map: c.mapName, Keys: oneKey, Timeout: c.timeout}, c.result)
		expect(t, name, &invalidations{}, &Run{InProcess: true, Start: epoch}, h, c.wantViolation)
		expect(t, name+" on a busy machine", &invalidations{}, &Run{Start: epoch}, h, "")
	}
}

// A call for page 0 fails on node a from 3 to 5 s. At 4 s, another caller's load of that page starts there.
func TestPagesDependOnlyOnTheirOwnBatch(t *testing.T) {
	for name, c := range map[string]struct {
		prefix        string
		batch         []string      // the pages of the other load
		timeout       time.Duration // of the other caller
		wantViolation string
	}{
		"the row of another page in the batch hangs": {"", []string{"0", "1"}, 0, ""},
		"the row of any other page hangs":            {"", oneKey, 0, "no value"},
		"a patient caller's nested call waits":       {"", oneKey, 2 * time.Second, ""},
		"its wait ends in time":                      {"", oneKey, time.Second, "no value"},
		"a partitioned page waits for no row":        {call.Partitioned, []string{"0", "1"}, time.Minute, "no value"},
	} {
		const at = int64(4 * time.Second)
		queries := []call.Query{
			{Map: c.prefix + call.Pages, Keys: c.batch, Version: at, Timeout: c.timeout},
			{Map: c.prefix + call.Rows, Keys: []string{"1"}, Version: at, Delay: time.Hour},
		}
		var h history
		h.add("a", 3, 5, call.Call{Kind: call.Load, Map: c.prefix + call.Pages, Keys: oneKey, Timeout: minTimeout},
			call.Result{Outcome: call.Rejected, Queries: queries})
		expect(t, name, &invalidations{}, &Run{InProcess: true, Start: epoch}, h, c.wantViolation)
	}
}

// isolatedRun returns a run in which node a has no leader for the first 7 s.
func isolatedRun() *Run {
	return &Run{InProcess: true, Start: epoch, Outages: []Outage{{[]string{"a"}, epoch, epoch.Add(7 * time.Second)}}}
}

func TestWaitsAreBounded(t *testing.T) {
	for name, c := range map[string]struct {
		node          string
		kind          call.Kind
		from, to      int64
		wantViolation string
	}{
		"a load at the start of an outage": {"a", call.Load, 1, 2, ""},
		"a load during an outage":          {"a", call.Load, 2, 3, "during an outage"},
		"a load after an outage":           {"a", call.Load, 7, 8, ""},
		"Invalidate during an outage":      {"a", call.Invalidate, 2, 3, "during an outage"},
		"InvalidateTags during an outage":  {"a", call.InvalidateTags, 3, 4, "during an outage"},
		"Invalidate on another node":       {"b", call.Invalidate, 3, 4, ""},
		"Invalidate for two seconds":       {"b", call.Invalidate, 3, 5, "within 1s"},
	} {
		var h history
		h.add(c.node, c.from, c.to, call.Call{Kind: c.kind, Keys: oneKey}, call.Result{})
		expect(t, name, &invalidations{}, isolatedRun(), h, c.wantViolation)
	}
}

func TestHaltedReadsDoNotExcuseInvalidate(t *testing.T) {
	var h history
	h.add("b", 3, 5, call.Call{Kind: call.Invalidate, Keys: oneKey}, call.Result{Halted: true})
	expect(t, "a slow call", &invalidations{}, isolatedRun(), h, "within 1s")
}

func TestOpeningAMapIsNotPartOfInvalidate(t *testing.T) {
	for name, c := range map[string]struct {
		open, invalidate time.Duration
		wantViolation    string
	}{
		"both at their limits": {maxOpenTime, time.Second, ""},
		"a slow Invalidate":    {maxOpenTime / 2, time.Second + 1, "within 1s"},
		"a slow OpenMap":       {maxOpenTime + 1, time.Second, "within 1s"},
	} {
		var h history
		h.add("b", 3, 4, call.Call{Kind: call.Invalidate, Keys: oneKey}, call.Result{OpenTime: c.open})
		h[0].To = h[0].From + c.open + c.invalidate
		expect(t, name, &invalidations{}, isolatedRun(), h, c.wantViolation)
	}
}

func TestPartitionsGetASecondToRespond(t *testing.T) {
	for from, wantViolation := range map[int64]string{2: "", 3: "during an outage"} {
		var h history
		h.add("a", from, from+1, call.Call{Kind: call.Load, Map: call.Partitioned, Keys: oneKey}, call.Result{})
		expect(t, "a slow load", &invalidations{}, isolatedRun(), h, wantViolation)
	}
}

func TestOutageQueriesAreBounded(t *testing.T) {
	for name, c := range map[string]struct {
		node, mapName string
		at            int64
		queries       int
		invalidator   string
		wantViolation string
	}{
		"few queries":                     {"a", call.Rows, 3, 2, "", ""},
		"too many":                        {"a", call.Rows, 3, 3, "", "3 times"},
		"one more after an invalidation":  {"a", call.Rows, 3, 3, "a", ""},
		"an invalidation on another node": {"a", call.Rows, 3, 3, "b", "3 times"},
		"one per MaxStaleness":            {"a", call.BoundedRows, 3, 7, "", ""},
		"more than that":                  {"a", call.BoundedRows, 3, 8, "", "8 times"},
		"one per refresh":                 {"a", call.RefreshedRows, 3, 21, "", ""},
		"more than refreshes need":        {"a", call.RefreshedRows, 3, 22, "", "22 times"},
		"in the first second":             {"a", call.Rows, 1, 9, "", ""},
		"on a node with a leader":         {"b", call.Rows, 3, 9, "", ""},
	} {
		var h history
		for range c.queries {
			h.add(c.node, c.at, c.at, call.Call{Kind: call.Load, Map: c.mapName, Keys: oneKey},
				call.Result{Queries: []call.Query{{Map: c.mapName, Keys: oneKey, Version: c.at * int64(time.Second)}}})
		}
		if c.invalidator != "" {
			h.add(c.invalidator, 4, 4, call.Call{Kind: call.Invalidate, Map: c.mapName, Keys: oneKey}, call.Result{})
		}
		expect(t, name, &invalidations{}, isolatedRun(), h, c.wantViolation)
	}
}

func TestFullCacheQueriesOncePerNode(t *testing.T) {
	load := call.Call{Kind: call.Load, Map: call.Evictable, Keys: oneKey}
	for loadsAgain, wantViolation := range map[bool]string{false: "", true: "3 times"} {
		var h history
		h.add("a", 1, 2, load, call.Result{Loaded: true})
		h.add("b", 3, 4, load, call.Result{Loaded: true})
		h.add("a", 5, 6, load, call.Result{Loaded: loadsAgain})
		expect(t, "two nodes", &loads{}, &Run{}, h, wantViolation)
	}
}

// rowOutcome is a cluster of one node, whose calls on the rows have this outcome. All others succeed.
type rowOutcome call.Outcome

func (rowOutcome) Names() []string { return []string{"a"} }

func (o rowOutcome) Do(_ string, req *call.Call) (call.Result, bool) {
	if req.Map == call.Rows {
		return call.Result{Outcome: call.Outcome(o)}, true
	}
	return call.Result{Outcome: call.Done}, true
}

func TestPagesAreJudgedOnlyIfTheirRowsWereInvalidatedFirst(t *testing.T) {
	for outcome, want := range map[call.Outcome]bool{call.Done: true, call.Unknown: false} {
		synctest.Test(t, func(t *testing.T) {
			w := new(invalidations)
			run := &Run{Cluster: rowOutcome(outcome), Start: time.Now()}
			e := w.commitPages(run.Add(w).client(t.Context()), call.Pages, rowKeys[:1])
			if isJudged := e.Call.Value != 0; isJudged != want {
				t.Errorf("the invalidation of the rows is %v: the pages are judged = %t, want %t", outcome, isJudged,
					want)
			}
		})
	}
}
