package report

import (
	"fmt"
	"slices"
	"strings"
)

// table is one table of the report.
type table struct {
	title   string
	caption string
	header  []string
	rows    [][]string
}

// tables returns all non-empty tables.
func (r *Report) tables() (all []table) {
	all = append(all, r.latencyTable(), r.costTable(), r.faultTable(), r.healingTable(), r.faultLatencyTable())
	all = append(all, r.queriesTable(), r.incidentTable())
	all = append(all, r.loadTable("set", "Writes", "One entry per call, no TTL."))
	all = append(all, r.loadTable("get", "Local reads",
		"The cheapest read on the caller's node, which may be stale; 100 bytes, copied."))
	all = append(all, r.callTables()...)
	all = append(all, r.heapTable(), r.idleTable(), r.failoverTable(), r.serviceTable(), r.baselineTable())
	return slices.DeleteFunc(all, func(t table) bool { return len(t.rows) == 0 })
}

// placeLabels maps the callers' location in a case name to its label.
var placeLabels = map[string]string{"leader": "on the leader", "follower": "on another instance"}

// loadTable returns a table with the throughput, latency and CPU cost of each case and system.
func (r *Report) loadTable(op, title, caption string) table {
	t := table{
		title:   title,
		caption: caption,
		header:  []string{"where", "callers", "", "per second", "(min – max)", "p50", "p99", "max", "CPU per op"},
	}
	for _, name := range r.cases(op + "/") {
		parts := strings.Split(name, "/")
		for _, system := range r.systems(name) {
			rate := r.find(name, system, PerSecond)
			if rate == nil {
				continue
			}
			row := []string{placeLabels[parts[1]], parts[2], system, Count(rate.Median),
				fmt.Sprintf("(%s – %s)", Count(rate.Min), Count(rate.Max))}
			for _, m := range []Metric{P50, P99, Max, CPUPerOp} {
				row = append(row, r.formatMedian(name, system, m))
			}
			t.rows = append(t.rows, row)
		}
	}
	return t
}

// cases returns the case names with the given prefix, in order of first appearance.
func (r *Report) cases(prefix string) (names []string) {
	for _, f := range r.Results {
		if strings.HasPrefix(f.Case, prefix) && !slices.Contains(names, f.Case) {
			names = append(names, f.Case)
		}
	}
	return names
}

// systems returns the systems with results for a case, imdgo first and then by name.
func (r *Report) systems(name string) (names []string) {
	for _, f := range r.Results {
		if f.Case == name && !slices.Contains(names, f.System) {
			names = append(names, f.System)
		}
	}
	slices.SortFunc(names, func(a, b string) int { return strings.Compare(sortKey(a), sortKey(b)) })
	return names
}

// sortKey returns a key that sorts imdgo before all other systems.
func sortKey(system string) string {
	if system == imdgoName {
		return ""
	}
	return system
}

// imdgoName is imdgo's system name.
const imdgoName = "imdgo"

// formatMedian returns the formatted median, or "" if it was not measured.
func (r *Report) formatMedian(name, system string, m Metric) string {
	return r.medians(name, m, m.Format)(system)
}

// medians returns a function that formats a system's median in one case, or returns "" if it was not measured.
func (r *Report) medians(name string, m Metric, format func(float64) string) func(system string) string {
	return func(system string) string {
		v, ok := r.Lookup(name, system, m)
		if !ok {
			return ""
		}
		return format(v)
	}
}

// formatMax returns the highest value of any round, or "" if it was not measured.
func (r *Report) formatMax(name, system string, m Metric) string {
	f := r.find(name, system, m)
	if f == nil {
		return ""
	}
	return m.Format(f.Max)
}

// formatRange returns the formatted median with the minimum and maximum.
func (r *Report) formatRange(name, system string, m Metric) string {
	f := r.find(name, system, m)
	switch {
	case f == nil:
		return ""
	case len(f.Values) == 1:
		return m.Format(f.Median)
	}
	return fmt.Sprintf("%s (%s – %s)", m.Format(f.Median), m.Format(f.Min), m.Format(f.Max))
}

func (r *Report) heapTable() table {
	t := table{
		title: "Memory per entry in one process",
		caption: "16 + 100 bytes; keys and values (168 bytes as Go holds them) included. " +
			"imdgo's budget just holds the entries, and its heap includes Raft's log. Resident memory is measured " +
			"after the garbage of the fill is released.",
		header: []string{"", "heap", "of which log", "resident"},
	}
	for _, cache := range r.systems("heap") {
		t.rows = append(t.rows, []string{cache, r.formatMedian("heap", cache, HeapBytes),
			r.formatMedian("heap", cache, LogBytes), r.formatMedian("heap", cache, RSSBytes)})
	}
	return t
}

func (r *Report) idleTable() table {
	t := table{title: "An idle cluster", caption: "CPU time, as a share of one core. The entries have TTLs.",
		header: []string{"", "all three instances", "per instance"}}
	for _, system := range r.systems("idle") {
		t.rows = append(t.rows, []string{system, r.formatRange("idle", system, CorePercent), r.formatIdle(system)})
	}
	return t
}

// formatIdle returns the CPU time of one of the three instances of an idle cluster, or "" if it was not measured.
func (r *Report) formatIdle(system string) string {
	percent, ok := r.Lookup("idle", system, CorePercent)
	if !ok {
		return ""
	}
	return CorePercent.Format(percent / 3)
}

func (r *Report) failoverTable() table {
	t := table{
		title: "Failover",
		caption: "From the loss of the leader to the first acknowledgement, on another node, of a write that " +
			"started after it.",
		header: []string{"the leader is", "", "rounds", "p50", "worst"},
	}
	for _, name := range r.cases("failover/") {
		for _, system := range r.systems(name) {
			if f := r.find(name, system, Time); f != nil {
				t.rows = append(t.rows, []string{failureLabels[strings.TrimPrefix(name, "failover/")], system,
					fmt.Sprint(len(f.Values)), Duration(f.Median), Duration(f.Max)})
			}
		}
	}
	return t
}

// failureLabels maps each failover case to its label.
var failureLabels = map[string]string{
	"idle":   "killed, with one caller",
	"paused": "stopped by a signal",
	"cut":    "cut off with its host",
}

// Before is the name suffix of a system or cache that runs in the baseline build, which the flag -before
// specifies.
const Before = "-before"

// baselineTable compares this build with the baseline build.
func (r *Report) baselineTable() table {
	t := table{
		title:   "Before and now",
		caption: "Medians of the build of -before and of this build, measured in alternating rounds.",
		header:  []string{"", "", "", "before", "now", "now : before"},
	}
	for _, f := range r.Results {
		system, isBefore := strings.CutSuffix(f.System, Before)
		now, ok := r.Lookup(f.Case, system, f.Metric)
		isCompared := isBefore && !slices.Contains([]Metric{Max, Allocs, CollectorPerOp}, f.Metric)
		if ok && isCompared && f.Median > 0 {
			t.rows = append(t.rows, []string{f.Case, system, string(f.Metric), f.Metric.Format(f.Median),
				f.Metric.Format(now), fmt.Sprintf("%.2f", now/f.Median)})
		}
	}
	return t
}
