package store

import (
	"slices"
	"sort"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

const (
	// maxPostings is the capacity of a block: 2 KiB, including the allocator's header.
	maxPostings = 127
	// mergePostings is the combined length at which adjacent blocks merge. It is below maxPostings,
	// so that alternating additions and removals do not split and merge one block repeatedly.
	mergePostings = 112
	// postingCost is the memory of a posting in bytes in the worst case, when all blocks are minimally
	// filled. Like entryCost, it must not change within a protocol version.
	postingCost = 37
)

// tagIndex finds a map's entries by tag. It is derived from the entries, and empty unless they have tags.
//
// It is one sorted list of postings, divided into blocks like the leaves of a B+ tree. Unlike a hash table
// of sets, it takes the same memory per posting whether a tag has one entry or a million, and it shrinks.
type tagIndex struct {
	blocks [][]posting // no block is empty; two adjacent blocks hold more than mergePostings in total
}

// A posting records that an entry carries a tag. Postings are ordered by tag, and then by entry number.
type posting struct {
	tag   uint64
	entry *Entry
}

// search returns the position of the first posting that is not before the given tag and entry number.
// If there is none, it returns the end of the last block. The index must not be empty.
func (x *tagIndex) search(tag, number uint64) (block, i int) {
	reached := func(p posting) bool { return p.tag > tag || (p.tag == tag && p.entry.Number() >= number) }
	block = sort.Search(len(x.blocks)-1, func(b int) bool { return reached(x.blocks[b][len(x.blocks[b])-1]) })
	postings := x.blocks[block]
	return block, sort.Search(len(postings), func(i int) bool { return reached(postings[i]) })
}

// first returns the oldest entry with a tag, or nil.
func (x *tagIndex) first(tag uint64) *Entry {
	if len(x.blocks) == 0 {
		return nil
	}
	if b, i := x.search(tag, 0); i < len(x.blocks[b]) && x.blocks[b][i].tag == tag {
		return x.blocks[b][i].entry
	}
	return nil
}

// add indexes e under its tags.
func (x *tagIndex) add(e *Entry, tags command.Tags) {
	for i := range tags.Len() {
		x.insert(posting{tags.Hash(i), e})
	}
}

// remove undoes add. The entry must still be in its map's sequence.
func (x *tagIndex) remove(e *Entry, tags command.Tags) {
	for t := range tags.Len() {
		b, i := x.search(tags.Hash(t), e.Number())
		x.blocks[b] = slices.Delete(x.blocks[b], i, i+1)
		if len(x.blocks[b]) == 0 {
			x.deleteBlock(b)
		}
		x.merge(b)
		x.merge(b - 1)
	}
}

func (x *tagIndex) insert(p posting) {
	if len(x.blocks) == 0 {
		x.blocks = [][]posting{newBlock(p)}
		return
	}
	b, i := x.search(p.tag, p.entry.Number())
	x.blocks[b] = slices.Insert(x.blocks[b], i, p)
	if len(x.blocks[b]) < maxPostings {
		return
	}
	full := x.blocks[b]
	half := maxPostings / 2
	x.blocks = slices.Insert(x.blocks, b+1, newBlock(full[half:]...))
	x.blocks[b] = slices.Delete(full, half, maxPostings)
	x.merge(b + 1)
	x.merge(b - 1)
}

func newBlock(postings ...posting) []posting {
	return append(make([]posting, 0, maxPostings), postings...)
}

// merge merges block b with the next one, if both exist and are small enough.
func (x *tagIndex) merge(b int) {
	if b >= 0 && b+1 < len(x.blocks) && len(x.blocks[b])+len(x.blocks[b+1]) <= mergePostings {
		x.blocks[b] = append(x.blocks[b], x.blocks[b+1]...)
		x.deleteBlock(b + 1)
	}
}

func (x *tagIndex) deleteBlock(b int) {
	x.blocks = slices.Delete(x.blocks, b, b+1)
	if len(x.blocks) <= cap(x.blocks)/4 {
		x.blocks = append([][]posting(nil), x.blocks...)
	}
}
