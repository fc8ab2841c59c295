package sampler

import (
	"cmp"
	"maps"
	"slices"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/status/history"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/monitor"
)

// maxSampledMaps is the maximum number of maps that get their own history. The largest maps are chosen.
const maxSampledMaps = 20

// sample returns the current values for the history. Rates are per second, and durations in seconds.
func (s *Sampler) sample(table *health.Table) []history.Value {
	var values []history.Value
	add := func(name, scope string, value float64) {
		values = append(values, history.Value{Stat: name, Scope: scope, Number: value})
	}
	addQuantiles := func(operation string, latency metrics.Distribution) {
		if latency.Count() > 0 {
			add(operation+"_p50_seconds", "", latency.Quantile(0.5))
			add(operation+"_p99_seconds", "", latency.Quantile(0.99))
		}
	}
	var all health.Rates
	var durations metrics.Durations
	writes := durations.Read()
	loads := durations.Read()
	used := int64(0)
	budget := int64(0)
	for _, row := range table.Rows {
		add("lag_entries", row.NodeID, float64(row.LagEntries))
		if row.Error != "" {
			continue // leave a gap while the member is unreachable
		}
		member := row.Stats
		isLeader := 0.0
		if row.Role == monitor.RoleLeader {
			isLeader = 1
		}
		add("is_leader", row.NodeID, isLeader)
		all.Add(member.Rates)
		mergeCounts(&writes, member.Latency)
		mergeCounts(&loads, member.LoadLatency)
		used = max(used, member.Used)
		budget = max(budget, member.Budget)
		add("used_bytes", row.NodeID, float64(member.Used))
	}
	add("hits", "", all.Hits)
	add("misses", "", all.Misses)
	add("loads", "", all.Loads)
	add("invalidations", "", all.Invalidations)
	add("writes", "", all.Writes)
	add("evictions", "", all.Evictions)
	add("expirations", "", all.Expirations)
	add("entries", "", float64(s.countEntries(table)))
	add("used_bytes", "", float64(used))
	add("budget_bytes", "", float64(budget))
	addQuantiles("load", loads)
	addQuantiles("write", writes)
	for _, name := range s.largestMaps(table) {
		rates := table.Maps[name].Rates
		add("map_hits", name, rates.Hits)
		add("map_misses", name, rates.Misses)
		add("map_evictions", name, rates.Evictions)
	}
	return values
}

// mergeCounts adds a member's histogram to d, unless it has other buckets.
func mergeCounts(d *metrics.Distribution, counts []uint64) {
	if len(counts) == len(d.Counts) {
		d.Merge(metrics.Distribution{Counts: counts})
	}
}

// countEntries returns the number of entries in all maps. The table counts only those in partitions.
func (s *Sampler) countEntries(table *health.Table) (n int) {
	for _, info := range s.node.Maps() {
		if !command.IsInternal(info.Name) {
			n += info.Entries + table.Maps[info.Name].Entries
		}
	}
	return n
}

// largestMaps returns the names of the maps with the most bytes.
func (s *Sampler) largestMaps(table *health.Table) []string {
	bytes := make(map[string]int64)
	for _, info := range s.node.Maps() {
		if _, reported := table.Maps[info.Name]; reported {
			bytes[info.Name] = info.Bytes + table.Maps[info.Name].Bytes
		}
	}
	largest := slices.SortedFunc(maps.Keys(bytes), func(a, b string) int {
		return cmp.Or(cmp.Compare(bytes[b], bytes[a]), cmp.Compare(a, b))
	})
	return largest[:min(len(largest), maxSampledMaps)]
}
