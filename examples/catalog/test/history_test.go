//go:build linux

package test

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

const (
	// slowRequest is how long the first request takes that runs into an instance that does not respond.
	slowRequest = time.Second
	// stalenessBound is how long an old value may be served if the cluster is not healthy.
	stalenessBound = time.Minute
)

type span struct{ start, end time.Time }

// call is a request for a product, with the revision that it read or created.
type call struct {
	span
	process  string // the instance and its process ID
	id       string
	revision int64 // 0 if unknown
	failed   bool
}

func (c call) isSlow() bool { return c.end.Sub(c.start) >= slowRequest }

// history holds what the clients have observed.
type history struct {
	updates, reads []call
	healthy        []span               // the successful probes, in order
	killed         map[string]time.Time // when each process that may have lost invalidations was killed
}

// faults returns the periods in which the cluster may not have been healthy. The only evidence of one is a request
// that took a second. Later updates skip an instance that has fallen behind, and do not wait without a
// leader, so the period lasts until a probe succeeds.
func (h history) faults() []span {
	var faults []span
	for _, c := range slices.Concat(h.updates, h.reads) {
		if !c.isSlow() {
			continue
		}
		fault := span{c.start, c.end.Add(stalenessBound)}
		next := slices.IndexFunc(h.healthy, func(probe span) bool { return probe.start.After(c.end) })
		if next >= 0 {
			fault.end = h.healthy[next].end
		}
		faults = append(faults, fault)
	}
	return faults
}

// dueAt returns from when other processes must reflect an update: its return, or the end of the faults that it
// overlaps. If its invalidation may be lost, or the faults last, that is a minute later.
func (h history) dueAt(update call, faults []span) time.Time {
	latest := update.end.Add(stalenessBound)
	due := update.end
	for _, fault := range faults {
		// Excuse: some request took a second, and no probe has succeeded since, so a slow member may be skipped; see
		// docs/limits.md#invalidations. The writer's own process gets no excuse, and no update gets one for over a
		// minute.
		if update.start.Before(fault.end) && update.end.After(fault.start) && fault.end.After(due) {
			due = fault.end
		}
	}
	killedAt, wasKilled := h.killed[update.process]
	mayHaveBeenPending := due.After(update.end) && wasKilled && killedAt.Before(due)
	// Excuse: the update failed because its process was killed, or that process was killed before the fault ended. Its
	// invalidation may have died with the process, so it is due after a minute; see docs/guarantees.md#staleness and
	// docs/limits.md#pending-invalidations.
	if update.failed || mayHaveBeenPending || due.After(latest) {
		return latest
	}
	return due
}

// verdict is the result of checking a history.
type verdict struct {
	excused    int // updates that failed, or overlap a fault
	old        int // reads of an old revision that the guarantee allows
	violations []string
}

// check compares each read with the guarantee: it must reflect every update that was due when it started, and every
// update that its own process had completed.
func (h history) check() verdict {
	type change struct {
		call
		due time.Time
	}
	var v verdict
	changes, faults := make(map[string][]change), h.faults()
	for _, update := range h.updates {
		c := change{update, h.dueAt(update, faults)}
		if c.due.After(update.end) {
			v.excused++
		}
		changes[update.id] = append(changes[update.id], c)
	}
	for _, read := range h.reads {
		missed := func(c change) bool { return c.revision > read.revision && read.start.After(c.end) }
		overdue := func(c change) bool {
			isOwn := c.process == read.process && !c.failed
			return missed(c) && (isOwn || read.start.After(c.due))
		}
		i := slices.IndexFunc(changes[read.id], overdue)
		if i >= 0 {
			c := changes[read.id][i]
			text := fmt.Sprintf("%s returned revision %d of %s, %v after %s wrote %d in %v", read.process,
				read.revision, read.id, read.start.Sub(c.end), c.process, c.revision, c.end.Sub(c.start))
			v.violations = append(v.violations, text)
		} else if slices.ContainsFunc(changes[read.id], missed) {
			v.old++
		}
	}
	return v
}

// judge fails the test if a read violates the guarantee, or if too few updates were free of faults to tell.
func (h history) judge(t *testing.T) {
	t.Helper()
	v := h.check()
	t.Logf("judged %d responses against %d updates, of which %d overlap a fault; %d were old within the guarantee",
		len(h.reads), len(h.updates), v.excused, v.old)
	n := len(v.violations)
	if n > 0 {
		t.Errorf("%d responses were too old, from\n%s\nto\n%s", n, v.violations[0], v.violations[n-1])
	}
	const minUpdates = 100
	if len(h.updates)-v.excused < minUpdates {
		t.Errorf("fewer than %d updates were free of faults", minUpdates)
	}
}

// Process b reads revision 1 of the tea. A probe ends at 2.1 s. Process k is killed before that, and process
// l afterwards.
func TestCheckExcusesOnlyFaults(t *testing.T) {
	during := func(from, to int) span { return span{time.UnixMilli(int64(from)), time.UnixMilli(int64(to))} }
	update := func(process string, from, to int) call {
		return call{span: during(from, to), process: process, id: "tea", revision: 2}
	}
	slow := call{span: during(0, 1000), id: "cake", revision: 2}
	failed := call{span: during(0, 10), id: "cake", failed: true}
	lost := call{span: during(0, 10), id: "tea", revision: 2, failed: true}
	killed := map[string]time.Time{"k": time.UnixMilli(1500), "l": time.UnixMilli(2500)}
	for _, test := range []struct {
		name    string
		updates []call
		oldRead int // in milliseconds
		allowed bool
	}{
		{"during the update", []call{update("a", 0, 10)}, 9, true},
		{"after the update", []call{update("a", 0, 999)}, 1000, false},
		{"after a slow update", []call{update("a", 0, 1000)}, 1001, true},
		{"after its own slow update", []call{update("b", 0, 1000)}, 1001, false},
		{"after a slow update and a probe", []call{update("a", 0, 1000)}, 2101, false},
		{"after a slow update and a kill", []call{update("k", 0, 1000)}, 61_000, true},
		{"a minute after those", []call{update("k", 0, 1000)}, 61_001, false},
		{"after a slow update, a probe and a kill", []call{update("l", 0, 1000)}, 2600, false},
		{"after a lost invalidation", []call{lost}, 60_000, true},
		{"a minute after a lost invalidation", []call{lost}, 60_011, false},
		{"after another update has failed", []call{failed, update("a", 20, 30)}, 31, false},
		{"while an instance may be skipped", []call{slow, update("a", 1500, 1510)}, 1511, true},
		{"once the cluster is healthy again", []call{slow, update("a", 2200, 2210)}, 2211, false},
	} {
		read := call{span: during(test.oldRead, test.oldRead+1), process: "b", id: "tea", revision: 1}
		v := history{test.updates, []call{read}, []span{during(2000, 2100)}, killed}.check()
		allowed := len(v.violations) == 0
		if allowed != test.allowed {
			t.Errorf("an old response %s: allowed is %v, want %v", test.name, allowed, test.allowed)
		}
	}
}
