package report

import "strings"

// row returns a table row: the given leading cells, followed by the median of each metric.
func (r *Report) row(first []string, name, system string, metrics ...Metric) []string {
	for _, m := range metrics {
		first = append(first, r.formatMedian(name, system, m))
	}
	return first
}

func (r *Report) scaleTables() []table {
	busy := table{
		title: "Many instances",
		caption: "At most five instances vote. 512 callers write on the leader, and its CPU time includes " +
			"them. Lag: p50 from the return of a write until the last instance sees it. **All instances share " +
			"the CPUs of one machine,** so throughput and latency are worse than with one machine per instance.",
		header: []string{"network", "instances", "", "writes per second on the leader", "leader's CPU per write",
			"another instance's", "leader sends per write", "a single write on the leader", "lag", "lag under load"},
	}
	idle := table{
		title:  "Many idle instances",
		header: []string{"instances", "", "leader's CPU, of a core", "another instance's", "leader sends per second"},
	}
	networks := map[string]string{"near": "loopback", "far": "+0.5 ms per round trip"}
	for _, name := range r.cases("scale/") {
		parts := strings.Split(name, "/")
		for _, system := range r.systems(name) {
			busy.rows = append(busy.rows, r.row([]string{networks[parts[1]], parts[2], system}, name, system,
				PerSecond, LeaderCPU, OtherCPU, LeaderSent, P50, Lag, BusyLag))
			if r.find(name, system, IdleLeader) != nil {
				idle.rows = append(idle.rows, r.row([]string{parts[2], system}, name, system,
					IdleLeader, IdleOther, IdleSent))
			}
		}
	}
	return []table{busy, idle}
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

func (r *Report) restartTable() table {
	t := table{
		title:   "A service during restarts",
		caption: "Three instances of the HTTP service. Failed requests and the longest request cover all rounds.",
		header:  []string{"", "", "rounds", "failed requests", "p99", "longest request"},
	}
	events := map[string]string{"restart/rolling": "rolling restart", "restart/kill": "kill -9 of the leader"}
	for _, name := range r.cases("restart/") {
		longest := r.find(name, imdgoName, Max)
		t.rows = append(t.rows, []string{events[name], imdgoName, formatInt(float64(len(longest.Values))),
			r.formatFailures(name), r.formatMedian(name, imdgoName, P99), Duration(longest.Max)})
	}
	return t
}

// formatFailures formats the failed and total requests over all rounds.
func (r *Report) formatFailures(name string) string {
	failed := r.find(name, imdgoName, Failed).sum()
	total := r.find(name, imdgoName, Requests).sum()
	return formatInt(failed) + " of " + formatInt(total)
}
