package report

import "strings"

// row returns a table row: the given leading cells, followed by the median of each metric.
func (r *Report) row(first []string, name, system string, metrics ...Metric) []string {
	for _, m := range metrics {
		first = append(first, r.formatMedian(name, system, m))
	}
	return first
}

func (r *Report) serviceTable() table {
	t := table{
		title: "Impact on a service",
		caption: "One instance of the HTTP service. CPU is that of the whole process per request. The collector's " +
			"time is Go's estimate, and includes its work on idle CPUs.",
		header: []string{"GOMEMLIMIT", "entries", "", "p50", "p99", "max", "CPU", "collector", "collections",
			"peak resident memory"},
	}
	for _, name := range r.cases("service/") {
		parts := strings.Split(name, "/")
		limit := "none"
		if parts[2] != "0" {
			limit = parts[2] + " MiB"
		}
		for _, system := range r.systems(name) {
			t.rows = append(t.rows, r.row([]string{limit, parts[1], system}, name, system,
				P50, P99, Max, CPUPerOp, CollectorPerOp, Collections, Resident))
		}
	}
	return t
}
