package kv

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/panics"
)

// This file connects the invalidation of keys to package invalidation. tags.go does the same for tags.

// keyRemover is the [invalidation.Remover] for the keys of one map.
type keyRemover struct {
	router     router
	target     command.Target
	replicated bool
	pending    *invalidation.Set
}

// split performs the checks of Delete that need no leader, and groups the keys by shard.
func (r *keyRemover) split(keys []Key) ([][]invalidation.Key, error) {
	if err := cmp.Or(CheckCount(len(keys)), r.router.checkType()); err != nil {
		return nil, err
	}
	shards := r.router.current()
	batches := make([][]invalidation.Key, max(r.router.count(), 1))
	sizes := make([]int, len(batches))
	for _, key := range keys {
		if err := key.Check(); err != nil {
			return nil, err
		}
		i := key.ShardIndex(len(batches))
		batches[i] = append(batches[i], invalidation.Key{Encoded: key.Encoded, Route: key.route})
		sizes[i] += keySize(key.Encoded)
		if len(shards) == len(batches) && sizes[i] > shards[i].Group.MaxOperation() {
			return nil, shards[i].tooLargeError(sizes[i])
		}
	}
	return batches, nil
}

func (r *keyRemover) Set() *invalidation.Set                 { return r.pending }
func (r *keyRemover) Outage(at invalidation.Position) uint64 { return r.router.outage(at) }
func (r *keyRemover) LogField() (key, value string)          { return "map", r.target.Name }

func (r *keyRemover) SharesQueue(other invalidation.Remover) bool {
	o, ok := other.(*keyRemover)
	return ok && o.target.Type == r.target.Type && o.replicated == r.replicated
}

// Remove implements [invalidation.Remover]. Failures do not count as failed writes, because no caller sees
// them.
func (r *keyRemover) Remove(ctx context.Context, at invalidation.Position,
	keys []invalidation.Key) (removed []string, err error) {
	shards, err := r.router.open(ctx)
	if err != nil {
		return nil, err
	}
	batches := make([][]string, len(shards))
	sizes := make([]int, len(shards))
	for _, key := range keys {
		i := shardIndex(key.Route, len(shards))
		size := keySize(key.Encoded)
		if sizes[i] == 0 || sizes[i]+size <= shards[i].Group.MaxOperation() { // keys that do not fit stay queued
			batches[i] = append(batches[i], key.Encoded)
			sizes[i] += size
		}
	}
	shards = slices.DeleteFunc(slices.Clone(shards), func(s *Shard) bool {
		return !at.Overlaps(s.at) || (len(keys) > 0 && sizes[s.at.Index] == 0)
	})
	results := panics.ForEach(shards, func(_ int, s *Shard) error {
		kind := command.Delete
		if len(keys) == 0 {
			kind = command.Clear
		}
		_, err := s.submitDeclared(ctx, sizes[s.at.Index], func(dst []byte, timeout uint64) []byte {
			if kind == command.Clear {
				return command.AppendClear(dst, timeout, r.target)
			}
			return command.AppendDelete(dst, timeout, r.target, batches[s.at.Index])
		})
		if err == nil {
			s.count(kind, nil)
		}
		return err
	})
	for i, s := range shards {
		if results[i] == nil {
			removed = append(removed, batches[s.at.Index]...)
		}
	}
	return removed, errors.Join(results...)
}

// pendingMemory is the [invalidation.Memory] of a node.
type pendingMemory struct{ node *node.Node }

// Limit returns a quarter of the memory that is available for unreplicated data, but at least 1/64 of the memory
// budget. The floor exists because exceeding the limit is costly: a whole map is cleared.
func (m pendingMemory) Limit() int64 {
	return max(m.node.MetadataState().Local.Limit()/4, m.node.MemoryBudget()/64)
}

func (m pendingMemory) Reserve(bytes int64) { m.node.MetadataState().Local.Reserve(bytes) }
