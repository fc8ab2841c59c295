package command

import (
	"fmt"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
)

// Op is a decoded operation. Kind determines the fields that are set. The byte slices point into
// the log entry.
type Op struct {
	Kind       Kind
	Timeout    uint64 // milliseconds after the base time of the batch
	Type       MapType
	Map        []byte
	Declared   bool // the sender has declared options for the map; see [Target]
	Format     Format
	Key        []byte
	Value      []byte
	Tags       Tags
	TTL        TTL
	OldVersion uint64
	Since      uint64
	TagsSince  uint64
	LoadedAt   int64  // for SetManyIfUnchanged: the cluster time at which the load ended, or 0 for now
	Expiry     int64  // for Renew: the new expiry, in cluster time
	Integer    uint8  // for Increment: the integer type; see value.Integer
	Delta      uint64 // for Increment: the amount to add, in two's complement
	Count      int    // number of pairs, keys, options or removals in list

	list []byte
}

// Ops iterates over the encoded operations of a batch.
type Ops struct{ c codec.Reader }

// ReadOps returns a decoder of [Batch.Ops].
func ReadOps(ops []byte) Ops { return Ops{codec.Reader{Rest: ops}} }

// Next decodes the next operation into op. It returns false after the last operation and after an
// error. Err returns the error.
func (r *Ops) Next(op *Op) bool {
	if len(r.c.Rest) == 0 || r.c.Err != nil {
		return false
	}
	before := len(r.c.Rest)
	kind := r.c.Byte("kind")
	*op = Op{Kind: Kind(kind &^ declaredFlag), Declared: kind&declaredFlag != 0, Timeout: r.c.Uvarint("timeout")}
	readBody(&r.c, op)
	if before-len(r.c.Rest) > MaxOp {
		r.c.Fail("operation size")
	}
	return r.c.Err == nil
}

// Err returns the first decoding error, or nil.
func (r *Ops) Err() error { return r.c.Err }

func readBody(c *codec.Reader, op *Op) {
	hasMap := op.Kind.hasMap()
	mayBeDeclared := hasMap && op.Kind != Drop && !op.Kind.configures()
	switch {
	case IntroducedIn(op.Kind) == 0, op.Declared && !mayBeDeclared:
		c.Fail(fmt.Sprintf("kind %d", op.Kind))
		return
	case op.Kind == DeleteTagged:
		readList(c, op, 1+TagSize)
		return
	case op.Kind == Invalidate:
		readRemovals(c, op)
		return
	case op.Kind == CheckIn:
		op.list = c.Rest
		readClaim(c)
		return
	case op.Kind == ReportLoss:
		op.list = c.Rest
		readProcess(c)
		ReadLoss(c)
		return
	case !hasMap:
		return
	}
	op.Type = MapType(c.Uvarint("map type"))
	op.Map = c.Bytes("map name", MaxName)
	if op.Kind.hasFormat() {
		op.Format = ReadFormat(c)
	}
	switch op.Kind {
	case Set, SetIfAbsent:
		op.Key = c.Bytes("key", MaxKey)
		op.TTL = readTTL(c)
		op.Value = c.Bytes("value", MaxOp)
		op.Tags = ReadTags(c)
	case SetIfVersion:
		op.Key = c.Bytes("key", MaxKey)
		op.OldVersion = c.Uvarint("old version")
		op.TTL = readTTL(c)
		op.Value = c.Bytes("value", MaxOp)
		op.Tags = ReadTags(c)
	case DeleteIfVersion:
		op.Key = c.Bytes("key", MaxKey)
		op.OldVersion = c.Uvarint("old version")
	case SetTTL:
		op.Key = c.Bytes("key", MaxKey)
		op.TTL = TTL{Nanoseconds: c.Int63("TTL"), Explicit: true}
	case Increment:
		op.Key = c.Bytes("key", MaxKey)
		op.TTL = readTTL(c)
		op.Integer = c.Byte("integer type")
		op.Delta = uint64(c.Varint("delta"))
		op.Tags = ReadTags(c)
	case SetMany, SetManyIfUnchanged:
		if op.Kind == SetManyIfUnchanged {
			op.OldVersion = c.Uvarint("old version")
			op.Since = c.Uvarint("base version")
			op.TagsSince = c.Uvarint("base version for tags")
			op.LoadedAt = c.Int63("load time")
		}
		op.TTL = readTTL(c)
		readList(c, op, 4)
	case Delete:
		readList(c, op, 1)
	case Renew:
		op.TTL = TTL{Nanoseconds: c.Int63("TTL"), Explicit: true}
		op.Expiry = c.Int63("expiry")
		readList(c, op, 1)
	case Declare, Retire:
		readList(c, op, 2)
	case Register:
		op.list = c.Rest
		skipDeclaration(c)
	case SetOptions:
		op.list = c.Rest
		ReadRevision(c)
		ReadOptionSet(c)
	}
}

// hasMap reports whether operations of this kind name a map.
func (k Kind) hasMap() bool {
	switch k {
	case NoOp, Barrier, Checksum, Trial, DeleteTagged, ClearTagged, Overdue, Invalidate, CheckIn, ReportLoss:
		return false
	}
	return true
}

// configures reports whether operations of this kind change options instead of entries.
func (k Kind) configures() bool {
	switch k {
	case Declare, Register, Retire, SetOptions:
		return true
	}
	return false
}

// readList validates the whole list and stores its start in op, so that applying the operation cannot fail
// halfway. It selects the element decoder with a switch, because a function parameter would make the reader
// escape to the heap.
func readList(c *codec.Reader, op *Op, minSize int) {
	op.Count = c.Count("number of elements", minSize)
	limit := MaxElements
	if op.Kind == DeleteTagged {
		limit = MaxInvalidatedTags
	}
	if op.Count > limit {
		c.Fail("number of elements")
	}
	op.list = c.Rest
	for n := op.Count; n > 0 && c.Err == nil; n-- {
		switch op.Kind {
		case SetMany, SetManyIfUnchanged:
			readPair(c)
		case Delete, Renew:
			c.Bytes("key", MaxKey)
		case DeleteTagged:
			tag := c.Bytes("tag", TagSize)
			if len(tag) != TagSize {
				c.Fail("tag")
			}
		case Retire:
			readProcess(c)
		default: // Declare
			readOption(c)
		}
	}
}

func readOption(c *codec.Reader) Option {
	f := Field(c.Byte("option"))
	if f == 0 || f >= numFields {
		c.Fail(fmt.Sprintf("option %d", f))
	}
	v := c.Int63("option value")
	if f == FieldPolicy && v >= int64(numPolicies) {
		c.Fail(fmt.Sprintf("policy %d", v))
	}
	return Option{f, uint64(v)}
}

func readPair(c *codec.Reader) (key, value []byte, ttl PairTTL, tags Tags) {
	key = c.Bytes("key", MaxKey)
	value = c.Bytes("value", MaxOp)
	ttl = PairTTL(c.Varint("TTL"))
	if ttl < Remove {
		c.Fail("TTL")
	}
	return key, value, ttl, ReadTags(c)
}

// Pairs calls f for each pair of a SetMany.
func (op *Op) Pairs(f func(key, value []byte, ttl PairTTL, tags Tags)) {
	c := codec.Reader{Rest: op.list}
	for range op.Count {
		f(readPair(&c))
	}
}

// KeepPairs removes the pairs for which keep returns false. It does not modify the log entry, and allocates
// only if a pair that it keeps follows one that it removes.
func (op *Op) KeepPairs(keep func(key []byte, tags Tags) bool) {
	c := codec.Reader{Rest: op.list}
	kept := op.list[:0:0]
	count := 0
	for i := range op.Count {
		start := len(op.list) - len(c.Rest)
		key, _, _, tags := readPair(&c)
		if !keep(key, tags) {
			continue
		}
		end := len(op.list) - len(c.Rest)
		if count == i {
			kept = op.list[:end:end] // without spare capacity, so that append copies
		} else {
			kept = append(kept, op.list[start:end]...)
		}
		count++
	}
	op.list = kept
	op.Count = count
}

// Keys calls f for each key of a Delete, a DeleteTagged or a Renew.
func (op *Op) Keys(f func(key []byte)) {
	c := codec.Reader{Rest: op.list}
	for range op.Count {
		f(c.Bytes("key", MaxKey))
	}
}

// Options calls f for each option of a Declare.
func (op *Op) Options(f func(Option)) {
	c := codec.Reader{Rest: op.list}
	for range op.Count {
		field := Field(c.Byte("option"))
		f(Option{field, c.Uvarint("option value")})
	}
}

func readTTL(c *codec.Reader) TTL {
	flags := c.Byte("TTL type")
	if flags > explicitTTL|keptTTL|cappedTTL {
		c.Fail("TTL type")
	}
	return TTL{Nanoseconds: c.Int63("TTL"), Explicit: flags&explicitTTL != 0, Keep: flags&keptTTL != 0,
		Capped: flags&cappedTTL != 0}
}
