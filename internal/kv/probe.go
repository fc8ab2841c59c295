package kv

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/lease"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// This file implements the lookups of GetOrLoad, which treat an unresponsive cluster as a miss.

// partitionTimeout is the maximum time that a lookup in a partitioned map waits for a response. It is long
// enough for a partition to elect a new leader, because every lookup that times out causes a load.
const partitionTimeout = time.Second

// MaxResponseTimeout returns the maximum time that GetOrLoad waits for a response from the cluster.
func (m *Map) MaxResponseTimeout() time.Duration {
	if m.IsReplicated() || m.guarantee.Linearizable {
		return lease.Timeout
	}
	return partitionTimeout
}

// ResponseTimeout returns how long GetOrLoad waits for a response from the cluster. left is the time until
// the caller's deadline, most of which is reserved for the load function.
func (m *Map) ResponseTimeout(left time.Duration) time.Duration {
	if m.IsLocal() {
		return min(lease.Timeout, left/4)
	}
	// A timeout turns a hit into a load, so even a caller with a short deadline spends up to half of it
	// here.
	return min(m.MaxResponseTimeout(), max(left/4, min(left/2, lease.Timeout)))
}

// Route returns one Hit per key, with only the key and its shard set. If the shards cannot be opened by the
// deadline, each Hit refers to a placeholder shard whose Err is set. Route fails only for invalid
// arguments.
func (m *Map) Route(ctx context.Context, deadline time.Time, keys []Key) ([]Hit, error) {
	shards, err := m.router.current(), m.Store.Err()
	if shards == nil && err == nil {
		if err = errs.ErrNoLeader; m.Store.Node.Outage() == 0 {
			ctx, cancel := context.WithDeadline(ctx, deadline)
			defer cancel()
			shards, err = m.Shards(ctx)
		}
	}
	if errors.Is(err, errs.ErrInvalid) {
		return nil, err
	}
	if err != nil {
		shards = []*Shard{newShard(m.Store, nil, m.Target, m.Store.Node)}
		shards[0].Err = err
	}
	hits := make([]Hit, len(keys))
	for i, key := range keys {
		if err := key.Check(); err != nil {
			return nil, err
		}
		hits[i] = Hit{shards[partitionOf(key, len(shards))], group.Entry{Key: key.Encoded}}
	}
	return hits, nil
}

// Probe looks up the hits that [Map.Route] returned, with the map's consistency, and fills in the entries
// that it finds. It does not update the hit and miss counters. It waits for other nodes until the deadline,
// and reports false if they have not responded by then. It skips remote lookups in shards that have an
// outage.
func (m *Map) Probe(ctx context.Context, deadline time.Time, hits []Hit) (responded bool) {
	var remote []int
	for i := range hits {
		h := &hits[i]
		if h.Shard.Err == nil && !h.Shard.Hides(h.Key) && !m.probeLocally(ctx, h, h.Key) && h.Shard.Outage() == 0 {
			remote = append(remote, i)
		}
	}
	if len(remote) == 0 {
		return true
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	if m.IsReplicated() {
		if _, err := m.Store.Node.Reads.Await(ctx, m.guarantee); err != nil {
			return false
		}
		for _, i := range remote {
			hits[i].fill(m.local.lookup(ctx, hits[i].Key, node.Guarantee{}))
		}
		return true
	}
	reads := make([]partition.KeyRead, len(remote))
	for n, i := range remote {
		reads[n] = partition.KeyRead{Partition: hits[i].Shard.index, Key: hits[i].Key}
	}
	count := hits[remote[0]].Shard.total
	entries, err := m.readPartitions(ctx, count, reads, func(n int) *Shard { return hits[remote[n]].Shard })
	for n, e := range entries {
		hits[remote[n]].fill(e, nil)
	}
	return err == nil
}

// FindForeign fills in h from the local replica if the entry exists but was written with another schema
// version, which [Typed.Get] reports as a miss.
func (m *Map) FindForeign(h *Hit) {
	if !m.mayReadLocally(h.Key) {
		return
	}
	found := m.local.findVisible(h.Key)
	if v := found.Value; v != nil && m.IsForeign(v.Format()) && !m.Store.Node.Expired(v.Expiry()) {
		h.Entry = group.EntryOf(found.Entry, v)
	}
}

// probeLocally tries to serve a lookup from this node's replica, and reports whether it could. The key is
// separate from h so that it can stay on the caller's stack.
func (m *Map) probeLocally(ctx context.Context, h *Hit, key string) bool {
	switch s := h.Shard; {
	case s.Part != nil:
		if !m.IsEventual() {
			return false
		}
		filter := s.newTagFilter()
		e, err := s.Part.Read(ctx, s.Table, lookupOptions(s.Target, node.Guarantee{}), key, 0)
		return filter.hides(e.Tags) || h.fill(e, err)
	case m.guarantee.Linearizable || !m.isCurrent():
		return false
	default:
		h.fill(s.probeReplica(ctx, key))
		return true
	}
}

// probeReplica is an eventual [Shard.lookup] in a replicated map, for a key that is not hidden. Unlike in
// lookup, which may send the key to another node, key does not escape.
func (s *Shard) probeReplica(ctx context.Context, key string) (e group.Entry, err error) {
	defer errs.Catch(s.Store.Fail, &err)
	filter := s.newTagFilter()
	e, err = s.lookupInReplica(ctx, key, node.Guarantee{})
	if filter.hides(e.Tags) {
		return group.Entry{}, err
	}
	return e, err
}

// fill stores the result of a lookup in h, and reports whether the lookup succeeded.
func (h *Hit) fill(e group.Entry, err error) bool {
	if err == nil && e.Found() {
		h.Entry = e
	}
	return err == nil
}

// IsReplicated reports whether every node holds all entries of the map.
func (m *Map) IsReplicated() bool { return m.local != nil }

// IsLocal reports whether the map's reads are served from the local replica alone, so that GetOrLoad can
// use [Typed.Get] for its lookup.
func (m *Map) IsLocal() bool { return m.local != nil && !m.guarantee.Linearizable }

// MaxStaleness returns how stale the result of GetOrLoad may be.
func (m *Map) MaxStaleness() time.Duration {
	switch {
	case m.guarantee.Linearizable:
		return 0
	case m.guarantee.Bounded:
		return m.guarantee.Staleness
	}
	return math.MaxInt64
}

// IsEventual reports whether the map's lookups may be arbitrarily stale.
func (m *Map) IsEventual() bool { return !m.guarantee.Linearizable && !m.guarantee.Bounded }

// isCurrent reports whether the local replica of a replicated map is recent enough for the map's
// MaxStaleness.
func (m *Map) isCurrent() bool {
	return !m.guarantee.Bounded || m.Store.Node.Reads.IsCurrent(m.guarantee.Staleness)
}

// Outage returns a nonzero number that identifies the current outage of the shard's Raft group, or 0 if the
// group is available. See [node.Node.Outage].
func (s *Shard) Outage() uint64 {
	if s.Part != nil {
		return s.Part.Outage()
	}
	return s.Store.Node.Outage()
}
