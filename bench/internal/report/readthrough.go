package report

import "slices"

// DatabasePrefix starts the names of the cases of the service with a database.
const DatabasePrefix = "database/"

// A databaseWorkload describes one case of the service with a database.
type databaseWorkload struct {
	name, label string
	// hasHotUpdates is true if updates follow the reads. Otherwise they rarely concern a cached row, so that a broken
	// invalidation would cause no stale read either.
	hasHotUpdates bool
}

// hotWorkload is the one that can show stale reads.
const hotWorkload = DatabasePrefix + "99x1-hot"

// BrokenCache invalidates nothing. It is the control for the counts of stale reads.
const BrokenCache = "imdgo-no-invalidation"

var databaseWorkloads = []databaseWorkload{
	{hotWorkload, "Popular rows change, one read, 1 ms query", true},
	{DatabasePrefix + "90x5", "90 % hits, five reads, 10 ms query", false},
	{DatabasePrefix + "99x5", "99 % hits, five reads, 1 ms query", false},
	{DatabasePrefix + "99x1", "99 % hits, one read, 1 ms query", false},
	{DatabasePrefix + "90x1", "90 % hits, one read, 1 ms query", false},
	{DatabasePrefix + "56x1", "56 % hits, one read, 1 ms query, loopback", false},
}

// chartWorkloads are those that the chart shows.
var chartWorkloads = databaseWorkloads[:2]

// The names of the local caches with and without invalidations through Redis.
const (
	pubSubName = "otter-pubsub"
	otterName  = "otter"
)

// databaseCaches lists the caches that the chart compares, with their labels.
var databaseCaches = []struct{ name, label string }{
	{imdgoName, imdgoName},
	{pubSubName, "otter with pub/sub"},
	{otterName, "otter alone"},
	{"redis", "Redis"},
	{"rueidis", "rueidis"},
}

func (r *Report) latencyTable() table {
	return table{
		title: "A service with a database: latency",
		caption: "Medians of the rounds, and their ranges. The first three columns describe the requests that read. " +
			"The ratio is that of the mean to otter's.",
		header: []string{"workload", "", "mean", "ratio", "p99", "mean of a request that updates", "a query took"},
		rows: r.databaseRows(func(name, cache string) []string {
			return []string{r.formatRange(name, cache, Mean), r.formatRatio(name, cache, otterName, Mean),
				r.formatRange(name, cache, P99), r.formatRange(name, cache, UpdateTime),
				r.formatMedian(name, cache, QueryTime)}
		}),
	}
}

func (r *Report) costTable() table {
	return table{
		title: "A service with a database: stale reads, queries and CPU time",
		caption: "Medians of the rounds, and their ranges. Stale reads are those of all rounds, followed by the " +
			"median and range of one. Only where popular rows change do enough reads follow an update to show them.",
		header: []string{"workload", "", "stale reads", "per round", "queries per 1,000 reads", "CPU per request",
			"the machine was busy"},
		rows: r.databaseRows(func(name, cache string) []string {
			return []string{r.formatStaleReads(name, cache), r.formatRange(name, cache, StaleReads),
				r.formatRange(name, cache, QueriesPerRead), r.formatRange(name, cache, CPUPerOp),
				r.formatRange(name, cache, BusyPercent)}
		}),
	}
}

// databaseRows returns a row for each measured workload and cache, which ends with the given cells.
func (r *Report) databaseRows(cells func(name, cache string) []string) (rows [][]string) {
	for _, w := range databaseWorkloads {
		for _, cache := range r.systems(w.name) {
			rows = append(rows, slices.Concat([]string{w.label, cache}, cells(w.name, cache)))
		}
	}
	return rows
}

// stalePerThousand returns the stale reads per 1,000 reads of all rounds, or false if nothing was measured.
func (r *Report) stalePerThousand(name, cache string) (float64, bool) {
	stale := r.find(name, cache, StaleReads)
	reads := r.find(name, cache, Reads)
	if stale == nil || reads == nil {
		return 0, false
	}
	return 1000 * stale.total() / reads.total(), true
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
