package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

const notMeasured = "(not measured)"

// Summary returns the short tables for the project's README.
func Summary(r *Report) string {
	s := &summary{report: r}
	var b strings.Builder
	for _, t := range []table{s.serviceTable(), s.operationsTable()} {
		t.markdown(&b)
		b.WriteString("\n")
	}
	fmt.Fprintf(&b, "Medians of %s rounds on one machine (%s, %d cores) at commit %s. Stale reads are totals.\n",
		s.formatRounds(), r.Machine.CPU, r.Machine.Cores, r.Versions["github.com/inelpandzic/imdgo"])
	return b.String()
}

// summary builds the tables of [Summary].
type summary struct {
	report *Report
	rounds []int // the number of rounds behind each median in the tables
}

func (s *summary) serviceTable() table {
	caches := []struct{ name, label string }{
		{imdgoName, imdgoName},
		{"otter", "otter per instance"},
		{"redis", "Redis"},
	}
	t := table{header: []string{"query time", "cache", "stale reads", "queries per 1,000 reads", "mean read", "p99",
		"CPU per request"}}
	for _, name := range s.report.cases("readthrough/") {
		for _, cache := range caches {
			stale := cmp.Or(s.report.formatStaleReads(name, cache.name), notMeasured)
			row := []string{queryLabel(name), cache.label, stale}
			for _, m := range []Metric{QueriesPerRead, Mean, P99, CPUPerOp} {
				row = append(row, s.median(name, cache.name, m))
			}
			t.rows = append(t.rows, row)
		}
	}
	return t
}

func (s *summary) operationsTable() table {
	hit := func(label, name, redis string) []string {
		return []string{label, s.median(name, imdgoName, Time), s.median(name, referenceCache, Time), redis}
	}
	write := func(label, name string) []string {
		return []string{label, s.median(name, imdgoName, P50), "", s.median(name, "redis", P50)}
	}
	failover := func(label, name string) []string {
		return []string{label, s.median(name, imdgoName, Time), "", ""} // Redis runs without Sentinel
	}
	return table{header: []string{"operation", "imdgo", "otter", "Redis"}, rows: [][]string{
		hit("A `Get` hit among 10,000 entries", "zipf/small/1", s.median("get/leader/1", "redis", P50)),
		hit("A `Get` hit in a full cache of 500,000 entries", "zipf/full/1", ""),
		write("A `Set` on the leader of three instances", "set/leader/1"),
		write("A `Set` on another instance", "set/follower/1"),
		failover("Failover after `kill -9` of the leader", "failover/idle"),
		failover("Failover after the loss of its host", "failover/cut"),
	}}
}

// median returns the formatted median, and records its number of rounds.
func (s *summary) median(name, system string, m Metric) string {
	f := s.report.find(name, system, m)
	if f == nil {
		return notMeasured
	}
	s.rounds = append(s.rounds, len(f.Values))
	return m.Format(f.Median)
}

// formatRounds returns the recorded number of rounds, or their range if they differ.
func (s *summary) formatRounds() string {
	if len(s.rounds) == 0 {
		return "0"
	}
	fewest := slices.Min(s.rounds)
	most := slices.Max(s.rounds)
	if fewest == most {
		return fmt.Sprint(most)
	}
	return fmt.Sprintf("%d to %d", fewest, most)
}
