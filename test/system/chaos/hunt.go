package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/bugs"
)

// bugResult is the result of the search for a planted bug.
type bugResult struct {
	took      time.Duration
	runs      int64
	violation string // empty if the bug was not found
	seed      uint64 // the seed of the run that found the bug
}

func (r bugResult) String() string {
	outcome := "not found"
	if r.violation != "" {
		outcome = fmt.Sprintf("seed %d: %s", r.seed, r.violation)
	}
	return fmt.Sprintf("%6.1f s %4d runs  %s", r.took.Seconds(), r.runs, outcome)
}

// hunt searches for the planted bugs that o selects, and prints each result. It returns an error if it misses any.
func hunt(ctx context.Context, o options) error {
	selected, err := selectBugs(o.bug)
	if err != nil {
		return err
	}
	correct, err := build(ctx, o, "")
	if err != nil {
		return err
	}
	var missed []string
	for i, b := range selected {
		program, err := build(ctx, o, b.Name)
		if err != nil {
			return err
		}
		r := huntOne(ctx, program, correct, o.forBug(b))
		if ctx.Err() != nil {
			return ctx.Err()
		}
		fmt.Printf("%3d of %d  %-30s %v\n", i+1, len(selected), b.Name, r)
		_ = os.Remove(program)
		if r.violation == "" {
			missed = append(missed, b.Name)
		}
	}
	if len(missed) > 0 {
		return fmt.Errorf("%d of %d bugs were not found: %s", len(missed), len(selected), strings.Join(missed, ","))
	}
	return nil
}

// selectBugs returns the planted bugs in a comma-separated list of names, or all if the list is empty.
func selectBugs(names string) (selected []bugs.Bug, err error) {
	if names == "" {
		return bugs.All, nil
	}
	for name := range strings.SplitSeq(names, ",") {
		b, err := bugs.Find(name)
		if err != nil {
			return nil, err
		}
		selected = append(selected, b)
	}
	return selected, nil
}

// forBug returns the options of the search for a planted bug. It starts at the bug's seed, unless -seed is set.
func (o options) forBug(b bugs.Bug) options {
	o.place = b.Place
	o.bug = b.Name
	o.workloads = cmp.Or(b.Workloads, o.workloads)
	o.faults = cmp.Or(b.Faults, o.faults)
	o.seed = cmp.Or(o.seed, b.Seed, 1)
	return o
}

// huntOne searches for a run that fails with the bug and passes without it. program is the harness built with
// the bug, and correct is the harness built without it.
func huntOne(ctx context.Context, program, correct string, o options) (h bugResult) {
	limit, cancel := context.WithTimeout(ctx, o.duration)
	defer cancel()
	for start := time.Now(); limit.Err() == nil; {
		t := search(limit, program, o, 1, func(*totals) {})
		h.took = time.Since(start)
		h.runs += t.Runs
		if len(t.Violations) == 0 {
			break
		}
		v := t.Violations[0]
		var control report
		runWorker(ctx, correct, singleRun(o, v.Seed), v.Seed, 1, func(r report) { control = r })
		if control.Violation == nil {
			h.violation = v.Violation.Text
			h.seed = v.Seed
			break
		}
		fmt.Printf("seed %d also fails without the bug: %s\n", v.Seed, control.Violation.Text)
		o.seed = t.lastSeed + 1
	}
	return h
}

// singleRun returns the options for running only one seed.
func singleRun(o options, seed uint64) options {
	o.seed = seed
	o.count = 1
	return o
}
