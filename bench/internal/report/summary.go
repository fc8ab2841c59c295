package report

import (
	"fmt"
	"slices"
	"strings"

	"github.com/inelpandzic/imdgo/internal/testutil/markdown"
)

// Summary returns the report's part of docs/results.md: the medians that the manual cites. The ranges, the controls
// and the command of each case are only in the JSON, and in the output of [Text] and [Markdown].
func Summary(r *Report) string {
	var b strings.Builder
	fmt.Fprintf(&b, "Measured at commit %s with `%s`, on %s (%s).\n", r.Versions[Module], r.Command,
		r.Start.Format("2 January 2006"), r.Machine.brief()+r.Machine.describeSteal())
	r.writeSections(&b, []table{
		r.requestSummary(), r.staleSummary(), r.idleSummary(), r.faultSummary(), r.querySummary(),
		r.incidentSummary(), r.callSummary(), r.writeSummary(), r.failoverSummary(),
	})
	return markdown.Wrap(b.String())
}

// addMeasured adds a row of labels and figures, unless none of the figures was measured.
func (t *table) addMeasured(labels []string, figures ...string) {
	if strings.Join(figures, "") != "" {
		t.rows = append(t.rows, slices.Concat(labels, figures))
	}
}

func (r *Report) requestSummary() table {
	t := table{
		title: "Whole requests",
		caption: "Times are in milliseconds: the mean and the p99 of a request that reads, the mean of one that " +
			"updates, and the CPU time per request. Queries are per 1,000 reads.",
		header: []string{"workload", ""},
	}
	for _, cache := range databaseCaches {
		t.header = append(t.header, cache.label)
	}
	inMilliseconds := func(ns float64) string { return threeDigits(ns / 1e6) }
	for _, w := range databaseWorkloads {
		add := func(label string, m Metric, format func(float64) string) {
			median := r.medians(w.name, m, format)
			var figures []string
			for _, cache := range databaseCaches {
				figures = append(figures, median(cache.name))
			}
			t.addMeasured([]string{w.label, label}, figures...)
		}
		add("read", Mean, inMilliseconds)
		add("p99", P99, inMilliseconds)
		add("update", UpdateTime, inMilliseconds)
		add("CPU", CPUPerOp, inMilliseconds)
		add("queries", QueriesPerRead, Count)
	}
	return t
}

func (r *Report) staleSummary() table {
	t := table{
		title:   "Stale reads",
		caption: "Only where popular rows change do enough reads follow an update to show them.",
		header:  []string{"cache", "in all rounds", "in the worst round", "a request that updates"},
	}
	for _, cache := range r.systems(hotWorkload) {
		if cache != BrokenCache {
			t.addMeasured([]string{cache}, r.formatStaleReads(hotWorkload, cache),
				r.formatMax(hotWorkload, cache, StaleReads), r.formatMedian(hotWorkload, cache, UpdateTime))
		}
	}
	return t
}

func (r *Report) idleSummary() table {
	t := table{title: "An idle cluster", header: []string{"imdgo", "share of a core per instance"}}
	t.addMeasured([]string{"with a secret"}, r.formatIdle("imdgo-secret"))
	t.addMeasured([]string{"and a partitioned map"}, r.formatIdle("imdgo-partitioned"))
	return t
}

func (r *Report) faultSummary() table {
	t := table{
		title: "Faults",
		caption: "A round lasts 70 s, except in the last two rows. Stale reads are those of all rounds. Extra " +
			"queries are those beyond the same cache's without a fault.",
		header: []string{"fault", "", "stale reads", "an old value was served for", "extra queries",
			"the longest read"},
	}
	add := func(label, name string) {
		for _, cache := range []string{imdgoName, pubSubName} {
			t.addMeasured([]string{label, cache}, r.formatStaleReads(name, cache), r.formatStaleTime(name, cache),
				r.formatMedian(name, cache, ExtraQueries), r.formatMedian(name, cache, Max))
		}
	}
	for _, f := range faults {
		add(f.label, f.name)
	}
	add("The writer's death, observed for longer than the TTL", HealingCase)
	return t
}

// formatStaleTime returns how long an old value was served, as a lower bound if it outlasted the observation.
func (r *Report) formatStaleTime(name, cache string) string {
	text := r.formatMedian(name, cache, LongestStale)
	stillStale, _ := r.Lookup(name, cache, StillStale)
	if stillStale > 0 {
		return "over " + text
	}
	return text
}

func (r *Report) querySummary() table {
	t := table{title: queriesTitle, caption: queriesCaption,
		header: []string{"workload", "instances", imdgoName, otterName}}
	for _, w := range queryWorkloads {
		for _, name := range r.cases(w.prefix) {
			t.addMeasured([]string{w.title, strings.TrimPrefix(name, w.prefix)},
				r.formatMedian(name, imdgoName, Queries), r.formatMedian(name, otterName, Queries))
		}
	}
	return t
}

func (r *Report) incidentSummary() table {
	t := table{title: incidentsTitle, caption: incidentsCaption,
		header: []string{"incident", "extra queries: imdgo", otterName, "peak per second: imdgo", otterName,
			"wrong reads: imdgo", otterName}}
	for _, name := range r.cases("incident/") {
		t.addMeasured([]string{IncidentLabels[name]},
			r.formatExtraQueries(name, imdgoName), r.formatExtraQueries(name, otterName),
			r.formatMedian(name, imdgoName, PeakQueries), r.formatMedian(name, otterName, PeakQueries),
			r.formatMedian(name, imdgoName, WrongReads), r.formatMedian(name, otterName, WrongReads))
	}
	return t
}

func (r *Report) callSummary() table {
	t := table{
		title: "Calls on a single node",
		caption: "The first four rows are hits, among 10,000 structs in a small cache and 500,000 in the " +
			"others. A miss excludes its query. Times are on one CPU, and include garbage collection. otter uses " +
			"its coarse clock.",
		header: []string{"", "time: imdgo", otterName, "heap: imdgo", otterName},
	}
	for _, workload := range slices.Concat(hitWorkloads, []string{"single/set", "single/miss"}) {
		name := workload + "/1"
		t.addMeasured([]string{CallLabels[workload]},
			r.formatMedian(name, imdgoName, Time), r.formatMedian(name, referenceCache, Time),
			r.formatMedian(name, imdgoName, LiveHeap), r.formatMedian(name, referenceCache, LiveHeap))
	}
	return t
}

func (r *Report) writeSummary() table {
	t := table{
		title: "Writes",
		caption: "Each call writes 100 bytes without a TTL, to three nodes over unencrypted loopback. etcd runs " +
			"without fsync, and the others in memory. Of the Redis rows, only redis-wait waits for a replica.",
		header: []string{"system", "p50 of one caller: on the leader", "on another instance",
			"per second with 512 callers: on the leader", "on another instance"},
	}
	for _, system := range r.systems("set/leader/1") {
		t.addMeasured([]string{system},
			r.formatMedian("set/leader/1", system, P50), r.formatMedian("set/follower/1", system, P50),
			r.formatMedian("set/leader/512", system, PerSecond), r.formatMedian("set/follower/512", system, PerSecond))
	}
	return t
}

func (r *Report) failoverSummary() table {
	systems := []string{imdgoName, "etcd", "nats"}
	t := table{title: "Failover", caption: "The time until writes resume, with each system's default timeouts.",
		header: slices.Concat([]string{"the leader is"}, systems)}
	for _, name := range r.cases("failover/") {
		var figures []string
		for _, system := range systems {
			figures = append(figures, r.formatMedian(name, system, Time))
		}
		t.addMeasured([]string{failureLabels[strings.TrimPrefix(name, "failover/")]}, figures...)
	}
	return t
}
