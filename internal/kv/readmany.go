package kv

import (
	"cmp"
	"context"
	"errors"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// This file reads several keys of a partitioned map.

// readMany looks up keys in a partitioned map, with one request per node, and calls decode with the result
// for keys[i]. Missing and unreadable entries are not errors. If some requests fail, it still decodes the
// other responses.
func (m *Map) readMany(ctx context.Context, keys []Key, decode func(i int, h Hit) error) error {
	if err := m.awaitContact(ctx, &ReadOptions{}); err != nil {
		return err
	}
	shards, err := m.Shards(ctx)
	if err != nil {
		return staleIfBounded(m.guarantee, err)
	}
	var reads []partition.KeyRead
	var indexes []int // indexes[n] is the index in keys of reads[n]
	for i, key := range keys {
		at, err := m.router.locate(ctx, key, len(shards))
		if err != nil {
			return err
		}
		if shards[at].Hides(key.Encoded) {
			m.Counters.CountRead(false)
		} else {
			reads = append(reads, partition.KeyRead{Partition: at, Key: key.Encoded})
			indexes = append(indexes, i)
		}
	}
	entries, failed := m.readPartitions(ctx, len(shards), reads,
		func(n int) *Shard { return shards[reads[n].Partition] })
	for n, e := range entries {
		err := decode(indexes[n], Hit{shards[reads[n].Partition], e})
		if isForeignError(err) {
			continue // treated as a miss; decode has already counted the mismatch
		} else if errors.Is(err, errs.ErrMapMismatch) {
			m.Checker.warnUnreadable(err)
		} else if errors.Is(err, errs.ErrTimeout) { // the renewal queue of this partition is full
			failed = cmp.Or(failed, err)
		} else if err != nil && err != errs.ErrNotFound {
			return err
		}
	}
	return staleIfBounded(m.guarantee, failed)
}

// readPartitions is like [partition.Partitions.Read], but reports an entry as missing if an invalidation of
// one of its tags is pending. shardOf returns the shard of reads[n].
func (m *Map) readPartitions(ctx context.Context, count int, reads []partition.KeyRead,
	shardOf func(n int) *Shard) ([]group.Entry, error) {
	var filters []invalidation.TagFilter
	if m.Engine.invalidations.Tags().IsActive() {
		for n := range reads {
			filters = append(filters, shardOf(n).newTagFilter())
		}
	}
	entries, err := m.Engine.node.Partitions().Read(ctx, lookupOptions(m.Target, m.guarantee), count, reads)
	for n := range min(len(filters), len(entries)) {
		if filters[n].Hides(entries[n].Tags) {
			entries[n] = group.Entry{}
		}
	}
	return entries, err
}
