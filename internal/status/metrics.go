package status

import (
	"math"
	"runtime"
	"time"

	"github.com/inelpandzic/imdgo/internal/config"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/monitor"
)

// Metrics returns all figures of this node.
func (c *Status) Metrics() []monitor.Metric {
	defer panics.Catch(c.Fail)
	g := &gatherer{Status: c, stats: c.Stats(), gauges: c.Node.Gauges()}
	g.nodeMetrics()
	g.cluster()
	g.memory()
	g.writes()
	g.mapMetrics()
	g.network()
	g.partitions()
	return g.all
}

// gatherer collects metrics.
type gatherer struct {
	*Status
	stats  Stats
	gauges node.Gauges
	all    []monitor.Metric
}

func (g *gatherer) add(t monitor.MetricType, name, help string, samples ...monitor.Sample) {
	if len(samples) > 0 {
		g.all = append(g.all, monitor.Metric{Name: "imdgo_" + name, Help: help, Type: t, Samples: samples})
	}
}

func (g *gatherer) gauge(name, help string, value float64) {
	g.add(monitor.Gauge, name, help, monitor.Sample{Value: value})
}

func (g *gatherer) counter(name, help string, value uint64) {
	g.add(monitor.Counter, name, help, monitor.Sample{Value: float64(value)})
}

// sample returns a value with labels, whose names and values come in turn.
func sample(value float64, labels ...string) monitor.Sample {
	return monitor.Sample{Value: value, Labels: labeled(labels)}
}

func labeled(pairs []string) (labels []monitor.Label) {
	for i := 0; i < len(pairs); i += 2 {
		labels = append(labels, monitor.Label{Name: pairs[i], Value: pairs[i+1]})
	}
	return labels
}

func distribution(d metrics.Distribution, labels ...string) monitor.Sample {
	s, count := monitor.Sample{Value: d.Sum, Labels: labeled(labels)}, uint64(0)
	for i, n := range d.Counts {
		count += n
		bound := math.Inf(1)
		if i < len(d.Bounds) {
			bound = d.Bounds[i]
		}
		s.Buckets = append(s.Buckets, monitor.Bucket{UpperBound: bound, Count: count})
	}
	return s
}

func flag(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func (g *gatherer) nodeMetrics() {
	g.add(monitor.Gauge, "build_info", "The release of imdgo and of Go. The value is always 1.",
		sample(1, "go_version", runtime.Version(), "version", config.Release()))
	g.gauge("readable", "1 if this node can serve local reads, see Cache.Readable.", flag(g.Readable() == nil))
	var roles []monitor.Sample
	for r := monitor.RoleJoining; r <= monitor.RoleClosed; r++ {
		roles = append(roles, sample(flag(g.stats.Role == r), "role", r.String()))
	}
	g.add(monitor.Gauge, "role", "1 for the present role of this node, 0 for the others.", roles...)
	g.gauge("raft_term", "The term of Raft.", float64(g.stats.Term))
	g.gauge("raft_applied_index", "The last log entry that this node has applied.", float64(g.stats.AppliedIndex))
	g.gauge("raft_commit_index", "The last log entry that this node knows to be committed.",
		float64(g.gauges.Committed))
	g.gauge("leader_contact_age_seconds", "The time since this node has heard from the leader. 0 on the leader.",
		g.gauges.Silent.Seconds())
	g.gauge("writes_in_flight", "Writes on this node that wait for their outcome.", float64(g.gauges.Waiting))
	g.gauge("proposer_pending_operations", "Writes that wait for the next log entry of this leader.",
		float64(g.gauges.Queued))
	g.gauge("raft_log_limit_bytes", "The size at which Raft's log is trimmed.", float64(g.gauges.LogLimit))
}

func (g *gatherer) cluster() {
	rows := g.Status.Node.Members().Rows
	voters, _ := countVoters(rows)
	unreachable, behind := 0, uint64(0)
	for _, row := range rows {
		if row.Error != "" {
			unreachable++
		}
		if row.NodeID == g.stats.NodeID {
			behind = row.LagEntries
		}
	}
	g.add(monitor.Gauge, "members",
		"The members of the cluster. Unreachable members also count as voters or non-voters.",
		sample(float64(voters), "kind", "voter"), sample(float64(len(rows)-voters), "kind", "non-voter"))
	g.gauge("unreachable_members", "Number of unreachable cluster members.", float64(unreachable))
	g.gauge("has_leader", "1 if this node knows a leader.", flag(g.stats.Leader != ""))
	g.gauge("quorum_lost", "1 if there can be no leader, because too many voters are missing.",
		flag(!g.stats.QuorumLost.IsZero()))
	g.counter("leader_changes_total", "Changes of the leader that this node has seen.", g.gauges.LeaderChanges)
	g.gauge("raft_lag_entries", "Log entries that the leader has, and this node has not stored yet.", float64(behind))
	g.counter("entries_lost_total", "Entries that this node has dropped, because the cluster had lost newer ones.",
		g.gauges.LostEntries)
	g.gauge("clock_offset_seconds", "By how much the wall clock of this node is ahead of the leader's.",
		g.Status.Node.Members().Row(g.stats.NodeID).ClockOffset.Seconds())
	g.gauge("problems", "The number of problems in the cluster, see Cluster.Problems.",
		float64(len(g.Problems())))
}

func (g *gatherer) memory() {
	g.gauge("memory_used_bytes", "The memory of everything that the cache keeps.", float64(g.stats.UsedBytes))
	g.gauge("memory_budget_bytes", "The limit for imdgo_memory_used_bytes.", float64(g.stats.BudgetBytes))
	g.gauge("memory_decoded_bytes", "The estimated size of decoded values, a part of imdgo_memory_used_bytes.",
		float64(g.stats.DecodedBytes))
	g.gauge("raft_log_bytes",
		"The size of Raft's log. Without a data directory, it is a part of imdgo_memory_used_bytes.",
		float64(g.stats.LogBytes))
	g.add(monitor.Histogram, "expiry_lag_seconds", "The time from the deadlines of entries to their removal.",
		distribution(g.measure.ExpiryLag.Read()))
}

func (g *gatherer) writes() {
	m := g.measure
	g.add(monitor.Histogram, "write_duration_seconds",
		"The time of writes on this node, by the place of the leader. All writes of a batch count with the time of "+
			"the first one.",
		distribution(m.Leading.Read(), "via", "leader"), distribution(m.Following.Read(), "via", "follower"))
	reasons := []string{
		kv.FailedNoLeader:       "no_leader",
		kv.FailedTimeout:        "timeout",
		kv.FailedUnknownOutcome: "unknown_outcome",
		kv.FailedFull:           "full",
		kv.FailedTooLarge:       "too_large",
		kv.FailedMismatch:       "mismatch",
		kv.FailedOther:          "other",
	}
	var failed []monitor.Sample
	for i, reason := range reasons {
		failed = append(failed, sample(float64(g.Usages.Failed[i].Load()), "reason", reason))
	}
	g.add(monitor.Counter, "write_errors_total", "Writes on this node that have failed.", failed...)
	g.counter("load_store_errors_total", "Values that GetOrLoad has loaded and could not store.", g.stats.LoadStoreErrors)
	marks := m.Marks.Read()
	g.add(monitor.Counter, "read_barriers_total", "Round trips of linearizable reads.",
		sample(float64(marks.Count()), "result", "ok"), sample(float64(m.FailedMarks.Load()), "result", "error"))
	g.add(monitor.Histogram, "read_barrier_duration_seconds", "The time of these round trips.", distribution(marks))
	g.add(monitor.Histogram, "proposer_batch_operations", "Operations in the log entries of this leader.",
		distribution(m.Operations.Read()))
	g.add(monitor.Histogram, "proposer_queue_length",
		"Operations that waited for this leader when it proposed a log entry.", distribution(m.Queues.Read()))
	g.add(monitor.Histogram, "proposer_batch_bytes", "The sizes of these log entries.", distribution(m.Bytes.Read()))
	g.add(monitor.Histogram, "raft_commit_duration_seconds", "The time until this leader has applied its log entries.",
		distribution(m.Commits.Read()))
	g.add(monitor.Histogram, "raft_apply_duration_seconds", "The time in which this node applies log entries.",
		distribution(m.Applies.Read()))
	g.add(monitor.Counter, "write_throttle_seconds_total",
		"The time for which writes have waited for room in the log, or for a snapshot on disk.",
		sample(time.Duration(m.LogFull.Load()).Seconds(), "reason", "log"),
		sample(time.Duration(m.SnapshotWritten.Load()).Seconds(), "reason", "snapshot"))
	if g.Config.DataDir != "" {
		g.add(monitor.Histogram, "disk_sync_duration_seconds", "The time in which log entries are written to disk.",
			distribution(m.Syncs.Read()))
	}
}

func (g *gatherer) network() {
	sent, received := &g.measure.Sent, &g.measure.Received
	g.add(monitor.Counter, "snapshot_transfers_total", "Transfers of the whole state of a group between two nodes.",
		sample(float64(received.Finished.Load()), "direction", "in", "result", "ok"),
		sample(float64(received.Failed.Load()), "direction", "in", "result", "error"),
		sample(float64(sent.Finished.Load()), "direction", "out", "result", "ok"),
		sample(float64(sent.Failed.Load()), "direction", "out", "result", "error"))
	g.add(monitor.Counter, "snapshot_transfer_bytes_total", "The size of these transfers.",
		sample(float64(received.Bytes.Load()), "direction", "in"),
		sample(float64(sent.Bytes.Load()), "direction", "out"))
	g.add(monitor.Histogram, "snapshot_transfer_duration_seconds", "The time of these transfers.",
		distribution(received.Took.Read(), "direction", "in"), distribution(sent.Took.Read(), "direction", "out"))
	gauges := g.gauges
	g.gauge("open_connections", "Open connections.", float64(gauges.Connections.Open))
	g.add(monitor.Counter, "connections_rejected_total",
		"Connections that were refused: without imdgo's preamble, of another cluster or release, beyond the limit, "+
			"or because of TLS.",
		sample(float64(gauges.Connections.Malformed), "reason", "preamble"),
		sample(float64(gauges.Connections.Rejected), "reason", "cluster"),
		sample(float64(gauges.Connections.Excess), "reason", "limit"),
		sample(float64(g.stats.RefusedConnections), "reason", "tls"))
	if !gauges.Certificate.IsZero() {
		g.gauge("tls_certificate_expiry_timestamp_seconds", "When the certificate of this node expires, in "+
			"seconds since 1970.", float64(gauges.Certificate.Unix()))
	}
}

func (g *gatherer) partitions() {
	g.mapLabels.mu.Lock() // see mapMetrics
	defer g.mapLabels.mu.Unlock()
	all := g.Partitions()
	if len(all) == 0 {
		return
	}
	incomplete, lost := 0, 0
	for _, p := range all {
		lost += p.LossCount
		if len(p.Replicas) < p.DesiredReplicas {
			incomplete++
		}
	}
	g.add(monitor.Gauge, "partitions", "The partitions of the partitioned maps, with all of their copies or without.",
		sample(float64(len(all)-incomplete), "state", "fully_replicated"),
		sample(float64(incomplete), "state", "under_replicated"))
	g.counter("partitions_lost_total",
		"How often a partition has lost all copies, and has begun again without entries.",
		uint64(g.mapLabels.count("partitions_lost_total", float64(lost)))) // a new cluster counts from 0
}
