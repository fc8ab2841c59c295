package report

import "fmt"

// FaultCase is the case in which the processes of the service with a database fail.
const FaultCase = "fault"

// HealingCase observes a writer's death for longer than the TTL, so that every cache stops serving the old values.
const HealingCase = "healing"

var faults = []struct{ name, label string }{
	{FaultCase + "/none", "Nothing fails"},
	{FaultCase + "/writer", "A writer dies between its commit and its invalidation"},
	{FaultCase + "/coordinator", "The leader or Redis crashes, and is back after 5 s"},
	{FaultCase + "/join", "A fourth instance joins"},
}

func (r *Report) faultTable() table {
	t := table{
		title: "A service with a database, during faults",
		caption: "Stale reads are those of all rounds. The other cells are medians, and their ranges. Extra queries " +
			"are those beyond the same cache's in the same round without a fault.",
		header: []string{"fault", "", "stale reads", "an old value was served for", "rounds with one until the end",
			"queries", "extra"},
	}
	t.rows = r.faultRows(func(name, cache string) []string {
		persisting := ""
		if found := r.find(name, cache, StillStale); found != nil {
			persisting = fmt.Sprintf("%.0f of %d", found.total(), len(found.Values))
		}
		return []string{r.formatStaleReads(name, cache), r.formatRange(name, cache, LongestStale), persisting,
			r.formatRange(name, cache, TotalQueries), r.formatRange(name, cache, ExtraQueries)}
	})
	return t
}

func (r *Report) healingTable() table {
	t := table{
		title:   "A lost invalidation, until it heals",
		caption: "One round, in which a writer dies between its commit and its invalidation.",
		header:  []string{"", "stale reads", "an old value was served for", "until the end"},
	}
	for _, cache := range r.systems(HealingCase) {
		persisted := "no"
		if stillStale, _ := r.Lookup(HealingCase, cache, StillStale); stillStale > 0 {
			persisted = "yes"
		}
		t.rows = append(t.rows, []string{cache, r.formatStaleReads(HealingCase, cache),
			r.formatMedian(HealingCase, cache, LongestStale), persisted})
	}
	return t
}

// faultLatencyTable shows whether a cache has avoided stale reads by stalling or failing.
func (r *Report) faultLatencyTable() table {
	return table{
		title:   "A service with a database, during faults: slow and repeated requests",
		caption: "Medians of the rounds, and their ranges.",
		header: []string{"fault", "", "the longest read", "the longest update", "repeated requests",
			"the machine was busy"},
		rows: r.faultRows(func(name, cache string) []string {
			return []string{r.formatRange(name, cache, Max), r.formatRange(name, cache, LongestUpdate),
				r.formatRange(name, cache, Retries), r.formatRange(name, cache, BusyPercent)}
		}),
	}
}

// faultRows returns a row for each fault and cache that was measured.
func (r *Report) faultRows(cells func(name, cache string) []string) (rows [][]string) {
	for _, f := range faults {
		for _, cache := range r.systems(f.name) {
			rows = append(rows, append([]string{f.label, cache}, cells(f.name, cache)...))
		}
	}
	return rows
}
