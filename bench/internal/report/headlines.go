package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/inelpandzic/imdgo/internal/testutil/markdown"
)

// HeadlineBlock holds the figures of the project's README.
const HeadlineBlock Block = "<!-- headline results: written by the benchmark -->"

const notMeasured = "(not measured)"

// Headlines returns the text of [HeadlineBlock], from the reports behind [ServiceBlock] and [MainBlock].
func Headlines(service, main *Report) string {
	r := &Report{Results: slices.Concat(service.Results, main.Results)}
	machines := slices.Compact([]string{service.Machine.brief(), main.Machine.brief()})
	var b strings.Builder
	r.headlineTable().markdown(&b)
	fmt.Fprintf(&b, "\nEach comparison ran on one machine (%s). In our %d workloads, imdgo also makes %s fewer "+
		"queries than a local cache with Redis pub/sub.\n", strings.Join(machines, " or "), len(databaseWorkloads),
		r.formatSavedQueries())
	return markdown.Wrap(b.String())
}

// headlineTable compares imdgo with otter. Calls are compared with referenceCache, otter's faster setting.
func (r *Report) headlineTable() table {
	hotRows := databaseWorkloads[0].name
	t := table{header: []string{"", imdgoName, "otter, not kept in sync"}}
	add := func(label, ours, theirs string) {
		t.rows = append(t.rows, []string{label, cmp.Or(ours, notMeasured), cmp.Or(theirs, notMeasured)})
	}
	addMedians := func(label, name, otter string, m Metric) {
		add(label, r.formatMedian(name, imdgoName, m), r.formatMedian(name, otter, m))
	}
	addMedians("A hit in a small cache", "zipf/small/1", referenceCache, Time)
	add("Stale reads per 1,000, if the most popular rows keep changing",
		r.formatStalePerThousand(hotRows, imdgoName), r.formatStalePerThousand(hotRows, "otter"))
	addMedians("Queries per 1,000 reads as entries expire, on ten instances", "queries/expiry/10", "otter", Queries)
	add("Extra queries for a rolling restart of five instances, with `Close`",
		r.formatExtraQueries("incident/rollout", imdgoName), r.formatExtraQueries("incident/rollout", "otter"))
	add("A hit in a large, full cache", r.formatFullHits(imdgoName), r.formatFullHits(referenceCache))
	addMedians("A miss on a single instance, without its query", "single/miss/1", referenceCache, Time)
	addMedians("A `Set` on a single instance", "single/set/1", referenceCache, Time)
	add("A `Set` on three instances, over unencrypted loopback",
		r.formatMedian("set/follower/1", imdgoName, P50), r.formatMedian("single/set/1", referenceCache, Time))
	addMedians("An HTTP request that updates a row and invalidates it", hotRows, "otter", UpdateTime)
	addMedians("The heap of a large cache that has room to spare", "uniform/partial/1", referenceCache, LiveHeap)
	return t
}

// formatStalePerThousand returns the stale reads per 1,000 reads, or "" if they were not measured. It shows "0" only
// if no read was stale.
func (r *Report) formatStalePerThousand(name, cache string) string {
	stale, ok := r.stalePerThousand(name, cache)
	if !ok {
		return ""
	}
	return countOrZero(stale)
}

// formatFullHits returns the times of a hit in a full cache with and without popular keys, or "" unless both were
// measured.
func (r *Report) formatFullHits(cache string) string {
	zipf, hasZipf := r.Lookup("zipf/full/1", cache, Time)
	uniform, hasUniform := r.Lookup("uniform/full/1", cache, Time)
	if !hasZipf || !hasUniform {
		return ""
	}
	return Duration(min(zipf, uniform)) + " to " + Duration(max(zipf, uniform))
}

// formatSavedQueries returns the share of pub/sub's queries that imdgo saves, as a range over all workloads.
func (r *Report) formatSavedQueries() string {
	var shares []float64
	for _, w := range databaseWorkloads {
		ours, hasOurs := r.Lookup(w.name, imdgoName, QueriesPerRead)
		theirs, hasTheirs := r.Lookup(w.name, pubSubName, QueriesPerRead)
		if !hasOurs || !hasTheirs {
			return notMeasured
		}
		shares = append(shares, 100-100*ours/theirs)
	}
	return fmt.Sprintf("%.0f to %.0f %%", slices.Min(shares), slices.Max(shares))
}
