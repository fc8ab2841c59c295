package loader

import (
	"context"
	"time"

	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/kv/local"
	"github.com/inelpandzic/imdgo/internal/lease"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	entries "github.com/inelpandzic/imdgo/internal/store"
)

// This file implements the loader's interfaces with the packages kv, node and lease.

// NewGroup returns the group of a store that has been started with the node n.
func NewGroup(s *kv.Store, n *node.Node) *Group {
	g := newGroup(environment{
		store:      s,
		host:       n,
		replica:    n.MetadataState(),
		local:      local.New(s, n, n.MetadataState().Local),
		timeout:    s.Config.Timeout,
		log:        s.Log,
		logLimiter: &s.LogLimiter,
	})
	s.Observer = g
	return g
}

// bind returns the loader of m.
func bind(m *kv.Map, g *Group) *loader {
	return newLoader(g, kvTable{m}, &m.Checker, settings{
		name:         m.Name,
		signature:    m.Signature(),
		counters:     m.Counters,
		plan:         m.Schema.Plan,
		guarantee:    m.Guarantee(),
		refreshAfter: m.RefreshAfter,
		replicated:   m.IsReplicated(),
		hasTags:      m.HasTags(),
		copyOnRead:   m.Schema.CopyOnRead,
	})
}

// kvTable is a [kv.Map] as a [table].
type kvTable struct{ *kv.Map }

func (t kvTable) IsDue(e group.Entry) bool        { return t.Refresh.IsDue(e) }
func (t kvTable) Age(e group.Entry) time.Duration { return t.Refresh.Age(e) }
func (t kvTable) Observe()                        { t.Shared.Observe() }

func (t kvTable) StoredAt(e group.Entry) int64 { return t.Store.BirthTime(entries.Birth(e.Birth)) }

func (t kvTable) InDoubt(s shard, key string, stored int64) bool {
	return t.Map.InDoubt(s.(kvShard).Shard, key, stored)
}

func (t kvTable) Route(ctx context.Context, deadline time.Time, keys []kv.Key) ([]hit, error) {
	shards, err := t.Map.Route(ctx, deadline)
	if err != nil {
		return nil, err
	}
	hits := make([]hit, len(keys))
	for i, key := range keys {
		if err := key.Check(); err != nil {
			return nil, err
		}
		hits[i] = hit{kvShard{shards[key.ShardIndex(len(shards))]}, group.Entry{Key: key.Encoded}}
	}
	return hits, nil
}

func (t kvTable) Probe(ctx context.Context, deadline time.Time, hits []hit) bool {
	probes := make([]kv.Hit, 0, 1) // a single key needs no allocation
	if len(hits) > 1 {
		probes = make([]kv.Hit, 0, len(hits))
	}
	for i := range hits {
		probes = append(probes, toKV(&hits[i]))
	}
	responded := t.Map.Probe(ctx, deadline, probes)
	for i := range hits {
		hits[i].Entry = probes[i].Entry
	}
	return responded
}

func toKV(h *hit) kv.Hit  { return kv.Hit{Shard: h.shard.(kvShard).Shard, Entry: h.Entry} }
func fromKV(h kv.Hit) hit { return hit{kvShard{h.Shard}, h.Entry} }

// kvShard is a [kv.Shard] as a [shard].
type kvShard struct{ *kv.Shard }

func (s kvShard) Err() error     { return s.Shard.Err }
func (s kvShard) Outage() uint64 { return s.Period().Outage }

func (s kvShard) NewLeases(maxAge time.Duration) leases {
	return loadLeases{s.Leases.Load(s.Target.Format, maxAge)}
}

func (s kvShard) CatchUp(ctx context.Context, timeout time.Duration, index uint64) bool {
	return s.Leases.CatchUp(ctx, timeout, index)
}

// loadLeases is a [lease.Load] as [leases].
type loadLeases struct{ *lease.Load }

func (l loadLeases) Hold(ctx context.Context, keys []string, since uint64, onRenewal func(lease.Renewal)) hold {
	return l.Load.Hold(ctx, keys, since, onRenewal)
}
