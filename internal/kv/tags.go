package kv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/store"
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

// HasTags reports whether the map was opened with a TagsFunc.
func (m *Map) HasTags() bool { return m.Schema.tagsFunc != nil }

// tagRemover is the [remover] for tag invalidations. It reuses the queues for key invalidations, with tags
// as keys and Raft groups as shards. Unlike a key, a tag is queued for every shard. Shard 0 is the metadata
// group, and shard i+1 is partition i.
type tagRemover struct {
	store   *Store
	pending pendingSet
	applied [1 + partition.MaxCount]atomic.Pointer[appliedTags] // the tail of each group's appliedTags list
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
	var keys []Key
	for tag := range tags.Keys() {
		key := string(tag)
		keys = append(keys, Key{key, key})
	}
	groups := s.groupCount()
	tickets, err := s.invalidations.add(s, &s.tags, slices.Repeat([][]Key{keys}, groups))
	if err != nil {
		return false, errs.Wrap(opInvalidateTags, "", err)
	}
	s.Observer.ForgetTags(tags)
	ctx, cancel := context.WithTimeout(ctx, maxInvalidateWait)
	defer cancel()
	// If this node learns of the partitions during the wait, await their queues too; see enqueueForPartitions.
	if applied, err = awaitTickets(ctx, tickets); applied && s.groupCount() != groups {
		applied, err = awaitTickets(ctx, s.tags.pending.tickets(position{0, groups}))
	}
	return applied, errs.Wrap(opInvalidateTags, "", err)
}

func (s *Store) groupCount() int { return 1 + len(s.node.Partitions().All()) }

func (r *tagRemover) set() *pendingSet               { return &r.pending }
func (r *tagRemover) sharesQueue(other remover) bool { return other == r }

func (r *tagRemover) logField() (key, value string) { return "tags", "all" }

func (r *tagRemover) outageAt(p position) uint64 {
	if parts := r.store.node.Partitions().All(); p.index > 0 && p.total == 1+len(parts) {
		return parts[p.index-1].Outage()
	}
	return r.store.node.Outage()
}

var errPartitionsUnknown = errors.New("partitions are not known yet")

// remove implements remover: it sends the removal of tags to the group at a position. The tags may have
// been queued before this node knew the current partitions, which it may learn only from the metadata
// group's log. In that case, remove sends them to the metadata group, and then adds them to the queue of
// each partition.
func (r *tagRemover) remove(ctx context.Context, at position, keys []Key) (removed []string, err error) {
	n := r.store.node
	keys = keys[:min(len(keys), maxInvalidateTags)]
	for _, key := range keys {
		removed = append(removed, key.Encoded)
	}
	resets := n.Reads.Resets()
	if at.overlaps(position{0, r.store.groupCount()}) {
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
	case at.total != 1+len(parts):
		r.enqueueForPartitions(keys, 1+len(parts))
	case at.index > 0:
		if err := r.send(ctx, at.index, parts[at.index-1], removed); err != nil {
			return nil, err
		}
	}
	return removed, nil
}

// enqueueForPartitions adds the tags in keys to the queue of each partition. If keys is empty, it queues
// the removal of all tagged entries. Each partition has its own queue, so that retries for an unavailable
// partition do not repeat the removal in the other groups.
//
// It is safe to call while the cache is closing, because Close is still waiting for the caller's queue to
// drain.
func (r *tagRemover) enqueueForPartitions(keys []Key, groups int) {
	all := &r.store.invalidations
	all.mu.Lock()
	defer all.mu.Unlock()
	for i := 1; i < groups; i++ {
		t, _ := all.enqueue(r.store, r, position{i, groups}, keys, false)
		t.abandon(len(keys) == 0)
	}
}

// abandon releases a ticket that no caller will await. If removeAll is set, it also replaces the queue's
// keys with a Clear. The caller holds invalidations.mu.
func (t ticket) abandon(removeAll bool) {
	t.set().mu.Lock()
	defer t.set().mu.Unlock()
	if t.waiters--; removeAll {
		t.collapse()
		t.replacedByClear++
	}
}

// send removes from group i the entries that carry any of the tags. If tags is empty, it removes all tagged
// entries.
func (r *tagRemover) send(ctx context.Context, i int, g raftGroup, tags []string) error {
	_, err := g.Do(ctx, len(tags)*(1+command.TagSize), func(dst []byte, timeout uint64) []byte {
		if len(tags) == 0 {
			return command.AppendClearTagged(dst, timeout)
		}
		return command.AppendDeleteTagged(dst, timeout, tags)
	})
	if err != nil {
		return err
	}
	r.pending.mu.Lock()
	defer r.pending.mu.Unlock()
	tail := r.tail(i)
	tail.tags, tail.next = tags, new(appliedTags)
	r.applied[i].Store(tail.next)
	return nil
}

func (r *tagRemover) tail(i int) *appliedTags {
	if r.applied[i].Load() == nil {
		r.applied[i].CompareAndSwap(nil, new(appliedTags))
	}
	return r.applied[i].Load()
}

// tagPosition returns the position of the shard's group for the tagRemover.
func (s *Shard) tagPosition() position {
	if s.Part != nil {
		return position{1 + s.index, 1 + s.total}
	}
	return position{0, s.Store.groupCount()}
}

// HidesTags reports whether an invalidation of any of the tags is pending in the shard's group.
func (s *Shard) HidesTags(tags command.Tags) bool {
	if p := &s.Store.tags.pending; len(tags) > 0 && p.active.Load() {
		at := s.tagPosition()
		for tag := range tags.Keys() {
			if p.hides(at, string(tag)) {
				return true
			}
		}
	}
	return false
}

// A tagFilter hides an entry if an invalidation of one of its tags was pending at any time during a lookup.
//
// For a key, a reader consults the [pendingSet] before the lookup. That is impossible for tags, which the
// reader learns only from the entry. By the time it has found a stale entry, the tag may have left the set,
// so the filter also checks the removals that were applied during the lookup.
type tagFilter struct {
	shard *Shard
	from  *appliedTags // the list's tail when the lookup started; nil if no tag was pending then
}

// newTagFilter returns a filter for one lookup. It must be called before the lookup starts.
func (s *Shard) newTagFilter() tagFilter {
	if !s.Store.tags.pending.active.Load() {
		return tagFilter{}
	}
	return tagFilter{s, s.Store.tags.tail(s.tagPosition().index)}
}

func (f tagFilter) hides(tags command.Tags) bool {
	if f.from == nil || len(tags) == 0 {
		return false
	}
	// Check the pending set first, because a tag enters the applied list before it leaves the set.
	if f.shard.HidesTags(tags) {
		return true
	}
	for a, tail := f.from, f.shard.Store.tags.tail(f.shard.tagPosition().index); a != tail; a = a.next {
		for tag := range tags.Keys() {
			if len(a.tags) == 0 || slices.Contains(a.tags, string(tag)) {
				return true
			}
		}
	}
	return false
}

// findVisible is like [fsm.Table.Find], but reports an entry as missing if an invalidation of one of its tags is
// pending.
func (s *Shard) findVisible(key string) store.Found {
	filter := s.newTagFilter()
	if found := s.Table.Find(s.Target.Type, key); found.Value != nil && !filter.hides(found.Value.Tags()) {
		return found
	}
	return store.Found{}
}

// AwaitTagRemovals is like [Shard.AwaitRemovals], but waits for all tag invalidations that are pending in
// the shard's group.
func (s *Shard) AwaitTagRemovals(ctx context.Context, deadline time.Time) bool {
	return s.awaitPending(ctx, deadline, s.Store.tags.pending.tickets(s.tagPosition()))
}
