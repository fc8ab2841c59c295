package main

import (
	"maps"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/test/system/chaos/workload"
)

// This test makes a few simulated runs, so that a plain go test detects broken reads or writes.
func TestRegistersAreLinearizableDuringFaults(t *testing.T) {
	for seed := uint64(1); seed <= 8; seed++ {
		if r := simulateOnce(t, newPlan(seed, []string{"registers"})); r.Violation != nil {
			t.Errorf("%s\n%s\nto reproduce: %s", r.Violation.Text, strings.Join(r.Violation.Calls, "\n"),
				options{place: simulation, workloads: "registers"}.reproCommand(seed))
		}
	}
}

// The conditions of the guarantee against stale values must leave reads to judge, even while nodes are killed.
func TestStaleValueChecksAreNotVacuous(t *testing.T) {
	for kind, seed := range map[string]uint64{"Map": 1, "InvalidationMap": 52} {
		p := newPlan(seed, []string{workload.Freshness})
		p.FaultFilter = "between a commit"
		r := simulateOnce(t, p)
		if r.Violation != nil {
			t.Fatalf("%s: %s\n%s", kind, r.Violation.Text, strings.Join(r.Violation.Calls, "\n"))
		}
		for _, verdict := range []string{workload.JudgedHealthy, workload.JudgedAwaited, workload.JudgedLate,
			workload.JudgedLost, workload.JudgedClient, workload.JudgedClientApplied} {
			if r.Judged[verdict] == 0 {
				t.Errorf("%s: no read was %s: %v", kind, verdict, r.Judged)
			}
		}
	}
}

func TestPatienceCheckIsNotVacuous(t *testing.T) {
	judged := map[string]int{}
	for seed := uint64(1); seed <= 4; seed++ {
		p := newPlan(seed, []string{"loads"})
		p.FaultFilter = "no fault" // after a fault, the first load may get no lease, and the second would not wait
		r := simulateOnce(t, p)
		if r.Violation != nil {
			t.Fatalf("%s\n%s", r.Violation.Text, strings.Join(r.Violation.Calls, "\n"))
		}
		maps.Copy(judged, r.Judged)
	}
	for _, verdict := range []string{workload.JudgedHalfTime, workload.JudgedPatience} {
		if judged[verdict] == 0 {
			t.Errorf("no call was %s: %v", verdict, judged)
		}
	}
}
