package invalidation

import (
	"maps"
	"slices"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// A Set summarizes the pending keys of one map, or the pending tags, so that most reads need not lock the queue. The
// zero value is an empty set.
type Set struct {
	holders atomic.Int32 // the parts that hold anything of the set; if it is 0, a read checks nothing else

	// In an application that invalidates constantly, the set is almost always active. The counters below let the
	// readers of other keys skip the mutex. Readers load a bucket first, and then wildcards.
	wildcards atomic.Int32      // the parts that remove the whole map, or all tagged entries
	buckets   [256]atomic.Int32 // the keys or tags, by hash
}

// IsActive reports whether anything is pending. It is a single atomic load, with which most reads skip [Queue.Hides].
func (s *Set) IsActive() bool { return s.holders.Load() != 0 }

// Len returns the approximate number of pending keys or tags, including repeats.
func (s *Set) Len() (n int64) {
	for i := range s.buckets {
		n += int64(s.buckets[i].Load())
	}
	return n
}

func (s *Set) bucket(hash uint64) *atomic.Int32   { return &s.buckets[hash%uint64(len(s.buckets))] }
func (s *Set) keyBucket(key string) *atomic.Int32 { return s.bucket(xxhash.Sum64String(key)) }

func (s *Set) mayContainKey(key string) bool {
	return s.keyBucket(key).Load() != 0 || s.wildcards.Load() != 0
}

func (s *Set) mayContainAnyTag(tags command.Tags) bool {
	for i := range tags.Len() {
		if s.bucket(tags.Hash(i)).Load() != 0 {
			return true
		}
	}
	return s.wildcards.Load() != 0
}

// Tags returns the set of the pending tags.
func (q *Queue) Tags() *Set { return &q.tags }

// Hides reports whether reads in a group must treat a key of the set's map as missing, because its invalidation is
// pending.
//
// A reader must call Hides before it looks the key up. In the opposite order, it could find the stale entry, the
// removal could then be applied and leave the queue, and the reader would return the stale entry.
func (q *Queue) Hides(g Group, s *Set, key string) bool {
	return s.mayContainKey(key) && q.anyPart(g, func(_ *batch, p *part) bool { return p.containsKey(s, key) })
}

// containsKey reports whether p removes a key of the set's map.
func (p *part) containsKey(s *Set, key string) bool {
	return slices.ContainsFunc(p.lists, func(l *keyList) bool { return l.m.Set == s && l.contains(key) })
}

// HidesTags reports whether an invalidation of any of an entry's tags is pending in a group.
func (q *Queue) HidesTags(g Group, tags command.Tags) bool {
	if len(tags) == 0 || !q.tags.IsActive() || !q.tags.mayContainAnyTag(tags) {
		return false
	}
	return q.anyPart(g, func(b *batch, p *part) bool { return tagRemoval{p.scope, b.tags.hashes}.removes(tags) })
}

// anyPart calls match for the parts that can affect g, until it returns true, and reports whether it did.
func (q *Queue) anyPart(g Group, match func(*batch, *part) bool) bool {
	lock := q.mu.RLock()
	defer lock.Unlock()
	for _, c := range q.cursorsFor(g) {
		for _, b := range q.batches {
			if p := b.parts[c.slot()]; p != nil && match(b, p) {
				return true
			}
		}
	}
	return false
}

// A tagRemoval is the removal by tag in one part.
type tagRemoval struct {
	scope  tagScope
	hashes []uint64 // in ascending order
}

// removes reports whether r removes an entry with the tags, which must not be empty.
func (r tagRemoval) removes(tags command.Tags) bool {
	return r.scope == allTags || (r.scope == listedTags && containsAnyTag(r.hashes, tags))
}

// A TagFilter hides an entry if an invalidation of one of its tags was pending at any time during a lookup.
//
// For a key, a reader consults the queue before the lookup. That is impossible for tags, which the reader learns only
// from the entry. By the time it has found a stale entry, the tag may have left the queue, so the filter also checks
// the removals that were applied during the lookup.
type TagFilter struct {
	queue *Queue
	group Group
	from  *appliedTags // the list's tail when the lookup started; nil if no tag was pending then
}

// appliedTags is an element of a linked list of the tag removals that this node has seen applied. The queue refers
// only to the list's empty tail, and a filter to the element that was the tail when its lookup started. Older elements
// are garbage collected, so the list needs no trimming.
type appliedTags struct {
	tagRemoval
	slot int
	next *appliedTags
}

// recordApplied adds the tags of a part to the list, which must happen before they leave the queue. The caller holds
// mu.
func (q *Queue) recordApplied(b *batch, slot int) {
	scope := b.parts[slot].tagScope()
	if scope == noTags {
		return
	}
	tail := q.applied.Load()
	*tail = appliedTags{tagRemoval{scope, b.tags.share()}, slot, new(appliedTags)}
	q.applied.Store(tail.next)
}

// NewTagFilter returns a filter for one lookup in a group. It must be called before the lookup starts.
func (q *Queue) NewTagFilter(g Group) TagFilter {
	if !q.tags.IsActive() {
		return TagFilter{}
	}
	return TagFilter{q, g, q.applied.Load()}
}

// Hides reports whether the lookup must treat an entry with the tags as missing.
func (f TagFilter) Hides(tags command.Tags) bool {
	return f.from != nil && len(tags) > 0 && f.wasPending(tags)
}

func (f TagFilter) wasPending(tags command.Tags) bool {
	if f.queue.HidesTags(f.group, tags) {
		return true
	}
	tail := f.queue.applied.Load()
	for a := f.from; a != tail; a = a.next {
		if a.slot == f.group.slot() && a.removes(tags) {
			return true
		}
	}
	return false
}

// A Snapshot holds the invalidations that were pending at some time for one map in one group.
type Snapshot struct {
	keys    map[string]uint64
	allKeys bool
	tags    []tagRemoval
}

// Snapshot returns a copy of the pending invalidations that affect the set's map in a group.
func (q *Queue) Snapshot(g Group, s *Set) Snapshot {
	snapshot := Snapshot{keys: make(map[string]uint64)}
	q.anyPart(g, func(b *batch, p *part) bool {
		for _, l := range p.lists {
			if l.m.Set == s {
				maps.Copy(snapshot.keys, l.routes)
				snapshot.allKeys = snapshot.allKeys || l.all
			}
		}
		if p.scope != noTags {
			snapshot.tags = append(snapshot.tags, tagRemoval{p.scope, slices.Clone(b.tags.hashes)})
		}
		return false
	})
	return snapshot
}

// Hides reports whether an entry was hidden when the snapshot was taken.
func (s Snapshot) Hides(key string, tags command.Tags) bool {
	if _, ok := s.keys[key]; ok || s.allKeys {
		return true
	}
	return len(tags) > 0 && slices.ContainsFunc(s.tags, func(r tagRemoval) bool { return r.removes(tags) })
}
