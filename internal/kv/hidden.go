package kv

import (
	"context"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
	"github.com/inelpandzic/imdgo/internal/store"
)

// This file applies pending invalidations to the reads of a shard.

// Hides reports whether reads must treat key as missing because its invalidation is pending.
func (s *Shard) Hides(key string) bool { return s.pending.IsActive() && s.pending.Hides(s.at, key) }

// HidesTags reports whether an invalidation of any of the tags is pending in the shard's group.
func (s *Shard) HidesTags(tags command.Tags) bool {
	pending := &s.Store.tags.pending
	if len(tags) == 0 || !pending.IsActive() {
		return false
	}
	at := s.backend.tagPosition()
	for tag := range tags.Keys() {
		if pending.Hides(at, string(tag)) {
			return true
		}
	}
	return false
}

// hider combines [Shard.Hides] and [Shard.HidesTags] for a reader that looks up many entries before it
// checks them. The returned function also hides the keys and tags that were pending when hider was called.
func (s *Shard) hider() func(key string, tags command.Tags) bool {
	keysBefore := s.pending.Snapshot(s.at)
	tagsBefore := s.Store.tags.pending.Snapshot(s.backend.tagPosition())
	return func(key string, tags command.Tags) bool {
		for tag := range tags.Keys() {
			if tagsBefore.Hides(string(tag)) {
				return true
			}
		}
		return keysBefore.Hides(key) || s.Hides(key) || s.HidesTags(tags)
	}
}

// A tagFilter hides an entry if an invalidation of one of its tags was pending at any time during a lookup.
//
// For a key, a reader consults the [invalidation.Set] before the lookup. That is impossible for tags, which the
// reader learns only from the entry. By the time it has found a stale entry, the tag may have left the set,
// so the filter also checks the removals that were applied during the lookup.
type tagFilter struct {
	shard *Shard
	from  *appliedTags // the list's tail when the lookup started; nil if no tag was pending then
}

// newTagFilter returns a filter for one lookup. It must be called before the lookup starts.
func (s *Shard) newTagFilter() tagFilter {
	if !s.Store.tags.pending.IsActive() {
		return tagFilter{}
	}
	return tagFilter{s, s.Store.tags.tail(s.backend.tagPosition().Index)}
}

func (f tagFilter) hides(tags command.Tags) bool {
	if f.from == nil || len(tags) == 0 {
		return false
	}
	// Check the pending set first, because a tag enters the applied list before it leaves the set.
	if f.shard.HidesTags(tags) {
		return true
	}
	for a, tail := f.from, f.shard.Store.tags.tail(f.shard.backend.tagPosition().Index); a != tail; a = a.next {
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

// AwaitRemovals waits until the pending invalidations of keys have been applied. It reports false if the
// deadline passes or ctx is done first, or if there is an outage.
func (s *Shard) AwaitRemovals(ctx context.Context, deadline time.Time, keys []string) bool {
	return !slices.ContainsFunc(keys, s.Hides) || s.awaitTickets(ctx, deadline, s.pending.Tickets(s.at))
}

// AwaitTagRemovals is like [Shard.AwaitRemovals], but waits for all tag invalidations that are pending in
// the shard's group.
func (s *Shard) AwaitTagRemovals(ctx context.Context, deadline time.Time) bool {
	return s.awaitTickets(ctx, deadline, s.Store.tags.pending.Tickets(s.backend.tagPosition()))
}

func (s *Shard) awaitTickets(ctx context.Context, deadline time.Time, tickets []invalidation.Ticket) bool {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for _, t := range tickets {
		_, _ = t.Await(ctx) // errors are reported elsewhere: Invalidate returns them, or the queue logs them
	}
	return ctx.Err() == nil && s.Outage() == 0
}
