package main

import (
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/test/system/chaos/histories"
	"github.com/inelpandzic/imdgo/test/system/chaos/workload"
)

func TestOnlyTheFlagExcusesKnownFaults(t *testing.T) {
	t.Chdir(t.TempDir()) // for the files of the violations
	for _, test := range []struct {
		flag              bool
		violations, known int
	}{{false, 2, 0}, {true, 1, 1}} {
		var got totals
		o := options{place: history, known: test.flag}
		got.add(report{Seed: 1}, o)
		got.add(report{Seed: 2, Violation: &workload.Violation{}, Known: "an old fault"}, o)
		got.add(report{Seed: 3, Violation: &workload.Violation{}}, o)
		if len(got.Violations) != test.violations || len(got.Known) != test.known {
			t.Errorf("-known=%t: %d violations and %d known faults, want %d and %d", test.flag, len(got.Violations),
				len(got.Known), test.violations, test.known)
		}
	}
}

func TestFirstSeed(t *testing.T) {
	for args, want := range map[string]uint64{
		"":                                   1,
		"-place real":                        1,
		"-place histories":                   histories.FirstOfAllKinds,
		"-place histories -seed 1":           1,
		"-place histories -faults handovers": 1,
	} {
		o, err := parse(strings.Fields(args))
		if got := o.firstSeed(); err != nil || got != want {
			t.Errorf("%q: the first seed is %d, %v; want %d", args, got, err, want)
		}
	}
}

func TestFlagsWithoutAnEffectAreRejected(t *testing.T) {
	for _, args := range []string{"-known", "-place histories -known -mutants", "-place histories -faults gray"} {
		if _, err := parse(strings.Fields(args)); err == nil {
			t.Errorf("%q is accepted", args)
		}
	}
}
