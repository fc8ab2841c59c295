package kv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/partition"
)

const (
	opInvalidateTags = "invalidating tags"

	maxTagLength      = 255
	maxInvalidateTags = 1024
)

// encodeTags encodes tags, and checks that they are valid and that at most limit are distinct. It returns
// the encoded tags even with an error, because a loaded value that cannot be stored is still returned to
// the callers that share its load, and they must check its tags for invalidations.
func encodeTags(names []string, limit int) (command.Tags, error) {
	tags := command.NewTags(names)
	for _, name := range names {
		if name == "" {
			return tags, errs.Invalidf("tag is empty")
		}
		if len(name) > maxTagLength {
			return tags, fmt.Errorf("%w: tag is %d bytes (max %d)", errs.ErrTooLarge, len(name), maxTagLength)
		}
	}
	if tags.Len() > limit {
		return tags, fmt.Errorf("%w: %d tags (max %d)", errs.ErrTooLarge, tags.Len(), limit)
	}
	return tags, nil
}

// tagRemover is the [invalidation.Remover] for tags. It reuses the queues for key invalidations, with tags
// as keys and Raft groups as shards. Unlike a key, a tag is queued for every shard. Shard 0 is the metadata
// group, and shard i+1 is partition i.
type tagRemover struct {
	node    *node.Node
	queues  *invalidation.Manager
	pending invalidation.Set

	appendMu sync.Mutex                                          // held while an appliedTags list is extended
	applied  [1 + partition.MaxCount]atomic.Pointer[appliedTags] // the tail of each group's appliedTags list
}

// appliedTags is an element of a linked list of the tag removals that a group has applied for this node.
// The tagRemover refers only to the list's empty tail, and a reader refers to the element that was the tail
// when its lookup started. Older elements are garbage collected, so the list needs no trimming.
type appliedTags struct {
	tags []string // empty if all tagged entries were removed
	next *appliedTags
}

// InvalidateTags hides the entries with any of the tags on this node, and removes them from the cluster
// at least once. It reports whether all groups have applied the removal.
func (s *Store) InvalidateTags(ctx context.Context, names []string) (applied bool, err error) {
	defer errs.Catch(s.Fail, &err)
	tags, err := encodeTags(names, maxInvalidateTags)
	if err := cmp.Or(s.Err(), err); err != nil {
		return false, errs.Wrap(opInvalidateTags, "", err)
	}
	var keys []invalidation.Key
	for tag := range tags.Keys() {
		key := string(tag)
		keys = append(keys, invalidation.Key{Encoded: key, Route: key})
	}
	groups := groupCount(s.node)
	tickets, err := s.invalidations.Add(&s.tags, slices.Repeat([][]invalidation.Key{keys}, groups))
	if err != nil {
		return false, errs.Wrap(opInvalidateTags, "", err)
	}
	s.Observer.ForgetTags(tags)
	ctx, cancel := context.WithTimeout(ctx, invalidation.MaxWait)
	defer cancel()
	// If this node learns of the partitions during the wait, await their queues too; see enqueueForPartitions.
	applied, err = invalidation.AwaitAll(ctx, tickets)
	if applied && groupCount(s.node) != groups {
		tickets = s.tags.pending.Tickets(invalidation.Position{Index: 0, Total: groups})
		applied, err = invalidation.AwaitAll(ctx, tickets)
	}
	return applied, errs.Wrap(opInvalidateTags, "", err)
}

// groupCount returns the number of Raft groups that a node knows of.
func groupCount(n *node.Node) int { return 1 + len(n.Partitions().All()) }

func (r *tagRemover) Set() *invalidation.Set                      { return &r.pending }
func (r *tagRemover) SharesQueue(other invalidation.Remover) bool { return other == r }

func (r *tagRemover) LogField() (key, value string) { return "tags", "all" }

func (r *tagRemover) Outage(p invalidation.Position) uint64 {
	if parts := r.node.Partitions().All(); p.Index > 0 && p.Total == 1+len(parts) {
		return parts[p.Index-1].Outage()
	}
	return r.node.Outage()
}

var errPartitionsUnknown = errors.New("partitions are not known yet")

// Remove sends the removal of tags to the group at a position. The tags may have
// been queued before this node knew the current partitions, which it may learn only from the metadata
// group's log. In that case, Remove sends them to the metadata group, and then adds them to the queue of
// each partition.
func (r *tagRemover) Remove(ctx context.Context, at invalidation.Position,
	keys []invalidation.Key) (removed []string, err error) {
	n := r.node
	keys = keys[:min(len(keys), maxInvalidateTags)]
	for _, key := range keys {
		removed = append(removed, key.Encoded)
	}
	resets := n.Reads.Resets()
	if at.Overlaps(invalidation.Position{Index: 0, Total: groupCount(n)}) {
		err = r.send(ctx, 0, n, removed)
	} else if !n.Partitions().Exist() { // the cluster restarted without them, or the replica lags
		err = n.Reads.Barrier(ctx)
	}
	if err != nil {
		return nil, err
	}
	switch exist, parts := n.Partitions().Exist(), n.Partitions().All(); {
	case exist && parts == nil, n.Reads.Resets() != resets:
		return nil, errPartitionsUnknown
	case !exist:
	case at.Total != 1+len(parts):
		r.enqueueForPartitions(keys, 1+len(parts))
	case at.Index > 0:
		if err := r.send(ctx, at.Index, parts[at.Index-1], removed); err != nil {
			return nil, err
		}
	}
	return removed, nil
}

// enqueueForPartitions adds the tags in keys to the queue of each partition. If keys is empty, it queues
// the removal of all tagged entries. Each partition has its own queue, so that retries for an unavailable
// partition do not repeat the removal in the other groups.
func (r *tagRemover) enqueueForPartitions(keys []invalidation.Key, groups int) {
	var partitions []invalidation.Position
	for i := 1; i < groups; i++ {
		partitions = append(partitions, invalidation.Position{Index: i, Total: groups})
	}
	r.queues.Requeue(r, partitions, keys)
}

// send removes from group i the entries that carry any of the tags. If tags is empty, it removes all tagged
// entries.
func (r *tagRemover) send(ctx context.Context, i int, g raftGroup, tags []string) error {
	_, err := g.Do(ctx, len(tags)*(1+command.TagSize), func(dst []byte, timeout uint64) []byte {
		if len(tags) == 0 {
			return command.AppendClearTagged(dst, timeout)
		}
		hashes := make([]uint64, len(tags))
		for i, tag := range tags {
			hashes[i] = command.Tags(tag).Hash(0)
		}
		return command.AppendDeleteTagged(dst, timeout, hashes)
	})
	if err != nil {
		return err
	}
	r.appendMu.Lock()
	defer r.appendMu.Unlock()
	tail := r.tail(i)
	tail.tags = tags
	tail.next = new(appliedTags)
	r.applied[i].Store(tail.next)
	return nil
}

func (r *tagRemover) tail(i int) *appliedTags {
	if r.applied[i].Load() == nil {
		r.applied[i].CompareAndSwap(nil, new(appliedTags))
	}
	return r.applied[i].Load()
}
