package report

import (
	"cmp"
	"fmt"
	"strings"
)

const notMeasured = "(not measured)"

// Summary returns the short tables for the project's README.
func Summary(r *Report) string {
	of := func(name, system string, m Metric) string {
		return cmp.Or(r.formatMedian(name, system, m), notMeasured)
	}
	read := func(label, name string) []string {
		return []string{label, of(name, imdgoName, Time), of(name, referenceCache, Time),
			of("get/leader/1", "redis", P50)}
	}
	reads := table{header: []string{"Read of a struct, Zipf keys", "imdgo", "otter", "Redis `GET`"}, rows: [][]string{
		read("Small cache: 10,000 entries", "zipf/small/1"),
		read("Full cache: 500,000 entries", "zipf/full/1"),
	}}

	row := func(label, name string, m Metric) []string {
		return []string{label, of(name, imdgoName, m), of(name, "etcd", m), of(name, "nats", m)}
	}
	write := func(label, name string) []string {
		return append(row(label, name, P50), of(name, "redis", P50), of(name, "redis-wait", P50))
	}
	failover := func(label, name string) []string {
		return append(row(label, name, Time), "", "") // Redis runs without Sentinel
	}
	const busy = "set/leader/512"
	redisRate := of(busy, "redis", PerSecond) + "; pipelined: " + of(busy, "redis-pipelined", PerSecond)
	header := []string{"Three nodes", "imdgo", "etcd", "NATS KV", "Redis", "Redis, `WAIT 1`"}
	rates := row("Writes per second on the leader, 512 callers", busy, PerSecond)
	cluster := table{header: header, rows: [][]string{
		append(rates, redisRate, of(busy, "redis-wait", PerSecond)),
		write("A lone write on the leader", "set/leader/1"),
		write("A lone write on a follower", "set/follower/1"),
		failover("Failover after `kill -9` of the leader", "failover/idle"),
		failover("Failover after the loss of its host", "failover/cut"),
	}}

	var b strings.Builder
	service := r.readThroughSummary()
	if len(service.rows) > 0 {
		service.markdown(&b)
		b.WriteString("\n")
	}
	reads.markdown(&b)
	b.WriteString("\n")
	cluster.markdown(&b)
	fmt.Fprintf(&b, "\nMedians on one machine (%s, %d cores) at commit %s.\n", r.Machine.CPU, r.Machine.Cores,
		r.Versions["github.com/inelpandzic/imdgo"])
	return b.String()
}
