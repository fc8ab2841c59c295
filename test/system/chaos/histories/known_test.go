package histories

import (
	"testing"
	"time"
)

// These tests give each known fault its own record, and records that lack one of its conditions or its effect.

// takenID is an ID with the name of the seed a.
const takenID = "node-1.shop:6701/1"

// A change turns the record of a known fault into that of another violation.
type change = func(*record)

// testKnown checks that recognize returns want for the record of build, and nothing after any of the changes.
func testKnown(t *testing.T, want string, build func() *record, recognize func(*record) string, all map[string]change) {
	t.Helper()
	if got := recognize(build()); got != want {
		t.Errorf("the known fault is %q, want %q", got, want)
	}
	for name, apply := range all {
		r := build()
		apply(r)
		if got := recognize(r); got != "" {
			t.Errorf("%s: the known fault is %q, want none", name, got)
		}
	}
}

// staleRecord returns the record of a listed service whose DNS was stale at first.
func staleRecord() *record {
	r := newRecord(&service{discovery: byName})
	r.staleDNS = []span{{0, 10 * sec}}
	return r
}

func currentDNS(r *record) { r.staleDNS = nil }

func TestKnownSplit(t *testing.T) {
	build := func() *record {
		r := staleRecord()
		r.durable = true
		r.d.extra = true
		r.e.extra = true
		r.breakLinks(unresolved, span{90 * sec, 101 * sec}, r.d, r.a, r.b, r.c)
		f := r.split("", 200*sec)
		f.ids = map[*node]string{r.d: takenID, r.e: "node-2.shop:6701/1"}
		f.falseSeed = true
		return r
	}
	recognize := func(r *record) string {
		text := r.checkSplitBrain()
		f := r.finding.Load()
		if (text == "") == (f == nil) {
			t.Fatalf("the violation is %q, and the finding %v; want exactly one", text, f)
		}
		if f == nil {
			return ""
		}
		return f.fault
	}
	testKnown(t, unmergedExtras, build, recognize, map[string]change{
		"DNS was current":       currentDNS,
		"no data directories":   func(r *record) { r.durable = false },
		"one node is listed":    func(r *record) { r.e.extra = false },
		"one node took no name": func(r *record) { r.formations["2"].ids[r.e] = "10.0.0.5:6701/1" },
		"they were never apart": func(r *record) { r.brokenLinks = nil },
	})
}

func TestKnownLoss(t *testing.T) {
	build := func() *record {
		r := staleRecord()
		r.form("2", "", 100*sec, r.d, r.e)
		r.form("3", "", 110*sec, r.d, r.e)
		r.merges = []split{{clusters: [2]string{"1", "2"}, span: span{102 * sec, 102 * sec}, merged: true}}
		r.duplicates = []view{{at: 104 * sec, node: r.b, id: takenID, seenCluster: "1",
			voters: []string{takenID, "a1", "c1"}}}
		r.lose(103*sec, r.c)
		return r
	}
	recognize := func(r *record) string { return r.knownLoss(write{cluster: "1"}, "2") }
	testKnown(t, youngerWon, build, recognize, map[string]change{
		"DNS was current":          currentDNS,
		"no merge":                 func(r *record) { r.merges = nil },
		"another cluster merged":   func(r *record) { r.merges[0].clusters[1] = "3" },
		"another cluster won":      func(r *record) { r.merges[0].clusters[0] = "3" },
		"no node left":             func(r *record) { r.duplicates = nil },
		"it had its own name":      func(r *record) { r.duplicates[0].node = r.a },
		"it did not vote":          func(r *record) { r.duplicates[0].voters = nil },
		"a quorum remained":        func(r *record) { r.exits = nil },
		"it left the other":        func(r *record) { r.duplicates[0].seenCluster = "2" },
		"it left before the split": func(r *record) { r.duplicates[0].at = 99 * sec },
		"it left after the merge":  func(r *record) { r.duplicates[0].at = 108 * sec },
	})
}

func TestKnownBootstrap(t *testing.T) {
	build := func() *record {
		r := staleRecord()
		r.e.extra = true
		r.form("2", "", 5*sec, r.a, r.b, r.e).ids = map[*node]string{r.e: takenID}
		return r
	}
	recognize := func(r *record) string { return r.formations["2"].knownBootstrap(3, len(r.seeds)) }
	testKnown(t, seedCountedTwice, build, recognize, map[string]change{
		"DNS was current":        currentDNS,
		"the node is listed":     func(r *record) { r.e.extra = false },
		"it took no name":        func(r *record) { r.formations["2"].ids[r.e] = "10.0.0.5:6701/1" },
		"the owner took no part": func(r *record) { r.formations["2"].participants[0] = r.c },
		"too few even with both": func(r *record) { r.seeds = r.seeds[:3] },
	})
}

// knownDelayOf returns a function that recognizes a late recovery, in which a and b run since the repair after 50 s.
func knownDelayOf(t *testing.T, want time.Duration) func(*record) string {
	return func(r *record) string {
		fault, delay := r.knownDelay(50*sec, []string{"a1", "b1"})
		if (fault == "" && delay != 0) || (fault != "" && delay != want) {
			t.Errorf("the fault %q allows a delay of %v", fault, delay)
		}
		return fault
	}
}

func TestKnownDelayByAFalseVoter(t *testing.T) {
	build := func() *record {
		r := staleRecord()
		r.e.extra = true
		r.exits = []exit{{5 * sec, r.e, takenID}}
		r.views = []view{{at: 60 * sec, node: r.b, id: "b1", seenCluster: "1", voters: []string{"b1", takenID}}}
		return r
	}
	testKnown(t, falseVoterAwaited, build, knownDelayOf(t, 10*sec), map[string]change{
		"DNS was current":    currentDNS,
		"the node is listed": func(r *record) { r.e.extra = false },
		"it did not vote":    func(r *record) { r.views[0].voters[1] = "c1" },
		"a quorum runs":      func(r *record) { r.views[0].voters = []string{"a1", "b1", takenID} },
		"before the repair":  func(r *record) { r.views[0].at = 49 * sec },
	})
}

func TestKnownDelayByAMissedChangeOfVoters(t *testing.T) {
	build := func() *record {
		r := autoscaledRecord()
		r.views = []view{
			{at: 60 * sec, node: r.a, id: "a1", seenCluster: "1", voters: []string{"a1", "c1", "d1"}},
			{at: 60 * sec, node: r.b, id: "b1", seenCluster: "1", voters: []string{"a1", "b1", "c1"}},
		}
		return r
	}
	testKnown(t, voterChangeMissed, build, knownDelayOf(t, 30*sec), map[string]change{
		"the survivors agree": func(r *record) { r.views[1].voters = []string{"d1", "c1", "a1"} },
		"a quorum runs":       func(r *record) { r.views[0].voters = []string{"a1", "b1", "d1"} },
		"two clusters":        func(r *record) { r.views[1].seenCluster = "2" },
		"no survivor":         func(r *record) { r.views[1].id = "e1" },
	})
}
