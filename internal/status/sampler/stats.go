package sampler

import (
	"maps"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
)

// counters is a snapshot of a node's counters.
type counters struct {
	at            time.Time
	usage         map[string]Usage
	maps          map[string]health.Map // covers only the groups that this node leads
	writes        metrics.Distribution
	loads         metrics.Distribution
	invalidations uint64
}

// readCounters returns the current counters.
func (s *Sampler) readCounters() counters {
	c := counters{
		at:            time.Now(),
		usage:         make(map[string]Usage),
		maps:          make(map[string]health.Map),
		writes:        s.cfg.Metrics.LeaderWrites.Read(),
		invalidations: s.cfg.Invalidations(),
	}
	c.writes.Merge(s.cfg.Metrics.FollowerWrites.Read())
	for _, u := range s.cfg.Usage() {
		c.usage[u.Map] = u
		c.loads.Merge(u.Loads)
	}
	for i, g := range s.node.Monitor.Groups() {
		r := g.Replica()
		if r == nil || !r.IsLeader() {
			continue
		}
		for _, info := range g.State.Maps() {
			if !command.IsInternal(info.Name) {
				c.maps[info.Name] = addGroup(c.maps[info.Name], info, i == 0)
			}
		}
	}
	return c
}

// addGroup adds the statistics of a map in one Raft group to m. For the metadata group, which holds the
// replicated maps, it omits the entry count and size, because every node already knows those.
func addGroup(m health.Map, info fsm.MapInfo, isMetadata bool) health.Map {
	m.Evicted += info.Evicted
	m.Expired += info.Expired
	if !isMetadata {
		m.Entries += info.Entries
		m.Bytes += info.Bytes
	}
	return m
}

// measure returns this node's statistics, with rates since the last call. The caller holds mu.
func (s *Sampler) measure() *health.Stats {
	previous := s.previous
	now := s.readCounters()
	stats := s.node.Monitor.Stats()
	s.previous = now
	seconds := max(now.at.Sub(previous.at).Seconds(), 1e-3)
	// Clamp at 0, because a counter decreases when this node stops leading a group.
	rate := func(now, previous uint64) float64 { return float64(now-min(now, previous)) / seconds }
	r := &health.Stats{
		Maps:   make(map[string]health.Map),
		Used:   stats.Accounted,
		Budget: stats.Budget,
	}
	r.SetProblems(s.cfg.Problems())
	for _, g := range s.node.Monitor.Groups() {
		if c := g.State.Checksum(); c.Index > 0 {
			r.Checksums = append(r.Checksums, health.Checksum{Group: g.Number(), Index: c.Index, Hash: c.Hash})
		}
		if cluster, checkpoints := g.Checkpoints(); len(checkpoints) > 0 {
			log := health.AppliedLog{Group: g.Number(), Cluster: cluster}
			log.Checkpoints = make([]health.Checkpoint, len(checkpoints))
			for i, c := range checkpoints {
				log.Checkpoints[i] = health.Checkpoint(c)
			}
			r.Logs = append(r.Logs, log)
		}
	}
	latency := now.writes.Since(previous.writes)
	r.Rates.Writes = float64(latency.Count()) / seconds
	if r.Rates.Writes > 0 {
		r.Latency = latency.Counts
	}
	loads := now.loads.Since(previous.loads)
	r.Rates.Loads = float64(loads.Count()) / seconds
	if r.Rates.Loads > 0 {
		r.LoadLatency = loads.Counts
	}
	r.Rates.Invalidations = rate(now.invalidations, previous.invalidations)
	exists := make(map[string]bool)
	for _, info := range s.node.Maps() {
		exists[info.Name] = true
	}
	names := maps.Clone(exists)
	for name := range now.usage {
		names[name] = true
	}
	for name := range names {
		u := now.usage[name]
		before := previous.usage[name]
		shard := now.maps[name]
		previousShard, wasLeader := previous.maps[name]
		if !wasLeader {
			previousShard = shard
		}
		shard.Hits = u.Hits
		shard.Misses = u.Misses
		shard.Writes = u.Writes
		shard.MaxIdle = u.MaxIdle
		shard.Rates = health.Rates{
			Hits:        rate(u.Hits, before.Hits),
			Misses:      rate(u.Misses, before.Misses),
			Writes:      rate(u.Writes, before.Writes),
			Evictions:   rate(shard.Evicted, previousShard.Evicted),
			Expirations: rate(shard.Expired, previousShard.Expired),
		}
		r.Rates.Add(health.Rates{
			Hits:        shard.Rates.Hits,
			Misses:      shard.Rates.Misses,
			Evictions:   shard.Rates.Evictions,
			Expirations: shard.Rates.Expirations,
		})
		if exists[name] { // otherwise the map was dropped, or has no entries yet
			r.Maps[name] = shard
		}
	}
	r.TruncateMaps()
	return r
}
