package report

import "strings"

// queryWorkload describes one workload of the benchmark that counts database queries.
type queryWorkload struct {
	prefix string // the case name without its last element, the number of instances
	title  string
}

var queryWorkloads = []queryWorkload{
	{"queries/expiry/", "Entries expire"},
	{"queries/restart/", "Rolling restart of one release"},
	{"queries/memory/", "The data does not fit"},
}

const (
	queriesTitle   = "Database queries per 1,000 requests"
	queriesCaption = "Each request reads one key (Zipf 0.9) on a random instance, " +
		"at 1,000 requests per second in total."
)

func (r *Report) queriesTable() table {
	t := table{title: queriesTitle, caption: queriesCaption, header: []string{"workload", "instances", "", "queries"}}
	for _, w := range queryWorkloads {
		for _, name := range r.cases(w.prefix) {
			for _, cache := range r.systems(name) {
				t.rows = append(t.rows,
					r.row([]string{w.title, strings.TrimPrefix(name, w.prefix), cache}, name, cache, Queries))
			}
		}
	}
	return t
}
