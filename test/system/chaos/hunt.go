package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/bugs"
)

// maxHunt is how long the harness may search for one planted bug.
const maxHunt = 10 * time.Minute

// hunt searches for each planted bug, and records the time to the first violation. It resumes an
// interrupted hunt at the same commit.
func hunt(ctx context.Context, o options) error {
	commit, err := productCommit(ctx)
	if err != nil && o.record {
		return err
	}
	e, err := readEvidence()
	if err != nil {
		return err
	}
	correct, err := build(ctx, o, "")
	if err != nil {
		return err
	}
	for i, b := range bugs.All {
		old := slices.IndexFunc(e.Bugs, func(h bugResult) bool { return h.Bug == b.Name })
		recorded := o.record && old >= 0 && e.Bugs[old].Commit == commit
		skip := recorded && (e.Bugs[old].Found != "" || e.Bugs[old].Seconds >= maxHunt.Seconds())
		if o.bug != "" {
			skip = !slices.Contains(strings.Split(o.bug, ","), b.Name)
		}
		if skip {
			continue
		}
		program, err := build(ctx, o, b.Name)
		if err != nil {
			return err
		}
		search := o
		if o.again {
			search.seed = b.Seed
		}
		h := huntOne(ctx, program, correct, b, search)
		h.Commit = commit
		if ctx.Err() != nil {
			return ctx.Err()
		}
		fmt.Printf("%2d of %d  %-28s %6.1f s %4d runs  %s\n", i+1, len(bugs.All), b.Name, h.Seconds, h.Runs, h.Found)
		_ = os.Remove(program)
		if !o.record {
			continue
		}
		e, err = readEvidence()
		if err != nil { // another search may have written to the file
			return err
		}
		e.Bugs = append(slices.DeleteFunc(e.Bugs, func(h bugResult) bool { return h.Bug == b.Name }), h)
		if err := e.write(); err != nil {
			return err
		}
	}
	return nil
}

// huntOne searches for a run that fails with the bug and passes without it. program is the harness built with
// the bug, and correct is the harness built without it.
func huntOne(ctx context.Context, program, correct string, b bugs.Bug, o options) bugResult {
	o.place = b.Place
	o.bug = b.Name
	o.workloads = cmp.Or(b.Workloads, o.workloads)
	o.faults = cmp.Or(b.Faults, o.faults)
	o.seed = max(o.seed, 1)
	limit, cancel := context.WithTimeout(ctx, min(maxHunt, o.duration))
	defer cancel()
	h := bugResult{Bug: b.Name, Place: b.Place, From: o.seed}
	for start := time.Now(); limit.Err() == nil; {
		t := search(limit, program, o, 1, func(*totals) {})
		h.Seconds = time.Since(start).Seconds()
		h.Runs += t.Runs
		if len(t.Violations) == 0 {
			break
		}
		v := t.Violations[0]
		falseAlarm := false
		runWorker(ctx, correct, singleRun(o, v.Seed), v.Seed, 1, func(r report) { falseAlarm = r.Violation != nil })
		if !falseAlarm {
			h.Found = v.Violation.Text
			h.Seed = v.Seed
			break
		}
		fmt.Printf("seed %d also fails without the bug: %s\n", v.Seed, v.Violation.Text)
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
