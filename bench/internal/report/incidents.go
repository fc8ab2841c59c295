package report

// Undisturbed is the case with which the incidents are compared.
const Undisturbed = "incident/none"

// IncidentLabels describes each case that counts the database queries after instances stop.
var IncidentLabels = map[string]string{
	Undisturbed:         "None",
	"incident/rollout":  "A restart with `Close`",
	"incident/unclosed": "A restart without `Close`",
	"incident/deploy":   "A deploy that fixes a query",
	"incident/canary":   "A faulty canary, and its rollback",
	"incident/crash":    "A crash",
	"incident/loop":     "A pod in a crash loop",
	"incident/dead":     "A dead member",
	"incident/datadir":  "A dead member with a data directory",
}

const (
	incidentsTitle   = "Database queries after an incident"
	incidentsCaption = "Five instances serve 200 requests per second for 20 minutes: 240,000 reads of 2,000 keys " +
		"(Zipf 0.9), with a TTL of an hour. Extra queries are those beyond the same cache's without an incident. " +
		"A wrong read returns a value that a faulty release has loaded."
)

func (r *Report) incidentTable() table {
	t := table{
		title:   incidentsTitle,
		caption: incidentsCaption,
		header:  []string{"incident", "", "queries", "extra", "peak per second", "wrong reads"},
	}
	for _, name := range r.cases("incident/") {
		for _, cache := range r.systems(name) {
			t.rows = append(t.rows, []string{IncidentLabels[name], cache, r.formatMedian(name, cache, TotalQueries),
				r.formatExtraQueries(name, cache), r.formatMedian(name, cache, PeakQueries),
				r.formatMedian(name, cache, WrongReads)})
		}
	}
	return t
}

// formatExtraQueries returns the difference to the case Undisturbed, or "" unless both were measured.
func (r *Report) formatExtraQueries(name, cache string) string {
	total := r.find(name, cache, TotalQueries)
	usual := r.find(Undisturbed, cache, TotalQueries)
	if total == nil || usual == nil || total == usual {
		return ""
	}
	extra := total.Median - usual.Median
	if extra < 0 {
		return "-" + formatInt(-extra)
	}
	return formatInt(extra)
}
