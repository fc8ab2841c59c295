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

// loadTables lists the table for each load operation.
var loadTables = []struct {
	op, title, caption string
}{
	{"set", "Writes", "One entry per call, no TTL."},
	{"set-ttl", "Writes with a TTL", "As above, each with its own TTL."},
	{"set-100", "Writes in batches of 100", "imdgo: SetMany, one log entry, all or none. Redis: a pipeline. NATS: " +
		"asynchronous publishing. etcd: a transaction. Rates are in entries; latencies are per batch."},
	{"get", "Local reads", "The cheapest read on the caller's node, which may be stale; 100 " +
		"bytes, copied."},
	{"insert", "Writes of new keys", "The baseline of a miss, which stores a new key too."},
	{"miss", "Misses of GetOrLoad", "The load function returns immediately."},
	{"invalidate", "Invalidations", "One key per call. The keys are not loaded again."},
	{"read", "Linearizable reads", ""},
	{"mixed", "Nine local reads per write", "Latencies cover both: p50 reflects reads, and p99 writes."},
}

// tables returns all non-empty tables.
func (r *Report) tables() (all []table) {
	all = append(all, r.queriesTable(), r.incidentTable())
	for _, l := range loadTables {
		all = append(all, r.loadTable(l.op, l.title, l.caption))
	}
	all = append(all, r.callTables()...)
	all = append(all, r.capacityTable(), r.heapTable(), r.clusterTable(), r.failoverTable(),
		r.steadyTable(), r.largeTable(), r.sizeTable(), r.expiryTable(), r.restartTable(), r.serviceTable())
	all = append(append(all, r.scaleTables()...), r.baselineTable())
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

// systems returns the systems with results for any of the cases, imdgo first and then by name.
func (r *Report) systems(cases ...string) (names []string) {
	for _, f := range r.Results {
		if slices.Contains(cases, f.Case) && !slices.Contains(names, f.System) {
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
	v, ok := r.Lookup(name, system, m)
	if !ok {
		return ""
	}
	return m.Format(v)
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

func (r *Report) capacityTable() table {
	t := table{
		title: "Structs in 256 MiB",
		caption: "The structs of the Zipf reads. imdgo has that budget, and is overfilled and read. " +
			"otter's entries are scaled to that live heap.",
		header: []string{"", "entries", "live heap"},
	}
	for _, cache := range r.systems("capacity") {
		t.rows = append(t.rows,
			[]string{cache, r.formatMedian("capacity", cache, Entries), r.formatMedian("capacity", cache, LiveHeap)})
	}
	return t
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

func (r *Report) clusterTable() table {
	t := table{
		title: "A cluster of three",
		caption: "Lag: from a write's return on an idle leader until a follower sees it. Idle: all three nodes " +
			"together. Memory: an entry of 16 + 100 bytes with a TTL, on each node.",
		header: []string{"", "lag p50", "lag max", "idle, of a core", "heap", "resident"},
	}
	for _, system := range r.systems("lag", "idle", "memory") {
		row := []string{system, r.formatMedian("lag", system, P50), r.formatMedian("lag", system, Max),
			r.formatRange("idle", system, CorePercent),
			r.formatMedian("memory", system, HeapBytes), r.formatMedian("memory", system, RSSBytes)}
		t.rows = append(t.rows, row)
	}
	return t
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
	"load":   "killed, with 170 callers on each node",
	"busy":   "killed, while four goroutines spin in each process",
	"paused": "stopped by a signal",
	"cut":    "cut off with its host",
	"mute":   "unable to send packets",
	"deaf":   "unable to receive packets",
	"closed": "closed",
}

func (r *Report) steadyTable() table {
	t := table{
		title:   "Elections without failures",
		caption: "Each one would interrupt the writes.",
		header:  []string{"load", "", "elections"},
	}
	loads := map[string]string{
		"idle": "none",
		"load": "170 callers on each node",
		"busy": "four goroutines spin in each process",
	}
	for _, name := range r.cases("steady/") {
		for _, system := range r.systems(name) {
			if f := r.find(name, system, Elections); f != nil {
				t.rows = append(t.rows, []string{loads[strings.TrimPrefix(name, "steady/")], system,
					fmt.Sprint(f.Median)})
			}
		}
	}
	return t
}

func (r *Report) largeTable() table {
	t := table{
		title: "Writes with a large map",
		caption: "512 callers on the leader, keys drawn from all entries. The mean includes the rare rounds with a " +
			"garbage collection.",
		header: []string{"", "entries", "per second", "mean", "max"},
	}
	for _, name := range r.cases("large/") {
		for _, system := range r.systems(name) {
			t.rows = append(t.rows, []string{system, strings.TrimPrefix(name, "large/"),
				r.formatRange(name, system, PerSecond), Count(r.find(name, system, PerSecond).mean()),
				r.formatMedian(name, system, Max)})
		}
	}
	return t
}

func (r *Report) sizeTable() table {
	t := r.loadTable("size", "Writes of large values", "One caller. Requests above 300 KiB are fragmented.")
	t.header[1] = "bytes"
	return t
}

func (r *Report) expiryTable() table {
	t := table{
		title: "Writes during a mass expiry",
		caption: "300,000 entries expire together. A write starts every 2 ms, whether or not earlier ones " +
			"have returned.",
		header: []string{"where", "", "quiet p50", "p50", "p99", "removed within"},
	}
	for _, where := range []string{"leader", "follower"} {
		quiet := "expiry/" + where + "/quiet"
		during := "expiry/" + where + "/during"
		for _, system := range r.systems(during) {
			t.rows = append(t.rows, []string{placeLabels[where], system, r.formatMedian(quiet, system, P50),
				r.formatRange(during, system, P50), r.formatMedian(during, system, P99),
				r.formatMedian(during, system, Time)})
		}
	}
	return t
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
