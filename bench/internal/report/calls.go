package report

import (
	"fmt"
	"strings"
)

// CallLabels describes each workload that calls a cache in one process.
var CallLabels = map[string]string{
	"local":           "512 hot structs",
	"zipf/small":      "small, Zipf",
	"zipf/load":       "small, Zipf, a hit of GetOrLoad",
	"zipf/full":       "full, Zipf",
	"uniform/full":    "full, uniform",
	"uniform/partial": "partly full, uniform",
	"single/set":      "Set",
	"single/miss":     "a miss of GetOrLoad",
}

// hitWorkloads are the published workloads in which every call is a hit.
var hitWorkloads = []string{"zipf/small", "zipf/full", "uniform/full", "uniform/partial"}

// referenceCache is the cache to which the times of calls are related.
const referenceCache = "otter coarse"

func (r *Report) callTables() []table {
	const columns = " Times are per call, over all CPUs, and include garbage collection (GC). Ratios are to " +
		referenceCache + "."
	return []table{
		r.callTable("Reads of hot entries", "rueidis reads from the "+
			"client-side cache of Redis, and does not decode."+columns, "local/"),
		r.callTable("Reads in one process", "Structs of 14 fields and 260 encoded bytes. "+
			"By default, a small cache has 10,000 entries, and the others 500,000. Partly full means 40 %. "+
			"Every read is a hit."+columns, "zipf/", "uniform/"),
		r.callTable("Writes on a single node", "The structs of the small cache. A miss stores a new key in a full "+
			"cache; its load function returns immediately."+columns, "single/"),
	}
}

// callTable returns the table of the in-process workloads with the given prefixes.
func (r *Report) callTable(title, caption string, prefixes ...string) table {
	t := table{title: title, caption: caption,
		header: []string{"", "", "1 CPU", "ratio", "2 CPUs", "ratio", "GC, 1 CPU", "allocations", "the cache's heap"}}
	for _, prefix := range prefixes {
		for _, one := range r.cases(prefix) {
			workload, ok := strings.CutSuffix(one, "/1")
			if !ok {
				continue
			}
			two := workload + "/2"
			for _, cache := range r.systems(one) {
				t.rows = append(t.rows, []string{CallLabels[workload], cache,
					r.formatRange(one, cache, Time), r.formatRatio(one, cache, referenceCache, Time),
					r.formatRange(two, cache, Time), r.formatRatio(two, cache, referenceCache, Time),
					r.formatMedian(one, cache, CollectorPerOp), r.formatMedian(one, cache, Allocs),
					r.formatMedian(one, cache, LiveHeap)})
			}
		}
	}
	return t
}

// formatRatio returns the median ratio of a cache's metric to that of another cache in the same round, which
// cancels slow changes of the machine's speed. It returns "" unless both were measured.
func (r *Report) formatRatio(name, cache, other string, m Metric) string {
	f := r.find(name, cache, m)
	reference := r.find(name, other, m)
	if f == nil || reference == nil {
		return ""
	}
	var ratios []float64
	for round := range min(len(f.Values), len(reference.Values)) {
		ratios = append(ratios, f.Values[round]/reference.Values[round])
	}
	return fmt.Sprintf("%.2f", Median(ratios))
}
