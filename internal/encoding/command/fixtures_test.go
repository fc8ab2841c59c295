package command

import (
	"bytes"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// operation is an operation in plain Go types. Tests encode and decode it.
type operation struct {
	kind        Kind
	timeout     uint64
	target      Target
	key         string
	value       string
	ttl         TTL
	oldVersion  uint64
	since       uint64
	tagsSince   uint64
	tags        string // of the value, or of every pair
	expiry      int64
	integer     uint8
	delta       uint64
	pairs       [][2]string
	pairTTL     PairTTL
	keys        []string
	options     []Option
	declaration Declaration
	processes   []Process
	set         OptionSet
	revision    Revision
	removals    []operation
	loadedAt    int64
	claim       Claim
	loss        Loss
}

func (o operation) append(dst []byte) []byte {
	switch o.kind {
	case Set, SetIfAbsent:
		return AppendSet(dst, o.kind, o.timeout, o.target, o.key, o.ttl, []byte(o.value), Tags(o.tags))
	case SetIfVersion:
		return AppendSetIfVersion(dst, o.timeout, o.target, o.key, o.oldVersion, o.ttl, []byte(o.value), Tags(o.tags))
	case Increment:
		return AppendIncrement(dst, o.timeout, o.target, o.key, o.ttl, o.integer, o.delta, Tags(o.tags))
	case SetMany, SetManyIfUnchanged:
		if o.kind == SetMany {
			dst = AppendSetMany(dst, o.timeout, o.target, o.ttl, len(o.pairs))
		} else {
			dst = AppendSetManyIfUnchanged(dst, o.timeout, o.target, o.oldVersion, o.since, o.tagsSince, o.loadedAt,
				o.ttl, len(o.pairs))
		}
		for _, p := range o.pairs {
			dst = AppendPair(dst, p[0], []byte(p[1]), o.pairTTL, Tags(o.tags))
		}
		return dst
	case Delete:
		return AppendDelete(dst, o.timeout, o.target, o.keys)
	case DeleteIfVersion:
		return AppendDeleteIfVersion(dst, o.timeout, o.target, o.key, o.oldVersion)
	case SetTTL:
		return AppendSetTTL(dst, o.timeout, o.target, o.key, o.ttl.Nanoseconds)
	case Renew:
		return AppendRenew(dst, o.timeout, o.target, o.ttl.Nanoseconds, o.expiry, o.keys)
	case Clear:
		return AppendClear(dst, o.timeout, o.target)
	case Drop:
		return AppendDrop(dst, o.timeout, o.target.Name)
	case Declare:
		return AppendDeclare(dst, o.timeout, o.target, o.options)
	case Register:
		return AppendRegister(dst, o.timeout, o.target, &o.declaration)
	case Retire:
		return AppendRetire(dst, o.timeout, o.processes)
	case SetOptions:
		return AppendSetOptions(dst, o.timeout, o.target, o.revision, o.set)
	case DeleteTagged:
		return AppendDeleteTagged(dst, o.timeout, hashesOf(Tags(strings.Join(o.keys, ""))))
	case Invalidate:
		dst = AppendInvalidate(dst, o.timeout, len(o.removals))
		for _, removal := range o.removals {
			dst = removal.append(dst)
		}
		return dst
	case CheckIn:
		return AppendCheckIn(dst, o.timeout, o.claim)
	case ReportLoss:
		return AppendReportLoss(dst, o.timeout, o.claim.Process, o.loss)
	case Overdue:
		return append(dst, byte(Overdue), 0)
	case ClearTagged:
		return AppendClearTagged(dst, o.timeout)
	case Barrier:
		return AppendBarrier(dst, o.timeout)
	case Checksum:
		return AppendChecksum(dst, o.timeout)
	default:
		return AppendNoOp(dst)
	}
}

func hashesOf(tags Tags) (hashes []uint64) {
	for i := range tags.Len() {
		hashes = append(hashes, tags.Hash(i))
	}
	return hashes
}

// operationOf converts a decoded operation.
func operationOf(op *Op) operation {
	o := operation{kind: op.Kind, timeout: op.Timeout, target: Target{op.Type, string(op.Map), op.Declared, op.Format},
		key: string(op.Key), value: string(op.Value), ttl: op.TTL, oldVersion: op.OldVersion, since: op.Since,
		expiry: op.Expiry, integer: op.Integer, delta: op.Delta, tagsSince: op.TagsSince, tags: string(op.Tags),
		loadedAt: op.LoadedAt}
	switch op.Kind {
	case SetMany, SetManyIfUnchanged:
		op.Pairs(func(k, v []byte, ttl PairTTL, tags Tags) {
			o.pairs, o.pairTTL, o.tags = append(o.pairs, [2]string{string(k), string(v)}), ttl, string(tags)
		})
	case Delete, DeleteTagged, Renew:
		op.Keys(func(k []byte) { o.keys = append(o.keys, string(k)) })
	case Invalidate:
		for _, removal := range op.Removals() {
			o.removals = append(o.removals, operationOf(removal))
		}
	case Declare:
		op.Options(func(option Option) { o.options = append(o.options, option) })
	case Register:
		o.declaration = op.Declaration()
	case Retire:
		o.processes = slices.Collect(op.Processes())
	case SetOptions:
		o.set, o.revision = op.OptionSet()
	case CheckIn:
		o.claim = op.Claim()
	case ReportLoss:
		o.claim.Process, o.loss = op.Loss()
	}
	return o
}

// everyKind returns operations of every kind. They include the smallest and the largest values.
func everyKind() []operation {
	m := Target{Type: NewMapType(3), Name: "sessions"}
	declared := Target{Type: NewMapType(3), Name: "sessions", Declared: true}
	versioned := Target{Name: "sessions", Format: NewFormat(2).WithSchema(math.MaxUint32)}
	hour := TTL{3600e9, true, false, false}
	tags := string(NewTags([]string{"product:1", "user:2"}))
	return []operation{
		{kind: NoOp},
		{kind: Set, timeout: 5000, target: m, key: "k", value: "v", ttl: hour},
		{kind: Set, target: Target{}, ttl: TTL{}}, // the default map, an empty key, an empty value
		{kind: Set, timeout: uint64(MaxTimeout / time.Millisecond), target: Target{
			Type: 0xff,
			Name: strings.Repeat("n", MaxName),
		},
			key: strings.Repeat("k", MaxKey), value: "v", ttl: TTL{math.MaxInt64, false, false, false}},
		{kind: SetIfAbsent, timeout: 1, target: m, key: "k", value: "v", ttl: TTL{60e9, false, false, false}},
		{kind: SetIfVersion, timeout: 2, target: m, key: "k", oldVersion: math.MaxUint64, value: "w", ttl: hour},
		{kind: SetMany, timeout: 3, target: m, ttl: hour, pairs: [][2]string{{"a", "1"}, {"", ""}, {"b", "2"}}},
		{kind: SetMany, target: m},
		{kind: SetMany, target: versioned, pairs: [][2]string{{"a", "1"}}, pairTTL: math.MaxInt64},
		{kind: SetManyIfUnchanged, target: versioned, pairs: [][2]string{{"a", ""}}, pairTTL: Remove},
		{kind: SetManyIfUnchanged, target: m, since: math.MaxUint64, ttl: hour, pairs: [][2]string{{"a", "1"}}},
		{kind: Increment, target: m, key: "k", ttl: TTL{1, true, true, true}, integer: 0xc0, delta: 1 << 63},
		{kind: Delete, timeout: 4, target: m, keys: []string{"a", "", "b"}},
		{kind: Delete, target: m},
		{kind: DeleteIfVersion, timeout: 5, target: m, key: "k", oldVersion: 7},
		{kind: SetTTL, timeout: 6, target: m, key: "k", ttl: hour},
		{kind: SetTTL, target: m, key: "k", ttl: TTL{0, true, false, false}},
		{kind: Renew, timeout: 6, target: m, ttl: hour, expiry: math.MaxInt64, keys: []string{"a", "", "b"}},
		{kind: Clear, timeout: 7, target: m},
		{kind: Set, timeout: 7, target: declared, key: "k", value: "v"},
		{kind: Drop, timeout: 7, target: Target{Name: "sessions"}},
		{kind: Declare, timeout: 8, target: m, options: []Option{{FieldTTL, 0}, {FieldTTL, math.MaxInt64}}},
		{kind: Declare, target: m},
		{kind: Register, target: m, declaration: Declaration{Process{"n1", math.MaxUint64},
			OptionSet{}.With(Option{FieldTTL, 0}, Option{FieldPolicy, 1}), []uint32{0, math.MaxUint32}}},
		{kind: Retire, processes: []Process{{"n1", 1}, {}}},
		{kind: SetOptions, target: m, set: OptionSet{}.With(Option{FieldBytes, math.MaxInt64})},
		{kind: SetOptions, target: m, revision: Revision{math.MaxUint64, 7}},
		{kind: Barrier, timeout: 9},
		{kind: Checksum, timeout: 9},
		{kind: Set, target: m, key: "k", value: "v", tags: tags},
		{kind: SetIfVersion, target: m, key: "k", tags: tags},
		{kind: Increment, target: m, key: "k", tags: tags[:TagSize]},
		{kind: SetManyIfUnchanged, target: m, tagsSince: 7, pairs: [][2]string{{"a", "1"}, {"b", ""}}, tags: tags},
		{kind: DeleteTagged, timeout: 10, keys: []string{tags[:TagSize], tags[TagSize:]}},
		{kind: ClearTagged, timeout: 10},
		{kind: Overdue},
		{kind: Invalidate, timeout: 11, removals: []operation{
			{kind: Delete, target: m, keys: []string{"a", ""}},
			{kind: DeleteTagged, keys: []string{tags[:TagSize]}},
			{kind: Clear, target: m},
			{kind: ClearTagged},
		}},
		{kind: SetManyIfUnchanged, target: m, loadedAt: math.MaxInt64, pairs: [][2]string{{"a", "1"}}},
		{kind: CheckIn, timeout: 12, claim: Claim{Process{"n1", math.MaxUint64}, math.MaxUint64, math.MaxInt64, true}},
		{kind: CheckIn},
		{kind: ReportLoss, timeout: 13, claim: Claim{Process: Process{"n1", 1}}, loss: numLosses - 1},
	}
}

func randomOperation(r *rand.Rand) operation {
	kind := Kind(r.IntN(int(numKinds)))
	if kind == NoOp || kind == Overdue {
		return operation{}
	}
	o := operation{kind: kind, timeout: randomNumber(r) % uint64(MaxTimeout/time.Millisecond+1)}
	if !kind.hasMap() || kind == Retire {
		return o
	}
	o.target.Name = strings.TrimLeft(randomText(r, MaxName), "\x00") // otherwise it would be an internal map
	if kind == Drop {
		return o
	}
	o.target.Type, o.target.Declared = MapType(r.Uint64()>>r.UintN(64)), !kind.configures() && r.IntN(2) == 0
	if kind.hasFormat() && r.IntN(2) == 0 {
		o.target.Format = NewFormat(uint8(r.IntN(3))).WithSchema(r.Uint32())
		if r.IntN(2) == 0 {
			o.target.Format = o.target.Format.WithMark()
		}
	}
	ttl := TTL{int64(randomNumber(r) & math.MaxInt64), r.IntN(2) == 0, r.IntN(2) == 0, r.IntN(2) == 0}
	switch kind {
	case Set, SetIfAbsent:
		o.key, o.value, o.ttl = randomText(r, 100), randomText(r, 1000), ttl
	case SetIfVersion:
		o.key, o.value, o.ttl, o.oldVersion = randomText(r, 100), randomText(r, 1000), ttl, randomNumber(r)
	case DeleteIfVersion:
		o.key, o.oldVersion = randomText(r, 100), randomNumber(r)
	case SetTTL:
		o.key, o.ttl = randomText(r, 100), TTL{ttl.Nanoseconds, true, false, false}
	case Increment:
		o.key, o.ttl, o.integer, o.delta = randomText(r, 100), ttl, uint8(r.Uint32()), randomNumber(r)
	case SetMany, SetManyIfUnchanged:
		o.ttl = ttl
		if kind == SetManyIfUnchanged {
			o.oldVersion, o.since = randomNumber(r), randomNumber(r)
		}
		for range r.IntN(5) {
			o.pairs = append(o.pairs, [2]string{randomText(r, 20), randomText(r, 200)})
		}
	case Renew:
		o.ttl, o.expiry = TTL{ttl.Nanoseconds, true, false, false}, int64(randomNumber(r)&math.MaxInt64)
		fallthrough
	case Delete:
		for range r.IntN(5) {
			o.keys = append(o.keys, randomText(r, 20))
		}
	case Declare:
		for range r.IntN(3) {
			o.options = append(o.options, Option{FieldTTL, uint64(ttl.Nanoseconds)})
		}
	}
	return o
}

// randomNumber returns a number of random width, because the length of a varint depends on the
// width.
func randomNumber(r *rand.Rand) uint64 { return r.Uint64() >> r.UintN(64) }

func randomText(r *rand.Rand, maxLen int) string {
	b := make([]byte, r.IntN(r.IntN(maxLen)+1))
	for i := range b {
		b[i] = byte(r.UintN(256))
	}
	return string(b)
}

// batchOf returns a valid batch of these operations.
func batchOf(operations ...operation) Batch {
	p := Batch{Origin: 0xfeedfacecafebeef, FirstPending: 3, First: 5, Base: 17e9, Count: len(operations)}
	for _, o := range operations {
		p.Ops = o.append(p.Ops)
	}
	return p
}

// decodeLogEntry decodes a log entry with all batches and operations.
func decodeLogEntry(entry []byte) (b LogEntry, batches []Batch, operations []operation, err error) {
	b, err = ReadLogEntry(entry)
	if err != nil {
		return b, nil, nil, err
	}
	var p Batch
	for b.Next(&p) {
		batches = append(batches, p)
		ops, op := ReadOps(p.Ops), Op{}
		for ops.Next(&op) {
			operations = append(operations, operationOf(&op))
		}
		if err := ops.Err(); err != nil {
			return b, batches, operations, err
		}
	}
	return b, batches, operations, b.Err()
}

func sameBatch(a, b Batch) bool {
	return a.Origin == b.Origin && a.FirstPending == b.FirstPending && a.First == b.First && a.Base == b.Base &&
		a.Count == b.Count && bytes.Equal(a.Ops, b.Ops)
}
