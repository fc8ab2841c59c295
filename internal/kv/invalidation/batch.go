package invalidation

import (
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// A batch holds consecutive invalidations, of which each Raft group applies its part in one step.
//
// Nothing can be loaded between the removals of one step, so a batch may store a repeat only once. Across batches, both
// must stay. Suppose that a page is built from a price. Without the second page of "page, price, page", or the first
// price of "price, page, price", the page could be rebuilt from the old price after its last removal.
//
// Repeats therefore disappear only when neighboring batches are merged. The queue's mutex guards a batch.
type batch struct {
	parts   []*part // by slot; nil if the group has nothing to apply
	tags    tagList // stored once for all groups; empty unless some part has the scope listedTags
	senders int     // the attempts in flight that read the batch's slices
}

// A part is what one group has yet to apply of a batch.
type part struct {
	stamp
	lists []*keyList // one per map
	scope tagScope
}

// A stamp identifies a range of calls.
type stamp struct {
	first, last uint64    // their sequence numbers
	since       time.Time // the time of the first
}

// A tagScope says which tagged entries a group must remove. Each includes the previous one.
type tagScope uint8

const (
	noTags     tagScope = iota
	listedTags          // those with one of the batch's tags
	allTags             // all of them, after an overflow
)

// part returns the part in a slot, which it creates if necessary, and extends to the calls in s.
func (b *batch) part(slot int, s stamp) *part {
	if b.parts[slot] == nil {
		b.parts[slot] = &part{stamp: s}
	}
	p := b.parts[slot]
	if s.first < p.first {
		p.first = s.first
		p.since = s.since
	}
	p.last = max(p.last, s.last)
	return p
}

// setScope changes the scope of p. If that narrows it, or ends listedTags, the caller must call trim.
func (b *batch) setScope(p *part, scope tagScope) {
	count := func(scope tagScope, n int32) {
		if scope != noTags {
			b.tags.set.holders.Add(n)
		}
		if scope == allTags {
			b.tags.set.wildcards.Add(n)
		}
	}
	count(scope, 1) // first, so that readers never see a gap
	count(p.scope, -1)
	p.scope = scope
}

// finish drops the part in a slot.
func (b *batch) finish(slot int) {
	if p := b.parts[slot]; p != nil {
		p.dropLists(func(Map) bool { return true })
		b.setScope(p, noTags)
		b.trim()
	}
}

// trim drops the empty parts, and the tags if no group needs them.
func (b *batch) trim() {
	var inUse [allTags + 1]bool
	for slot, p := range b.parts {
		switch {
		case p == nil:
		case p.scope == noTags && len(p.lists) == 0:
			b.parts[slot] = nil
		default:
			inUse[p.scope] = true
		}
	}
	if inUse[listedTags] {
		return
	}
	b.tags.replaced += len(b.tags.hashes)
	b.tags.drop()
	if !inUse[allTags] {
		b.tags.replaced = 0
	}
}

func (b *batch) isEmpty() bool {
	return !slices.ContainsFunc(b.parts, func(p *part) bool { return p != nil })
}

// canMerge reports whether b can absorb next, the batch that follows it. Each group's part must still fit into one
// operation, and no group may get tags that it has already applied.
func (b *batch) canMerge(next *batch, limit size) bool {
	if b.senders > 0 || next.senders > 0 {
		return false
	}
	bothHaveTags := len(b.tags.hashes) > 0 && len(next.tags.hashes) > 0
	for slot, p := range b.parts {
		other := next.parts[slot]
		if p != nil && other != nil && b.size(p).plus(next.size(other)).exceeds(limit) {
			return false
		}
		narrower := min(p.tagScope(), other.tagScope())
		wider := max(p.tagScope(), other.tagScope())
		if bothHaveTags && narrower == noTags && wider == listedTags {
			return false
		}
	}
	return true
}

// merge moves the contents of next to b.
func (b *batch) merge(next *batch) {
	b.tags.add(next.tags.hashes)
	b.tags.replaced += next.tags.replaced
	next.tags.drop()
	for slot, from := range next.parts {
		if from == nil {
			continue
		}
		p := b.part(slot, from.stamp)
		b.setScope(p, max(p.scope, from.scope))
		next.setScope(from, noTags)
		for _, l := range from.lists {
			p.absorb(l)
		}
	}
	b.trim()
}

// appendRemovals appends the removals of p, a part of b. They share memory with b.
func (b *batch) appendRemovals(removals []Removal, p *part) []Removal {
	for _, l := range p.lists {
		removals = append(removals, Removal{Map: l.m, Keys: l.keys, All: l.all})
	}
	switch p.scope {
	case listedTags:
		return append(removals, Removal{Tags: b.tags.hashes})
	case allTags:
		return append(removals, Removal{All: true})
	}
	return removals
}

// tagScope returns the scope of p, which may be nil.
func (p *part) tagScope() tagScope {
	if p == nil {
		return noTags
	}
	return p.scope
}

// find returns the list of a map, or nil. p may be nil.
func (p *part) find(m Map) *keyList {
	if p == nil {
		return nil
	}
	for _, l := range p.lists {
		if l.m == m {
			return l
		}
	}
	return nil
}

// list returns the list of a map, which it creates if necessary.
func (p *part) list(m Map) *keyList {
	l := p.find(m)
	if l == nil {
		l = newKeyList(m)
		p.lists = append(p.lists, l)
	}
	return l
}

// absorb takes over a list from another part.
func (p *part) absorb(from *keyList) {
	l := p.find(from.m)
	if l == nil {
		p.lists = append(p.lists, from)
		return
	}
	l.merge(from)
}

// dropLists drops the lists of the maps that match.
func (p *part) dropLists(match func(Map) bool) {
	for _, l := range p.lists {
		if match(l.m) {
			l.release()
		}
	}
	p.lists = slices.DeleteFunc(p.lists, func(l *keyList) bool { return match(l.m) })
}

// A size is an upper bound on the size of an operation.
type size struct{ elements, tags, bytes int }

const (
	// maxBatchBytes limits an operation even if the cluster accepts more, so that it arrives within the timeout of
	// an attempt on a slow link.
	maxBatchBytes = 512 << 10
	// maxBatchTags limits the tags of an operation while no group is failing. All partitions receive them at the
	// same time, and their logs share one budget. If those had to wait for memory, the attempts would fail.
	maxBatchTags = 4 * chunkItems
	// removalOverhead is the size of an encoded removal without its map's name and its keys or tags, in bytes.
	removalOverhead = 20
	// keyOverhead is the size of a key's length prefix, in bytes.
	keyOverhead = 3
)

// batchSize returns the limit of one operation. It is higher if a group is failing, so that more repeats can be
// merged. The caller holds mu.
func (q *Queue) batchSize() size {
	limit := size{command.MaxElements, maxBatchTags, min(q.maxOperation, maxBatchBytes)}
	if slices.ContainsFunc(q.cursors, func(c *cursor) bool { return c.failing }) {
		limit.tags = command.MaxInvalidatedTags
	}
	return limit
}

// size returns the size of p, a part of b.
func (b *batch) size(p *part) (s size) {
	for _, l := range p.lists {
		s.elements += 1 + len(l.keys)
		s.bytes += removalOverhead + len(l.m.Name) + keyOverhead*len(l.keys) + l.keyBytes
	}
	if p.scope != noTags {
		s.elements++
		s.bytes += removalOverhead
	}
	if p.scope == listedTags {
		s.tags = len(b.tags.hashes)
		s.bytes += (1 + command.TagSize) * len(b.tags.hashes)
	}
	return s
}

func (s size) plus(other size) size {
	return size{s.elements + other.elements, s.tags + other.tags, s.bytes + other.bytes}
}

func (s size) exceeds(limit size) bool {
	return s.elements > limit.elements || s.tags > limit.tags || s.bytes > limit.bytes
}
