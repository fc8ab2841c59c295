package kv

import (
	"context"
	"errors"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
	"github.com/inelpandzic/imdgo/internal/node"
)

// remover is the [invalidation.Cluster] of a node. A removal needs neither the options of its map nor a reserved name,
// so it goes to the Raft group directly, and not through a [Shard].
type remover struct {
	node     *node.Node
	counters *CounterSet
}

var errPartitionsUnknown = errors.New("partitions are not known yet")

func (r remover) Partitions() int                { return len(r.node.Partitions().All()) }
func (r remover) Locate(route uint64, n int) int { return shardIndex(route, n) }

func (r remover) MaxOperation() int {
	limit := r.node.MaxOperation()
	parts := r.node.Partitions().All()
	if parts == nil {
		return limit / 4 // partitions may turn out to exist, and have a smaller log
	}
	for _, part := range parts {
		limit = min(limit, part.MaxOperation())
	}
	return limit
}

func (r remover) Outage(g invalidation.Group) uint64 {
	if parts := r.node.Partitions().All(); !g.IsMetadata() && g.Total == len(parts) {
		return parts[g.Index].Outage()
	}
	return r.node.Outage()
}

// Remove implements [invalidation.Cluster]. Failures do not count as failed writes, because no caller sees them.
func (r remover) Remove(ctx context.Context, g invalidation.Group, removals []invalidation.Removal) error {
	if g.IsMetadata() {
		return r.removeFromMetadata(ctx, removals)
	}
	return r.removeFromPartition(ctx, g, removals)
}

// removeFromMetadata also learns whether partitions exist, because the node is up to date once it has applied the
// removals.
func (r remover) removeFromMetadata(ctx context.Context, removals []invalidation.Removal) error {
	resets := r.node.Reads.Resets()
	if err := r.submit(ctx, r.node, false, removals); err != nil {
		return err
	}
	mayExist := r.node.Partitions().Exist() || r.node.Reads.Resets() != resets
	if mayExist && r.Partitions() == 0 {
		return errPartitionsUnknown
	}
	return nil
}

func (r remover) removeFromPartition(ctx context.Context, g invalidation.Group,
	removals []invalidation.Removal) error {
	parts := r.node.Partitions().All()
	if len(parts) != g.Total {
		return errPartitionsUnknown
	}
	part := parts[g.Index]
	if part.Outage() != 0 && !r.node.Partitions().Exist() { // the cluster restarted without them, or the replica lags
		gone, err := r.arePartitionsGone(ctx)
		if gone || err != nil {
			return err
		}
	}
	if err := r.submit(ctx, part, true, removals); err != nil {
		return err
	}
	// Only the metadata group knows whether a name belongs to a partitioned map, and how its keys are routed.
	for _, removal := range removals {
		table := r.node.Find(removal.Map.Name)
		if removal.IsByTag() || table == nil {
			continue
		}
		if err := checkType(table, removal.Map.Type); err != nil {
			return &invalidation.Rejection{Map: removal.Map, Err: err}
		}
	}
	return nil
}

// arePartitionsGone reports whether the cluster is certain to have no partitions.
func (r remover) arePartitionsGone(ctx context.Context) (bool, error) {
	resets := r.node.Reads.Resets()
	if err := r.node.Reads.Barrier(ctx); err != nil {
		return false, err
	}
	return !r.node.Partitions().Exist() && r.node.Reads.Resets() == resets, nil
}

// submit sends the removals to a group as one operation, and waits until this node has applied it.
func (r remover) submit(ctx context.Context, g raftGroup, isPartition bool, removals []invalidation.Removal) error {
	size, elements := measureRemovals(removals)
	if elements > command.MaxElements { // the keys of several partitions are now in one
		return errs.ErrTooLarge
	}
	outcome, err := g.Do(ctx, size, func(dst []byte, timeout uint64) []byte {
		dst = command.AppendInvalidate(dst, timeout, len(removals))
		for _, removal := range removals {
			dst = appendRemoval(dst, removal, isPartition)
		}
		return dst
	})
	switch {
	case err != nil:
		return err
	case outcome.Code == command.Applied:
		r.count(removals, isPartition)
		return nil
	case outcome.Code == command.TooLarge:
		return errs.ErrTooLarge
	case outcome.Code == command.MapMismatch && outcome.Version < uint64(len(removals)):
		m := removals[outcome.Version].Map
		known, _ := r.node.Table(m.Name).Kind()
		return &invalidation.Rejection{Map: m, Err: mismatchError(known, m.Type)}
	}
	return errs.ErrUnknownOutcome
}

// measureRemovals returns the approximate size of an Invalidate in bytes, and its number of removals and keys.
func measureRemovals(removals []invalidation.Removal) (size, elements int) {
	for _, removal := range removals {
		elements += 1 + len(removal.Keys)
		size += len(removal.Map.Name) + len(removal.Tags)*(1+command.TagSize)
		for _, key := range removal.Keys {
			size += keySize(key)
		}
	}
	return size, elements
}

func appendRemoval(dst []byte, removal invalidation.Removal, isPartition bool) []byte {
	target := command.Target{Name: removal.Map.Name, Type: removal.Map.Type}
	if isPartition {
		target.Type = target.Type.EntryType()
	}
	switch {
	case removal.IsByTag() && removal.All:
		return command.AppendClearTagged(dst, 0)
	case removal.IsByTag():
		return command.AppendDeleteTagged(dst, 0, removal.Tags)
	case removal.All:
		return command.AppendClear(dst, 0, target)
	}
	return command.AppendDelete(dst, 0, target, removal.Keys)
}

// count counts applied removals as writes to their maps, unless the group only stood in for the partitions.
func (r remover) count(removals []invalidation.Removal, isPartition bool) {
	for _, removal := range removals {
		if removal.IsByTag() || removal.Map.Type.IsPartitioned() != isPartition {
			continue
		}
		kind := command.Delete
		if removal.All {
			kind = command.Clear
		}
		if counters := r.counters.Find(removal.Map.Name); counters != nil { // a client can name any map
			counters.Writes[kind].Add(1)
		}
	}
}

// pendingMemory is the [invalidation.Memory] of a node.
type pendingMemory struct{ node *node.Node }

// Limit returns a quarter of the memory that is available for unreplicated data, but at least 1/64 of the memory
// budget. The floor exists because exceeding the limit is costly: a whole map is cleared.
func (m pendingMemory) Limit() int64 {
	return max(m.node.MetadataState().Local.Limit()/4, m.node.MemoryBudget()/64)
}

func (m pendingMemory) Reserve(bytes int64) { m.node.MetadataState().Local.Reserve(bytes) }
