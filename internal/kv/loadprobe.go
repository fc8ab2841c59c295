package kv

import (
	"cmp"
	"context"
	"errors"
	"reflect"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/store"
)

// This file implements the lookups of GetOrLoad, which treat an unresponsive cluster as a miss.

// Route returns the map's shards; see [Key.ShardIndex]. If they cannot be opened by the deadline, or the map exists
// with another type, it returns a single placeholder whose Err is set. Route fails only if the map's options are
// invalid.
func (m *Map) Route(ctx context.Context, deadline time.Time) ([]*Shard, error) {
	shards := m.router.current()
	err := cmp.Or(m.checkType(), m.Engine.Err())
	if shards == nil && err == nil {
		err = errs.ErrNoLeader
		if m.Engine.metadataPeriod().Outage == 0 {
			ctx, cancel := context.WithDeadline(ctx, deadline)
			defer cancel()
			shards, err = m.Shards(ctx)
		}
	}
	if errors.Is(err, errs.ErrInvalid) {
		return nil, err
	}
	if err != nil {
		shards = []*Shard{newReplicatedShard(m.Engine, nil, m.Target, nil)}
		shards[0].Err = err
		if !m.IsReplicated() {
			shards[0].at = invalidation.AnyPartition
		}
	}
	return shards, nil
}

// Probe looks up the key of each hit in its shard, with the map's consistency, and fills in the entries
// that it finds. It does not update the hit and miss counters. It waits for other nodes until the deadline,
// and reports false if they have not responded by then. It skips remote lookups in shards that have an
// outage.
func (m *Map) Probe(ctx context.Context, deadline time.Time, hits []Hit) (responded bool) {
	var remote []int
	for i := range hits {
		h := &hits[i]
		if h.Shard.Err != nil || h.Shard.Hides(h.Key) {
			continue
		}
		served := m.probeLocally(ctx, h, h.Key)
		if !served && h.Shard.Outage() == 0 {
			remote = append(remote, i)
		}
	}
	if len(remote) == 0 {
		return true
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	if m.IsReplicated() {
		g := m.guarantee
		if !m.Engine.node.IsServing() { // invalidations do not wait for this node
			if _, hasJoined := m.Engine.node.Time(); !hasJoined && m.isEventual() {
				return true
			}
			g = node.Guarantee{Linearizable: true}
		}
		if _, err := m.Engine.node.Reads.Await(ctx, g); err != nil {
			return false
		}
		for _, i := range remote {
			hits[i].fill(m.local.lookup(ctx, hits[i].Key, node.Guarantee{}))
		}
		return true
	}
	reads := make([]partition.KeyRead, len(remote))
	for n, i := range remote {
		reads[n] = partition.KeyRead{Partition: hits[i].Shard.at.Index, Key: hits[i].Key}
	}
	count := hits[remote[0]].Shard.at.Total
	entries, err := m.readPartitions(ctx, count, reads, func(n int) *Shard { return hits[remote[n]].Shard })
	for n, e := range entries {
		hits[remote[n]].fill(e, nil)
	}
	return err == nil
}

// Peek returns the entry under key in this node's replica, however stale that is. It disregards an entry that has
// expired, or whose invalidation is pending.
func (s *Shard) Peek(key string) (e group.Entry, ok bool) { return s.peek(key, false) }

// PeekToRevalidate is Peek, but during an outage, it also returns an expired entry. Only a leader can free its memory.
func (s *Shard) PeekToRevalidate(key string) (e group.Entry, ok bool) {
	return s.peek(key, s.Period().Outage != 0)
}

func (s *Shard) peek(key string, evenIfExpired bool) (e group.Entry, ok bool) {
	if s.Err != nil || s.Hides(key) {
		return e, false
	}
	found := s.findVisible(key)
	if found.Value == nil || (!evenIfExpired && s.Engine.node.Expired(found.Value.Expiry())) {
		return e, false
	}
	return group.EntryOf(found.Entry, found.Value), true
}

// Validation returns the validation of this node's copy of e, or 0 if it has none.
func (s *Shard) Validation(e group.Entry) store.Validation {
	own, v := e.Local()
	if own == nil {
		own, v = s.Table.Lookup(s.Target.Type, e.Key)
	}
	if v == nil || v.Version() != e.Version {
		return 0
	}
	return own.Validation()
}

// SetValidation sets the validation of this node's copy of e, if it has one. Only the key and version of e matter.
func (s *Shard) SetValidation(e group.Entry, validation store.Validation) {
	if s.Err != nil {
		return
	}
	if own, v := s.Table.Lookup(s.Target.Type, e.Key); v != nil {
		own.SetValidation(e.Version, validation)
	}
}

// UseForLoads makes the reader that of GetOrLoad. [Typed.Get] then misses the entries that may need a reload or a
// refresh. No miss is counted, because a closer look may still find a value to return.
func (r *reader) UseForLoads() {
	r.callerCountsMisses = true
	r.missesDoubtful = r.m.Engine.checkIns != nil
	r.missesAging = r.m.RefreshAfter != 0
}

// AwaitRemovals waits until the pending invalidations of keys, and of all tags, have been applied. It returns early if
// the deadline passes or ctx is done, or if there is an outage.
func (s *Shard) AwaitRemovals(ctx context.Context, deadline time.Time, keys []string) {
	mayHideByTag := s.Target.Format.Marked() && s.Engine.invalidations.Tags().IsActive()
	if !slices.ContainsFunc(keys, s.Hides) && !mayHideByTag {
		return
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	_, _ = s.Engine.invalidations.Ticket(s.at).Await(ctx) // Invalidate returns any error, or the queue logs it
}

// IsMismatched reports whether the map exists with another type, or did when s became a placeholder. The cluster then
// rejects the invalidations of this handle, so nothing may be cached for it.
func (s *Shard) IsMismatched() bool {
	if s.Err != nil {
		return errors.Is(s.Err, errs.ErrMapMismatch)
	}
	return s.checkType() != nil
}

// DecodeEntry is like [Typed.DecodeHit] for a lookup that has found an entry, but counts no read.
func (t *Typed[K, V]) DecodeEntry(h *Hit) (V, error) { return t.decode(h.Shard, &h.Entry) }

// MayShare reports whether several callers may get the same value v. Each may modify the bytes of its own.
func (m *Map) MayShare(v any) bool {
	t := reflect.TypeOf(v)
	isBytes := t != nil && t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8
	return !m.Schema.CopyOnRead && !isBytes
}

// MarkUsed counts a use of the local entry of h, for eviction and for MaxIdle, but no hit.
func (m *Map) MarkUsed(h *Hit) {
	if e, v := h.Local(); e != nil {
		h.Shard.Table.MarkRead(e)
		m.renewer.renewLocal(h.Shard, e, v)
	}
}
