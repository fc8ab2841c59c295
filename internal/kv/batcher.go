package kv

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/panics"
)

// shardBatch is the part of a multi-key write that belongs to one shard.
type shardBatch struct {
	shard *Shard
	keys  []string
	pairs []byte // the encoded keys and values; used only by SetMany
}

// batcher groups the keys of a write by shard.
type batcher struct {
	m       *Map
	shards  []*Shard
	batches []*shardBatch // indexed like shards; nil for a shard without keys
}

// addKey adds key to the batch of its shard, and returns that batch. It returns nil if router.locate cannot
// determine the key's shard.
func (b batcher) addKey(ctx context.Context, key Key) (*shardBatch, error) {
	if err := key.Check(); err != nil {
		return nil, err
	}
	i, err := b.m.router.locate(ctx, key, len(b.shards))
	if errors.Is(err, errs.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return b.addKeyTo(i, key), nil
}

// addRemoval is like addKey, but adds the key to all batches if it cannot determine the key's shard. No shard holds
// such a key, but a running load may be about to store it in any of them.
func (b batcher) addRemoval(ctx context.Context, key Key) error {
	batch, err := b.addKey(ctx, key)
	if batch != nil || err != nil {
		return err
	}
	for shard := range b.shards {
		b.addKeyTo(shard, key)
	}
	return nil
}

func (b batcher) addKeyTo(shard int, key Key) *shardBatch {
	if b.batches[shard] == nil {
		b.batches[shard] = &shardBatch{shard: b.shards[shard]}
	}
	b.batches[shard].keys = append(b.batches[shard].keys, key.Encoded)
	return b.batches[shard]
}

func (b batcher) addEntry(ctx context.Context, key Key, v Value) error {
	batch, err := b.addKey(ctx, key)
	if batch == nil {
		return err
	}
	if err := b.m.CheckValue(v); err != nil && v.TTL != command.Remove {
		return err
	}
	batch.pairs = command.AppendPair(batch.pairs, key.Encoded, v.Bytes, v.TTL, v.Tags)
	if len(batch.pairs) > batch.shard.Group.MaxOperation() {
		return batch.shard.tooLargeError(len(batch.pairs))
	}
	return nil
}

// submit submits one operation per batch, concurrently. It returns a *PartialError if some shards have
// applied their operation, or still may, and others have not.
func (b batcher) submit(ctx context.Context, op string, kind command.Kind,
	operation func(*shardBatch) (size int, encode forward.Encode)) error {
	batches := slices.DeleteFunc(b.batches, func(batch *shardBatch) bool { return batch == nil })
	if len(batches) != 1 { // for a single batch, Shard.Do performs these checks
		if err := b.m.Engine.CheckUsable(ctx); err != nil {
			return b.m.Wrap(op, err)
		}
	}
	done := b.m.Engine.expectMembers(b.m.waitsForAll)
	results := panics.ForEach(batches, func(_ int, batch *shardBatch) error {
		size, encode := operation(batch)
		_, err := batch.shard.Do(ctx, kind, op, size, encode)
		return err
	})
	done()
	joined := errors.Join(results...)
	if joined == nil && len(batches) > 0 {
		b.m.awaitMembers(ctx)
	}
	if joined == nil || len(batches) == 1 {
		return joined
	}
	partial := &PartialError{make(map[string]error), make(map[int]error)}
	for i, err := range results {
		if err == nil {
			continue
		}
		partial.Partitions[batches[i].shard.at.Index] = err
		for _, key := range batches[i].keys {
			partial.Failed[key] = err
		}
	}
	if len(partial.Partitions) == len(batches) && !errors.Is(joined, errs.ErrUnknownOutcome) {
		return joined
	}
	return partial
}

// PartialError is imdgo.PartialError with encoded keys.
type PartialError struct {
	Failed     map[string]error
	Partitions map[int]error
}

// Error implements error.
func (e *PartialError) Error() string {
	return fmt.Sprintf("%d partitions did not acknowledge the write: %v", len(e.Partitions),
		errors.Join(e.Unwrap()...))
}

// Unwrap returns the errors of the failed partitions, ordered by partition.
func (e *PartialError) Unwrap() []error {
	var all []error
	for _, id := range slices.Sorted(maps.Keys(e.Partitions)) {
		all = append(all, e.Partitions[id])
	}
	return all
}
