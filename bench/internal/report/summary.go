package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

const notMeasured = "(not measured)"

// Summary returns the table of single operations.
func Summary(r *Report) string {
	s := &summary{report: r}
	return s.format(s.operationsTable(), "Medians") + "\n"
}

// ServiceSummary returns the main results of the service with a database.
func ServiceSummary(r *Report) string {
	s := &summary{report: r}
	text := s.format(s.serviceTable(), "Total stale reads, and medians,")
	idle := cmp.Or(r.formatIdle("imdgo-secret"), notMeasured)
	partitioned := cmp.Or(r.formatIdle("imdgo-partitioned"), notMeasured)
	return fmt.Sprintf("%s The machine was at most %s busy. An idle imdgo instance takes %s of a core, or %s with a "+
		"partitioned map.\n", text, r.formatBusiest(), idle, partitioned)
}

// summary builds a table of the main results.
type summary struct {
	report *Report
	rounds []int // the number of rounds behind each median in the table
}

// format returns t, followed by a sentence on its origin. statistic says what its numbers are.
func (s *summary) format(t table, statistic string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "### %s\n\n", t.title)
	t.markdown(&b)
	r := s.report
	fmt.Fprintf(&b, "\n%s of %s rounds on one machine (%s, %d cores) at commit %s.", statistic, s.formatRounds(),
		r.Machine.CPU, r.Machine.Cores, r.Versions["github.com/inelpandzic/imdgo"])
	return b.String()
}

func (s *summary) serviceTable() table {
	t := table{title: "The service in brief", header: []string{""}}
	for _, cache := range databaseCaches {
		t.header = append(t.header, cache.label)
	}
	addRow := func(label string, cell func(cache string) string) {
		row := []string{label}
		for _, cache := range databaseCaches {
			row = append(row, cell(cache.name))
		}
		t.rows = append(t.rows, row)
	}
	for _, w := range readmeWorkloads {
		addRow("**"+w.label+"**", func(string) string { return "" })
		if reads := s.report.find(w.name, imdgoName, Reads); w.hasHotUpdates && reads != nil {
			addRow("stale reads of "+formatInt(reads.total()), func(cache string) string {
				return s.total(w.name, cache, StaleReads)
			})
		}
		addRow("queries per 1,000 reads", func(cache string) string { return s.median(w.name, cache, QueriesPerRead) })
		for _, row := range []struct {
			label  string
			metric Metric
		}{
			{"mean read, ms", Mean}, {"p99 read, ms", P99}, {"mean update, ms", UpdateTime},
			{"CPU time per request, ms", CPUPerOp},
		} {
			addRow(row.label, func(cache string) string { return s.milliseconds(w.name, cache, row.metric) })
		}
	}
	return t
}

// total returns the sum of all rounds.
func (s *summary) total(name, system string, m Metric) string {
	f := s.report.find(name, system, m)
	if f == nil {
		return notMeasured
	}
	return formatInt(f.total())
}

// milliseconds returns the median of a time, and records its number of rounds.
func (s *summary) milliseconds(name, system string, m Metric) string {
	f := s.report.find(name, system, m)
	if f == nil {
		return notMeasured
	}
	s.rounds = append(s.rounds, len(f.Values))
	return threeDigits(f.Median / 1e6)
}

// formatBusiest returns the machine's highest busy share in any round.
func (r *Report) formatBusiest() string {
	var shares []float64
	for _, f := range r.Results {
		if f.Metric == BusyPercent {
			shares = append(shares, f.Max)
		}
	}
	if len(shares) == 0 {
		return notMeasured
	}
	return BusyPercent.Format(slices.Max(shares))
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
	header := []string{"operation", "imdgo", "otter", "Redis"}
	return table{title: "Single operations in brief", header: header, rows: [][]string{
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
