package report

import (
	"cmp"
	"fmt"
	"strings"
)

const notMeasured = "(not measured)"

// Summary returns the short table for the project's README.
func Summary(r *Report) string {
	of := func(name, system string, m Metric) string {
		return cmp.Or(r.formatMedian(name, system, m), notMeasured)
	}
	write := func(where, name string) []string {
		return []string{"Write " + where, of(name, imdgoName, P50),
			"Redis: " + of(name, "redis", P50) + "; with `WAIT 1`: " + of(name, "redis-wait", P50)}
	}
	t := table{header: []string{"Median", "imdgo", "For comparison"}, rows: [][]string{
		{"Read of a struct from a full cache, Zipf keys", of("zipf/full/1", imdgoName, Time),
			"otter: " + of("zipf/full/1", "otter", Time)},
		write("on the leader", "set/leader/1"),
		write("on a follower", "set/follower/1"),
		{"Failover after `kill -9` of the leader", of("failover/idle", imdgoName, Time), ""},
		{"Failover after the loss of the leader's host", of("failover/cut", imdgoName, Time), ""},
	}}
	var b strings.Builder
	t.markdown(&b)
	fmt.Fprintf(&b, "\nMeasured on one machine (%s, %d cores) at commit %s.\n", r.Machine.CPU, r.Machine.Cores,
		r.Versions["github.com/inelpandzic/imdgo"])
	return b.String()
}
