package store

import (
	"slices"
	"sort"
)

// segmentSize is the maximum number of entries in a segment.
const segmentSize = 512

// sequence holds the entries of a map in insertion order, and gives them increasing numbers (see
// Entry.Number). Snapshots, walks and newly created eviction policies visit entries in this order. It
// takes 16 bytes per entry: the number in the entry, and a pointer in a segment.
//
// Iterating the index instead would lock a whole shard of it for long.
//
// A walk excludes the writer for one segment at a time, and remembers the last number that it saw.
// Numbers are never reused, so a walk yields no entry twice, even if segments
// are merged.
type sequence struct {
	segments []*segment // sorted by number, none empty
	last     uint64     // number of the most recently added entry
}

// segment holds the entries whose numbers are between first and last, in order. A removed entry
// leaves a nil.
type segment struct {
	first, last uint64
	entries     []*Entry
	entryCount  int
}

// add appends e.
func (s *sequence) add(e *Entry) {
	s.last++
	e.setNumber(s.last)
	last := len(s.segments) - 1
	if last < 0 || len(s.segments[last].entries) == segmentSize {
		s.segments = append(s.segments, &segment{first: e.Number(), entries: make([]*Entry, 0, segmentSize)})
		last++
	}
	g := s.segments[last]
	g.entries = append(g.entries, e)
	g.last = e.Number()
	g.entryCount++
}

// remove removes e, and merges sparse segments to free memory.
func (s *sequence) remove(e *Entry) {
	at := s.segmentOf(e.Number())
	g := s.segments[at]
	g.entries[g.indexOf(e)] = nil
	g.entryCount--
	if g.entryCount > segmentSize/4 {
		return
	}
	if g.entryCount == 0 {
		s.segments = slices.Delete(s.segments, at, at+1)
		return
	}
	if at > 0 && s.segments[at-1].canMerge(g) {
		s.merge(at - 1)
	} else if at+1 < len(s.segments) && g.canMerge(s.segments[at+1]) {
		s.merge(at)
	}
}

// segmentOf returns the index of the segment that contains number, or of the next segment.
func (s *sequence) segmentOf(number uint64) int {
	return sort.Search(len(s.segments), func(i int) bool { return s.segments[i].last >= number })
}

// indexOf returns the index of e in g.entries. The index follows from the entry's number, unless a merge
// has compacted the segment.
func (g *segment) indexOf(e *Entry) int {
	if i := int(e.Number() - g.first); i < len(g.entries) && g.entries[i] == e {
		return i
	}
	return slices.Index(g.entries, e)
}

// canMerge reports whether two segments fit into one. It leaves a quarter free, so that the result is not
// immediately merged again.
func (g *segment) canMerge(next *segment) bool {
	return g.entryCount+next.entryCount <= segmentSize*3/4
}

// merge merges a segment with the next one. It creates a new slice, so copies of the old entries
// stay valid.
func (s *sequence) merge(at int) {
	a := s.segments[at]
	b := s.segments[at+1]
	entries := make([]*Entry, 0, a.entryCount+b.entryCount)
	for _, e := range a.entries {
		if e != nil {
			entries = append(entries, e)
		}
	}
	for _, e := range b.entries {
		if e != nil {
			entries = append(entries, e)
		}
	}
	s.segments[at] = &segment{first: a.first, last: b.last, entries: entries, entryCount: len(entries)}
	s.segments = slices.Delete(s.segments, at+1, at+2)
}

// after appends to dst the entries numbered above number, from the first segment that contains any. It
// returns the number to resume from, and false if there are no more entries.
func (s *sequence) after(number uint64, dst []*Entry) (entries []*Entry, reached uint64, ok bool) {
	for at := s.segmentOf(number + 1); at < len(s.segments); at++ {
		g := s.segments[at]
		for _, e := range g.entries {
			if e != nil && e.Number() > number {
				dst = append(dst, e)
			}
		}
		if len(dst) > 0 {
			return dst, g.last, true
		}
	}
	return dst, number, false
}

// each calls f for every entry.
func (s *sequence) each(f func(*Entry)) {
	for _, g := range s.segments {
		for _, e := range g.entries {
			if e != nil {
				f(e)
			}
		}
	}
}
