package main

import (
	"strings"
	"testing"
)

// This test runs a few histories, so that a plain go test covers the kinds of events that only high seeds have.
func TestHistoriesOfHighSeeds(t *testing.T) {
	o := options{place: history, workloads: allWorkloads}
	counts := map[string]int{}
	for _, seed := range []uint64{60_007, 60_011, 60_026, 60_037, 60_071, 320_002, 320_005} {
		r := runHistory(t, seed, o)
		if r.Violation != nil {
			t.Errorf("%s\n%s\nto reproduce: %s", r.Violation.Text, strings.Join(r.Violation.Calls, "\n"),
				o.reproCommand(seed))
		}
		for kind, n := range r.Faults {
			counts[kind] += n
		}
	}
	for _, kind := range []string{"host stays down", "fewest hosts start", "host is cut off",
		"hotfix replaces crashed pods", "partition is cut off", "process stays outside"} {
		if counts[kind] == 0 {
			t.Errorf("no history has an event of the kind %q: choose other seeds", kind)
		}
	}
}
