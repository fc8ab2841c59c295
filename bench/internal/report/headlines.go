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

// Headlines returns the text of [HeadlineBlock], from the reports behind [ServiceBlock], [QueryBlock] and [MainBlock].
func Headlines(reports ...*Report) string {
	r := new(Report)
	var machines []string
	for _, part := range reports {
		r.Results = append(r.Results, part.Results...)
		machines = append(machines, part.Machine.brief())
	}
	slices.Sort(machines)
	var b strings.Builder
	r.headlineTable().markdown(&b)
	for _, paragraph := range []string{r.describeOtherWorkloads(), r.describeIncidents(), r.describeCalls()} {
		fmt.Fprintf(&b, "\n%s\n", paragraph)
	}
	fmt.Fprintf(&b, "\nEach comparison ran on one machine (%s).\n", strings.Join(slices.Compact(machines), " or "))
	return markdown.Wrap(b.String())
}

// headlineTable compares whole requests, all of one workload.
func (r *Report) headlineTable() table {
	t := table{header: []string{"", imdgoName, "otter", "otter with Redis pub/sub"}}
	add := func(label string, cell func(cache string) string) {
		row := []string{label}
		for _, cache := range []string{imdgoName, otterName, pubSubName} {
			row = append(row, cmp.Or(cell(cache), notMeasured))
		}
		t.rows = append(t.rows, row)
	}
	add("Stale reads", func(cache string) string { return r.formatStaleReads(hotWorkload, cache) })
	add("Queries per 1,000 reads", r.medians(hotWorkload, QueriesPerRead, Count))
	add("A request that reads", r.medians(hotWorkload, Mean, milliseconds))
	add("A request that updates", r.medians(hotWorkload, UpdateTime, milliseconds))
	add("CPU time per request", r.medians(hotWorkload, CPUPerOp, milliseconds))
	return t
}

func (r *Report) describeOtherWorkloads() string {
	return sentences("That is a local cache's worst case. In our other workloads, hardly any read follows an update. "+
		"There imdgo makes %s fewer queries than either, and takes %s more CPU time. A request that reads takes %s "+
		"of their time.",
		r.formatPercentages(QueriesPerRead, func(ratio float64) float64 { return 1 - ratio }),
		r.formatPercentages(CPUPerOp, func(ratio float64) float64 { return ratio - 1 }),
		r.formatPercentages(Mean, func(ratio float64) float64 { return ratio }))
}

func (r *Report) describeIncidents() string {
	const deploy, loop = "incident/deploy", "incident/loop"
	return sentences("On five instances with 2,000 keys, a deploy costs imdgo %s extra queries, and otter %s. But if "+
		"the deploy fixes a query, imdgo serves the old release's values until a minute after the rollout: %s wrong "+
		"reads, against otter's %s. A crash loop costs imdgo %s extra queries in 20 minutes, and otter %s.",
		r.formatExtraQueries(deploy, imdgoName), r.formatExtraQueries(deploy, otterName),
		r.formatMedian(deploy, imdgoName, WrongReads), r.formatMedian(deploy, otterName, WrongReads),
		r.formatExtraQueries(loop, imdgoName), r.formatExtraQueries(loop, otterName))
}

// describeCalls compares imdgo with referenceCache, otter's faster setting.
func (r *Report) describeCalls() string {
	const roomy = "uniform/partial/1"
	return sentences("A hit takes %s, and otter's %s. A `Set` takes %s on three instances over unencrypted "+
		"loopback, and otter's %s. A large cache with room to spare takes %s of heap, and otter %s.",
		r.formatHits(imdgoName), r.formatHits(referenceCache),
		r.formatMedian("set/follower/1", imdgoName, P50), r.formatMedian("single/set/1", referenceCache, Time),
		r.formatMedian(roomy, imdgoName, LiveHeap), r.formatMedian(roomy, referenceCache, LiveHeap))
}

// sentences puts figures into format, and marks those that are empty as not measured.
func sentences(format string, figures ...string) string {
	var args []any
	for _, figure := range figures {
		args = append(args, cmp.Or(figure, notMeasured))
	}
	return fmt.Sprintf(format, args...)
}

// formatHits returns the range of the times of a hit in all hitWorkloads, or "" unless all were measured.
func (r *Report) formatHits(cache string) string {
	var times []float64
	for _, workload := range hitWorkloads {
		ns, ok := r.Lookup(workload+"/1", cache, Time)
		if !ok {
			return ""
		}
		times = append(times, ns)
	}
	return Duration(slices.Min(times)) + " to " + Duration(slices.Max(times))
}

// formatPercentages compares imdgo's metric with that of otter, with and without pub/sub, in each workload with
// uniform updates. It returns the range of the shares that it derives from the ratios, or "" unless all were measured.
func (r *Report) formatPercentages(m Metric, share func(ratio float64) float64) string {
	var percentages []float64
	for _, w := range databaseWorkloads {
		if w.hasHotUpdates {
			continue
		}
		for _, cache := range []string{otterName, pubSubName} {
			ours, hasOurs := r.Lookup(w.name, imdgoName, m)
			theirs, hasTheirs := r.Lookup(w.name, cache, m)
			if !hasOurs || !hasTheirs {
				return ""
			}
			percentages = append(percentages, 100*share(ours/theirs))
		}
	}
	return fmt.Sprintf("%.0f to %.0f %%", slices.Min(percentages), slices.Max(percentages))
}
