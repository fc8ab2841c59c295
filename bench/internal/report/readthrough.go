package report

import (
	"fmt"
	"strings"
)

// readThroughReference is the cache to which the results of the service with a database are related.
const readThroughReference = "otter"

// simulationLabels maps the workload in the name of a simulated case to its label.
var simulationLabels = map[string]string{"zipf": "Zipf", "hits": "90 % hits"}

func (r *Report) readThroughTable() table {
	t := table{
		title: "A service with a database",
		caption: "Three processes serve HTTP requests for 20,000 rows (Zipf 1.01) with a TTL of 2 s; 1 % are " +
			"updates. redis and rueidis share one server. Ratios to " + readThroughReference + " are in parentheses. " +
			"Stale reads are those of all rounds.",
		header: []string{"query", "", "mean read", "p99", "queries per 1,000 reads", "CPU per request", "stale reads",
			"a query took"},
	}
	for _, name := range r.cases("readthrough/") {
		for _, cache := range r.systems(name) {
			row := []string{queryLabel(name), cache}
			for _, m := range []Metric{Mean, P99, QueriesPerRead, CPUPerOp} {
				row = append(row, r.formatWithRatio(name, cache, m))
			}
			row = append(row, r.formatStaleReads(name, cache))
			t.rows = append(t.rows, r.row(row, name, cache, QueryTime))
		}
	}
	return t
}

func (r *Report) simulationTable() table {
	t := table{
		title: "A service with a database, in virtual time",
		caption: "Three instances receive 3,000 requests per second for 4 s; 1 % are updates. A round trip between " +
			"them takes 0.5 ms. Ratios to " + readThroughReference + " are in parentheses.",
		header: []string{"reads", "query", "", "mean read", "p99", "queries per 1,000 reads", "stale reads",
			"messages per request", "round trips of a miss on a follower"},
	}
	for _, name := range r.cases("simulated/") {
		workload := simulationLabels[strings.Split(name, "/")[1]]
		for _, cache := range r.systems(name) {
			row := []string{workload, queryLabel(name), cache}
			for _, m := range []Metric{Mean, P99, QueriesPerRead} {
				row = append(row, r.formatWithRatio(name, cache, m))
			}
			row = append(row, r.formatStaleReads(name, cache))
			t.rows = append(t.rows, r.row(row, name, cache, Messages, RoundTrips))
		}
	}
	return t
}

// queryLabel returns the database's time per query, with which the name of a case ends.
func queryLabel(name string) string {
	query := name[strings.LastIndex(name, "/")+1:]
	return strings.TrimSuffix(query, "ms") + " ms"
}

// formatWithRatio returns the formatted median, followed by its ratio to readThroughReference if there is one.
func (r *Report) formatWithRatio(name, cache string, m Metric) string {
	median := r.formatMedian(name, cache, m)
	ratio := r.formatRatio(name, cache, readThroughReference, m)
	if ratio == "" || cache == readThroughReference {
		return median
	}
	return fmt.Sprintf("%s (%s)", median, ratio)
}

// formatStaleReads returns the total of all rounds, because a median would hide a rare stale read. It returns "" if
// nothing was measured.
func (r *Report) formatStaleReads(name, cache string) string {
	stale := r.find(name, cache, StaleReads)
	reads := r.find(name, cache, Reads)
	if stale == nil || reads == nil {
		return ""
	}
	return formatInt(stale.total()) + " of " + formatInt(reads.total())
}

// total returns the sum of all rounds.
func (f *Result) total() (sum float64) {
	for _, v := range f.Values {
		sum += v
	}
	return sum
}
