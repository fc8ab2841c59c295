// Package status reports the state of a node and its cluster: statistics, members, metrics, events
// and problems. It never changes the cluster.
package status

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/config"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/kv/registry"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/status/sampler"
	"github.com/inelpandzic/imdgo/internal/telemetry/eventlog"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/monitor"
)

// Engine is the part of a [kv.Engine] that a Status reports on.
type Engine interface {
	// PendingInvalidations returns the number of invalidations that are not yet applied, and the age of the oldest.
	PendingInvalidations() (n int, age time.Duration)
	// CheckInAge returns the age of the oldest check-in, and Gaps the number of gaps that this process has seen.
	CheckInAge() time.Duration
	Gaps() uint64
	// EncodingOf returns the encoding of a map's values, given the one in its [fsm.MapInfo].
	EncodingOf(name string, latest uint8) value.Encoding
	// MismatchedMaps returns the sorted names of the maps that this process has opened with another type than theirs.
	MismatchedMaps() []string
	// Readable returns nil if the node can serve local reads.
	Readable() error
	// IsClosed reports whether the cache is closed.
	IsClosed() bool
	// Closing returns a context that is canceled when the cache closes.
	Closing() context.Context
	// Err returns an error if the cache is closed or the node failed.
	Err() error
	// Fail stops the node after a panic.
	Fail(error)
}

// Status collects the statistics, metrics, events and problems of a node.
type Status struct {
	Sampler     *sampler.Sampler // samples this node's statistics, and keeps the history
	config      *config.Config
	engine      Engine
	counters    *kv.CounterSet
	node        *node.Node // set by Run
	eventLog    *eventlog.Log
	metrics     *metrics.Node
	startedNode atomic.Pointer[node.Node] // node, for the logger, which is in use before Run
	mapLabels   mapLabels
	unavailable unavailability
}

// New returns the Status of a store with the given counters. It wraps cfg.Logger to record events.
func New(cfg *config.Config, engine Engine, counters *kv.CounterSet) *Status {
	st := &Status{
		config:   cfg,
		engine:   engine,
		counters: counters,
		eventLog: eventlog.New(rand.Uint64()),
		metrics:  new(metrics.Node),
	}
	cfg.Logger = recorder{Logger: cfg.Logger, events: st.eventLog, now: cfg.Clock.Now, nodeID: func() string {
		if n := st.startedNode.Load(); n != nil {
			return n.ID()
		}
		return ""
	}}
	st.Sampler = sampler.New(sampler.Config{
		Metrics:       st.metrics,
		Invalidations: counters.Invalidations.Load,
		Usage:         st.mapUsage,
		Problems:      st.localProblems,
		Clock:         cfg.Clock,
		Fail:          engine.Fail,
	})
	return st
}

// mapUsage returns the counters of all maps, for this node's report to the leader.
func (s *Status) mapUsage() []sampler.Usage {
	var all []sampler.Usage
	for _, m := range s.counters.All() {
		u := sampler.Usage{Map: m.Name, Hits: m.Hits.Total(), Misses: m.Misses.Total(), Loads: m.Latency.Read()}
		for i := range m.Writes {
			u.Writes += m.Writes[i].Load()
		}
		if t := m.Durations.Load(); t != nil {
			u.MaxIdle = t.Idle
		}
		all = append(all, u)
	}
	return all
}

// Instrument returns cfg with the hooks through which a node reports to s.
func (s *Status) Instrument(cfg node.Config) node.Config {
	cfg.Metrics = s.metrics
	cfg.Stats = s.Sampler.Stats
	cfg.EventLog = s.eventLog
	return cfg
}

// Run starts sampling a node that was started with the result of Instrument.
func (s *Status) Run(n *node.Node) {
	s.node = n
	s.startedNode.Store(n)
	s.eventLog.SetNode(n.ID())
	if !s.config.IsClient { // a client has no goroutines, because it need not be closed
		s.Sampler.Run(n)
	}
}

// Stop stops sampling.
func (s *Status) Stop() {
	if !s.config.IsClient {
		s.Sampler.Close()
	}
}

// Stats returns the current statistics.
func (s *Status) Stats() Stats {
	defer panics.Catch(s.engine.Fail)
	n := s.node.Monitor.Stats()
	totals := s.counters.Totals()
	stats := Stats{
		ClusterName:  cmp.Or(s.config.Cluster, transport.DefaultClusterName),
		NodeID:       n.ID,
		Leader:       n.Leader,
		Term:         n.Term,
		AppliedIndex: n.Index,
		Entries:      n.Entries,
		UsedBytes:    n.Accounted,
		BudgetBytes:  n.Budget,
		BudgetNodeID: n.BudgetMember,
		LogBytes:     n.Log,
		DecodedBytes: n.Decoded,
		Hits:         totals.Hits,
		Misses:       totals.Misses,
		Evictions:    n.Evictions,
		Expirations:  n.Expirations,

		LoadStoreErrors:    totals.StoreErrors,
		SkippedStores:      totals.Skipped,
		DiscardedLoads:     totals.Discarded,
		RefusedConnections: n.TLSRejections,
	}
	stats.PendingInvalidations, _ = s.engine.PendingInvalidations()
	if lost := n.LostQuorum; lost != nil {
		stats.QuorumLost = lost.Since
	}
	switch {
	case n.ID == "" && s.engine.Err() != nil: // a running node has no ID between two incarnations either
		stats.Role = monitor.RoleClosed
	case n.IsLeader():
		stats.Role = monitor.RoleLeader
	case n.IsCandidate():
		stats.Role = monitor.RoleCandidate
	case n.IsVoter():
		stats.Role = monitor.RoleFollower
	case n.Member:
		stats.Role = monitor.RoleNonVoter
	}
	return stats
}

// Stats mirrors imdgo.Stats, which documents the fields.
type Stats struct {
	ClusterName          string
	NodeID               string
	Role                 monitor.Role
	Leader               string
	Term                 uint64
	AppliedIndex         uint64
	Entries              int
	UsedBytes            int64
	BudgetBytes          int64
	BudgetNodeID         string
	QuorumLost           time.Time
	LogBytes             int64
	DecodedBytes         int64
	Hits                 uint64
	Misses               uint64
	Evictions            uint64
	Expirations          uint64
	LoadStoreErrors      uint64
	SkippedStores        uint64
	DiscardedLoads       uint64
	PendingInvalidations int
	RefusedConnections   uint64
}

// Members returns all members of the cluster, including unreachable ones.
func (s *Status) Members() []monitor.Member {
	defer panics.Catch(s.engine.Fail)
	rows := s.node.Monitor.Members().Rows
	partitions := s.Partitions()
	members := make([]monitor.Member, len(rows))
	for i, row := range rows {
		members[i] = row.Member
		members[i].LimitBytes = row.Stats.Budget
		members[i].StopBlocker = stopBlocker(row, rows, partitions)
		if row.NodeID == s.node.ID() && row.Error == "" {
			members[i].State = s.node.Monitor.MembershipState() // the table lags, and is not updated during a recovery
		}
	}
	return members
}

// stopBlocker returns the reason why it is unsafe to stop a member now, or "".
func stopBlocker(row health.Row, rows []health.Row, partitions []monitor.Partition) string {
	voters, missing := countVoters(rows)
	losesQuorum := row.IsVoter() && voters-missing-1 < voters/2+1
	// Without a data directory, one of two voters may stop, because Close removes it from the cluster.
	leavesOnClose := voters == 2 && missing == 0 && !row.Durable
	switch {
	case row.Error != "":
		return "" // an unreachable member may have stopped already
	case len(rows) == 1:
		return "it is the only member"
	case losesQuorum && voters == 1:
		return "writes would fail, because it is the only voter"
	case losesQuorum && !leavesOnClose:
		if missing == 0 {
			return fmt.Sprintf("writes would wait until it is back, because they need all %d voters", voters)
		}
		return fmt.Sprintf("writes would fail, because %d of %d voters are unreachable", missing, voters)
	}
	for _, p := range partitions {
		if p.OutOfMemory && slices.Equal(p.Replicas, []string{row.NodeID}) {
			return fmt.Sprintf("it holds the last replica of partition %d, and NoEviction entries leave no "+
				"room for another replica: add a member, or delete entries", p.ID)
		}
		if p.DesiredReplicas > 1 && len(p.Replicas) == 1 && p.Replicas[0] == row.NodeID {
			return fmt.Sprintf("partition %d currently has no other replica", p.ID)
		}
	}
	return ""
}

// Partitions returns the partitions of the partitioned maps.
func (s *Status) Partitions() []monitor.Partition {
	defer panics.Catch(s.engine.Fail)
	partitions := slices.Clone(s.node.Partitions().View())
	for i := range partitions {
		partitions[i].Replicas = slices.Clone(partitions[i].Replicas) // the view is shared with other callers
	}
	return partitions
}

// Maps returns all maps, sorted by name.
func (s *Status) Maps() []monitor.Map {
	defer panics.Catch(s.engine.Fail)
	view := s.node.Monitor.Members()
	var all []monitor.Map
	for _, m := range s.node.Maps() {
		if command.IsInternal(m.Name) {
			continue
		}
		sum := view.Maps[m.Name]
		info := monitor.Map{
			Name:         m.Name,
			Keys:         value.KeyKind(m.Type.EntryType().KeyKind()).String(),
			Values:       s.engine.EncodingOf(m.Name, m.Encoding).String(),
			Partitioned:  m.Type.IsPartitioned(),
			Invalidation: m.Type.IsInvalidation(),
			Entries:      m.Entries,
			Bytes:        m.Bytes,
			TTL:          time.Duration(m.TTL),
			MaxEntries:   int(min(m.MaxEntries, math.MaxInt)), // may overflow int if a 64-bit node set it
			MaxBytes:     m.MaxBytes,
			Policy:       registry.PolicyName(m.Policy),
			Evictions:    m.Evicted,
			Expirations:  m.Expired,
		}
		if info.Partitioned {
			info.Entries = sum.Entries
			info.Bytes = sum.Bytes
			info.Evictions = sum.Evicted
			info.Expirations = sum.Expired
		}
		info.Hits = sum.Hits
		info.Misses = sum.Misses
		info.MaxIdle = sum.MaxIdle
		if local := s.counters.Find(m.Name); local != nil { // the counts in view may lag behind the local ones
			info.Hits = max(sum.Hits, local.Hits.Total())
			info.Misses = max(sum.Misses, local.Misses.Total())
			if t := local.Durations.Load(); t != nil {
				info.MaxIdle = t.Idle
				info.RefreshAfter = t.RefreshAfter
			}
		}
		if info.TTL == kv.IdleTTL(info.MaxIdle) {
			info.TTL = 0 // this TTL only implements MaxIdle; the user did not set it
		}
		all = append(all, info)
	}
	slices.SortFunc(all, func(a, b monitor.Map) int { return cmp.Compare(a.Name, b.Name) })
	return all
}
