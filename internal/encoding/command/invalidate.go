package command

import (
	"encoding/binary"
	"iter"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
)

// AppendInvalidate appends the header of an Invalidate. It must be followed by exactly n calls to [AppendDelete],
// [AppendClear], [AppendDeleteTagged] or [AppendClearTagged], with a timeout of 0 and without [Target.Declared].
func AppendInvalidate(dst []byte, timeout uint64, n int) []byte {
	dst = append(dst, byte(Invalidate))
	dst = binary.AppendUvarint(dst, timeout)
	return binary.AppendUvarint(dst, uint64(n))
}

// Removals yields the removals of an Invalidate, with their indexes. Each is valid until the next is yielded.
func (op *Op) Removals() iter.Seq2[int, *Op] {
	list := op.list
	count := op.Count
	return func(yield func(int, *Op) bool) {
		c := codec.Reader{Rest: list}
		var removal Op
		for i := range count {
			readRemoval(&c, &removal)
			if !yield(i, &removal) {
				return
			}
		}
	}
}

// readRemovals is like readList, for the removals of an Invalidate.
func readRemovals(c *codec.Reader, op *Op) {
	op.Count = c.Count("number of removals", 2)
	op.list = c.Rest
	elements := op.Count
	tags := 0
	var removal Op
	for n := op.Count; n > 0 && c.Err == nil; n-- {
		readRemoval(c, &removal)
		if removal.Kind == DeleteTagged {
			tags += removal.Count
		} else {
			elements += removal.Count
		}
		if elements > MaxElements || tags > MaxInvalidatedTags {
			c.Fail("number of elements")
		}
	}
}

func readRemoval(c *codec.Reader, op *Op) {
	*op = Op{Kind: Kind(c.Byte("kind of removal"))}
	timeout := c.Uvarint("timeout of removal")
	if timeout != 0 {
		c.Fail("timeout of removal")
	}
	if op.Kind.hasMap() {
		op.Type = MapType(c.Uvarint("map type"))
		op.Map = c.Bytes("map name", MaxName)
	}
	if IsInternal(op.Map) {
		c.Fail("map name")
	}
	switch op.Kind {
	case Delete:
		readList(c, op, 1)
	case DeleteTagged:
		readList(c, op, 1+TagSize)
	case Clear, ClearTagged:
	default:
		c.Fail("kind of removal")
	}
}
