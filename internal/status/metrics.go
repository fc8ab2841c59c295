package status

import (
	"maps"
	"math"
	"runtime"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/config"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/status/catalog"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/monitor"
)

// Metrics returns all metrics of this node.
func (s *Status) Metrics() []monitor.Metric {
	defer panics.Catch(s.engine.Fail)
	g := &gatherer{Status: s, stats: s.Stats(), gauges: s.node.Monitor.Gauges()}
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

// sample returns a sample. labels holds alternating names and values.
func sample(value float64, labels ...string) monitor.Sample {
	return monitor.Sample{Value: value, Labels: makeLabels(labels)}
}

func makeLabels(pairs []string) (labels []monitor.Label) {
	for i := 0; i < len(pairs); i += 2 {
		labels = append(labels, monitor.Label{Name: pairs[i], Value: pairs[i+1]})
	}
	return labels
}

func distribution(d metrics.Distribution, labels ...string) monitor.Sample {
	s := monitor.Sample{Value: d.Sum, Labels: makeLabels(labels)}
	count := uint64(0)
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

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func (g *gatherer) nodeMetrics() {
	g.add(monitor.Gauge, "build_info", "imdgo and Go versions. The value is always 1.",
		sample(1, "go_version", runtime.Version(), "version", config.Release()))
	g.gauge("readable", "1 if this node can serve local reads, otherwise 0.", boolValue(g.engine.Readable() == nil))
	var roles []monitor.Sample
	for r := monitor.RoleJoining; r <= monitor.RoleClosed; r++ {
		roles = append(roles, sample(boolValue(g.stats.Role == r), "role", r.String()))
	}
	g.add(monitor.Gauge, "role", "1 for this node's current role, 0 for the others.", roles...)
	g.gauge("raft_term", "Current Raft term.", float64(g.stats.Term))
	g.gauge("raft_applied_index", "Index of the last log entry applied on this node.", float64(g.stats.AppliedIndex))
	g.gauge("raft_commit_index", "Index of the last log entry that this node knows to be committed.",
		float64(g.gauges.Committed))
	g.gauge("leader_contact_age_seconds", "Time since the last contact with the leader. 0 on the leader.",
		g.gauges.SinceLeaderContact.Seconds())
	g.gauge("writes_in_flight", "Number of writes on this node that are waiting for a result.",
		float64(g.gauges.Waiting))
	g.gauge("proposer_pending_operations", "Number of operations waiting for this leader's next proposal.",
		float64(g.gauges.Queued))
	g.gauge("raft_log_limit_bytes", "Size at which the Raft log is compacted.", float64(g.gauges.LogLimit))
	g.counter("log_records_dropped_total", "Total number of log records dropped because the logger was too slow.",
		g.config.LogQueue.Dropped())
}

func (g *gatherer) cluster() {
	rows := g.Status.node.Monitor.Members().Rows
	voters, _ := countVoters(rows)
	unreachable := 0
	lag := uint64(0)
	for _, row := range rows {
		if row.Error != "" {
			unreachable++
		}
		if row.NodeID == g.stats.NodeID {
			lag = row.LagEntries
		}
	}
	g.add(monitor.Gauge, "members", "Number of cluster members, including unreachable ones.",
		sample(float64(voters), "kind", "voter"), sample(float64(len(rows)-voters), "kind", "non-voter"))
	g.gauge("unreachable_members", "Number of unreachable cluster members.", float64(unreachable))
	g.gauge("has_leader", "1 if a leader exists, otherwise 0.", boolValue(g.stats.Leader != ""))
	g.gauge("quorum_lost", "1 if too few voters are reachable to elect a leader, otherwise 0.",
		boolValue(!g.stats.QuorumLost.IsZero()))
	g.counter("leader_changes_total", "Total number of leader changes seen by this node.", g.gauges.LeaderChanges)
	g.gauge("raft_lag_entries", "Number of the leader's log entries that this node has not stored yet.",
		float64(lag))
	g.counter("entries_lost_total",
		"Total number of cache entries that this node discarded because the cluster lost acknowledged writes.",
		g.gauges.LostEntries)
	g.counter("clusters_abandoned_total",
		"Total number of times that this node left its cluster with a loss of writes, as in a merge.",
		g.gauges.Abandoned)
	g.counter("cluster_recoveries_total",
		"Total number of times that this node recovered its cluster without the missing voters.", g.gauges.Recovered)
	g.gauge("clock_offset_seconds", "How far this node's wall clock is ahead of the leader's.",
		g.Status.node.Monitor.Members().Row(transport.NodeID(g.stats.NodeID)).ClockOffset.Seconds())
	g.add(monitor.Gauge, "problems", "Number of problems in the cluster, by name and severity.",
		problemSamples(g.Problems())...)
}

// problemSamples counts problems by name and severity. Every kind has a sample even if it is absent, so that
// a series does not vanish when its problem clears.
func problemSamples(problems []monitor.Problem) (samples []monitor.Sample) {
	type count struct{ warning, severe float64 }
	counts := make(map[string]count)
	for name := range catalog.Kinds {
		counts[name] = count{}
	}
	for _, p := range problems {
		if _, known := catalog.Kinds[p.Name]; !known {
			p.Name = "_other" // from a member with a newer release
		}
		c := counts[p.Name]
		if p.Severe {
			c.severe++
		} else {
			c.warning++
		}
		counts[p.Name] = c
	}
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		c := counts[name]
		severe := catalog.Kinds[name].Severity == catalog.Severe
		if severe || c.severe > 0 {
			samples = append(samples, sample(c.severe, "name", name, "severity", "severe"))
		}
		if !severe || c.warning > 0 {
			samples = append(samples, sample(c.warning, "name", name, "severity", "warning"))
		}
	}
	return samples
}

func (g *gatherer) memory() {
	g.gauge("memory_used_bytes", "Memory used by the cache on this node.", float64(g.stats.UsedBytes))
	g.gauge("memory_budget_bytes", "Memory budget: the limit for imdgo_memory_used_bytes.",
		float64(g.stats.BudgetBytes))
	g.gauge("memory_decoded_bytes", "Estimated size of the cached decoded values. Included in imdgo_memory_used_bytes.",
		float64(g.stats.DecodedBytes))
	g.gauge("raft_log_bytes",
		"Size of the Raft log. Without a data directory, it is included in imdgo_memory_used_bytes.",
		float64(g.stats.LogBytes))
	g.add(monitor.Histogram, "expiry_lag_seconds", "Time from the expiry of an entry to its removal.",
		distribution(g.metrics.ExpiryLag.Read()))
}

func (g *gatherer) writes() {
	m := g.metrics
	g.add(monitor.Histogram, "write_duration_seconds",
		"Write latency, by whether this node was the leader. All writes in a batch are recorded with the "+
			"latency of the first.",
		distribution(m.LeaderWrites.Read(), "via", "leader"), distribution(m.FollowerWrites.Read(), "via", "follower"))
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
		failed = append(failed, sample(float64(g.counters.Failed[i].Load()), "reason", reason))
	}
	g.add(monitor.Counter, "write_errors_total", "Total number of failed writes on this node.", failed...)
	g.counter("load_store_errors_total", "Total number of values that GetOrLoad loaded but could not store.",
		g.stats.LoadStoreErrors)
	g.counter("load_stores_skipped_total",
		"Total number of values that GetOrLoad did not store because replication could not keep up.",
		g.stats.SkippedStores)
	g.counter("loads_discarded_total",
		"Total number of values that GetOrLoad did not store because their key or a tag changed during the load.",
		g.stats.DiscardedLoads)
	g.gauge("pending_invalidations", "Number of invalidations on this node that have yet to be applied.",
		float64(g.stats.PendingInvalidations))
	g.gauge("check_in_age_seconds", "Time since every member was last known to have no lost invalidation.",
		g.engine.CheckInAge().Seconds())
	g.counter("invalidation_gaps_total", "Total number of periods in which invalidations may have been lost.",
		g.engine.Gaps())
	barriers := m.ReadBarriers.Read()
	g.add(monitor.Counter, "read_barriers_total", "Total number of read barriers for linearizable reads.",
		sample(float64(barriers.Count()), "result", "ok"), sample(float64(m.FailedReadBarriers.Load()), "result",
			"error"))
	g.add(monitor.Histogram, "read_barrier_duration_seconds", "Latency of successful read barriers.",
		distribution(barriers))
	g.add(monitor.Histogram, "proposer_batch_operations", "Number of operations per log entry proposed by this leader.",
		distribution(m.BatchOperations.Read()))
	g.add(monitor.Histogram, "proposer_queue_length",
		"Number of operations that were queued when this leader proposed a log entry.",
		distribution(m.QueueLengths.Read()))
	g.add(monitor.Histogram, "proposer_batch_bytes", "Size of the log entries proposed by this leader.",
		distribution(m.BatchBytes.Read()))
	g.add(monitor.Histogram, "raft_commit_duration_seconds",
		"Time from proposing a log entry until this leader has applied it.", distribution(m.Commits.Read()))
	g.add(monitor.Histogram, "raft_apply_duration_seconds", "Latency of applying log entries.",
		distribution(m.Applies.Read()))
	g.add(monitor.Counter, "write_throttle_seconds_total",
		"Time that writes spent waiting for log space or for a snapshot to reach the disk.",
		sample(time.Duration(m.LogWait.Load()).Seconds(), "reason", "log"),
		sample(time.Duration(m.SnapshotWait.Load()).Seconds(), "reason", "snapshot"))
	if g.config.DataDir != "" {
		g.add(monitor.Histogram, "disk_sync_duration_seconds", "Latency of writing log entries to disk.",
			distribution(m.Syncs.Read()))
	}
}

func (g *gatherer) network() {
	sent := &g.metrics.Sent
	received := &g.metrics.Received
	g.add(monitor.Counter, "snapshot_transfers_total", "Total number of snapshots sent and received.",
		sample(float64(received.Finished.Load()), "direction", "in", "result", "ok"),
		sample(float64(received.Failed.Load()), "direction", "in", "result", "error"),
		sample(float64(sent.Finished.Load()), "direction", "out", "result", "ok"),
		sample(float64(sent.Failed.Load()), "direction", "out", "result", "error"))
	g.add(monitor.Counter, "snapshot_transfer_bytes_total", "Total bytes of snapshots sent and received.",
		sample(float64(received.Bytes.Load()), "direction", "in"),
		sample(float64(sent.Bytes.Load()), "direction", "out"))
	g.add(monitor.Histogram, "snapshot_transfer_duration_seconds", "Duration of snapshot transfers.",
		distribution(received.Durations.Read(), "direction", "in"), distribution(sent.Durations.Read(), "direction",
			"out"))
	gauges := g.gauges
	g.gauge("open_connections", "Number of open connections to other nodes.", float64(gauges.Connections.Open))
	g.add(monitor.Counter, "connections_rejected_total",
		"Total number of connections rejected for a malformed preamble, a different cluster or protocol version, "+
			"the connection limit, or a TLS failure.",
		sample(float64(gauges.Connections.Malformed), "reason", "preamble"),
		sample(float64(gauges.Connections.Rejected), "reason", "cluster"),
		sample(float64(gauges.Connections.Excess), "reason", "limit"),
		sample(float64(g.stats.RefusedConnections), "reason", "tls"))
	if !gauges.Certificate.IsZero() {
		g.gauge("tls_certificate_expiry_timestamp_seconds", "Expiry time of this node's certificate, in Unix seconds.",
			float64(gauges.Certificate.Unix()))
	}
}

func (g *gatherer) partitions() {
	g.mapLabels.mu.Lock() // required by accumulate; held while reading, as in mapMetrics
	defer g.mapLabels.mu.Unlock()
	all := g.Partitions()
	if len(all) == 0 {
		return
	}
	incomplete := 0
	lost := 0
	for _, p := range all {
		lost += p.Lost
		if len(p.Replicas) < p.DesiredReplicas {
			incomplete++
		}
	}
	g.add(monitor.Gauge, "partitions", "Number of partitions, by replication state.",
		sample(float64(len(all)-incomplete), "state", "fully_replicated"),
		sample(float64(incomplete), "state", "under_replicated"))
	g.counter("partitions_lost_total", "Total number of partition resets after the loss of too many replicas.",
		uint64(g.mapLabels.accumulate("partitions_lost_total", float64(lost)))) // lost restarts in a new cluster
}
