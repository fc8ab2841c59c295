package demo

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

func TestFirstStepSucceeds(t *testing.T) {
	testtier.Standard(t)
	d := &demo{out: t.Output()}
	d.bootstrap()
	for _, p := range d.nodes {
		defer p.Kill()
	}
	d.changePrice()
	if d.failed {
		t.Error("the step reports a false claim")
	}
}

func newRound(prices string, queries int) round {
	return round{prices: strings.Fields(prices), queries: queries, took: queryTime}
}

func TestReportTrialsChecksBothOutcomes(t *testing.T) {
	bug := trial{before: newRound("$3 $3 $3", 3), after: newRound("$4 $3 $3", 1)}
	fix := trial{before: newRound("$3 $3 $3", 1), after: newRound("$4 $4 $4", 1)}
	for name, test := range map[string]struct {
		plain, shared trial
		want          string
	}{
		"as expected":      {bug, fix, ""},
		"no bug":           {trial{before: bug.before, after: fix.after}, fix, "✗ FALSE: Plain maps: 0 of 3"},
		"uncounted query":  {trial{before: fix.before, after: bug.after}, fix, "✗ FALSE: Plain maps: 2 of 3"},
		"stale":            {bug, trial{before: fix.before, after: newRound("$4 $4 $3", 1)}, "Invalidate: 1 of 3"},
		"wrong price":      {bug, trial{before: newRound("$3 $4 $3", 1), after: fix.after}, "✗ FALSE: GetOrLoad"},
		"unshared query":   {bug, trial{before: bug.before, after: fix.after}, "✗ FALSE: GetOrLoad"},
		"unshared requery": {bug, trial{before: fix.before, after: newRound("$4 $4 $4", 2)}, "✗ FALSE: GetOrLoad"},
	} {
		var out bytes.Buffer
		d := &demo{out: &out, nodes: []*process{{}, {}, {}}}
		d.reportTrials(test.plain, test.shared)
		if d.failed != (test.want != "") || !strings.Contains(out.String(), test.want) {
			t.Errorf("%s: want %q, got\n%s", name, test.want, &out)
		}
	}
}

func TestOnlyAStallRepeatsATrial(t *testing.T) {
	for _, test := range []struct {
		prices               string
		queries              int
		changeTook, readTook time.Duration
		want                 bool
	}{
		{"$4 $4 $4", 1, time.Minute, time.Minute, false},
		{"$4 $4 $4", 2, time.Minute, queryTime, false},
		{"$4 $4 $4", 2, 0, 2 * queryTime, true},
		{"$4 $4 $3", 1, invalidateTimeout - 1, time.Minute, false},
		{"$4 $4 $3", 1, invalidateTimeout, queryTime, true},
	} {
		after := newRound(test.prices, test.queries)
		after.took = test.readTook
		got := trial{newRound("$3 $3 $3", 1), after, test.changeTook}.hasStalled()
		if got != test.want {
			t.Errorf("%+v: hasStalled = %t", test, got)
		}
	}
}
