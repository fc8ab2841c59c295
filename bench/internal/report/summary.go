package report

import (
	"cmp"
	"fmt"
	"strings"
)

const notMeasured = "(not measured)"

// Summary returns the short table for the project's README.
func Summary(r *Report) string {
	of := func(name, system string, m Metric) string { return cmp.Or(r.words(name, system, m), notMeasured) }
	lone := func(where, name string) []string {
		return []string{"one write " + where, of(name, ours, P50),
			of(name, "redis", P50) + ", with `WAIT 1` " + of(name, "redis-wait", P50), "local only"}
	}
	memory, rolling, longest := notMeasured, notMeasured, notMeasured
	if heap, log := r.find("heap", ours, HeapBytes), r.find("heap", ours, LogBytes); heap != nil {
		memory = HeapBytes.Words(heap.Median-log.Median) + ", with Raft's log " + HeapBytes.Words(heap.Median)
	}
	if r.find("restart/rolling", ours, Requests) != nil {
		rolling = r.failed("restart/rolling") + " requests fail"
	}
	if f := r.find("restart/kill", ours, Max); f != nil {
		longest = Duration(f.Most)
	}
	const many = "set/leader/512"
	t := table{head: []string{"", "imdgo", "Redis", "otter, a local cache"}, rows: [][]string{
		{"read, 512 hot entries", of("local/1", ours, Took),
			of("get/follower/1", "redis", P50) + ", with client-side caching " + of("local/1", "rueidis", Took),
			of("local/1", "otter", Took) + ", with its coarse clock " + of("local/1", "otter coarse", Took)},
		{"read, Zipf keys in a full cache of structs", of("zipf/1", ours, Took), "",
			of("zipf/1", "otter", Took) + ", with its coarse clock " + of("zipf/1", "otter coarse", Took)},
		lone("on the leader", "set/leader/1"),
		lone("on another instance", "set/follower/1"),
		{"writes per second, 512 callers on the leader", of(many, ours, PerSecond),
			of(many, "redis-pipelined", PerSecond) + " with automatic pipelining, " +
				of(many, "redis-wait", PerSecond) + " with `WAIT 1`", "local only"},
		{"rolling restart of an HTTP service", rolling, "", "restarts empty"},
		{"`kill -9` of the leader", "writes pause for " + of("failover/idle", ours, Took) +
			", the longest request takes " + longest, "needs Sentinel", ""},
		{"the leader's host dies", "writes pause for " + of("failover/cut", ours, Took), "needs Sentinel", ""},
		{"memory per entry of 16 + 100 bytes", memory, of("memory", "redis", HeapBytes),
			of("heap", "otter", HeapBytes)},
		{"idle CPU of three nodes, of a core", of("idle", ours, OfACore), of("idle", "redis", OfACore), ""},
	}}
	var b strings.Builder
	t.markdown(&b)
	fmt.Fprintf(&b, "\nThree nodes on one machine (%s, %d cores), commit %s.\n", r.Machine.CPU, r.Machine.Cores,
		r.Versions["github.com/inelpandzic/imdgo"])
	return b.String()
}
