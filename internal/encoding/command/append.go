package command

import (
	"encoding/binary"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
)

// A Target identifies the map on which an operation acts.
type Target struct {
	Type MapType
	Name string
	// Declared reports that the caller has declared options for the map. If the map no longer exists, the
	// result is [NotDeclared]. Without Declared, the operation creates a missing map with no options.
	Declared bool
	// Format is the format of the values that the caller writes.
	Format Format
}

// declaredFlag encodes [Target.Declared] in the kind byte.
const declaredFlag = 0x80

// The functions below append one operation to dst. timeout is in milliseconds after the base time
// of the batch. The functions do not validate their arguments: package imdgo and [Batch.Check] do.

// AppendSet appends a Set or a SetIfAbsent.
func AppendSet(dst []byte, k Kind, timeout uint64, m Target, key string, ttl TTL, value []byte, tags Tags) []byte {
	dst = appendHeader(dst, k, timeout, m)
	dst = codec.AppendBytes(dst, key)
	dst = appendTTL(dst, ttl)
	dst = codec.AppendBytes(dst, value)
	return AppendTags(dst, tags)
}

// AppendSetIfVersion appends a SetIfVersion. An old version of 0 means that the entry must be
// absent.
func AppendSetIfVersion(dst []byte, timeout uint64, m Target, key string, old uint64, ttl TTL, value []byte,
	tags Tags) []byte {
	dst = appendHeader(dst, SetIfVersion, timeout, m)
	dst = codec.AppendBytes(dst, key)
	dst = binary.AppendUvarint(dst, old)
	dst = appendTTL(dst, ttl)
	dst = codec.AppendBytes(dst, value)
	return AppendTags(dst, tags)
}

// AppendSetMany appends the header of a SetMany with n pairs. It must be followed by exactly n calls to
// [AppendPair].
func AppendSetMany(dst []byte, timeout uint64, m Target, ttl TTL, n int) []byte {
	dst = appendHeader(dst, SetMany, timeout, m)
	dst = appendTTL(dst, ttl)
	return binary.AppendUvarint(dst, uint64(n))
}

// AppendSetManyIfUnchanged is AppendSetMany for a SetManyIfUnchanged.
func AppendSetManyIfUnchanged(dst []byte, timeout uint64, m Target, old, since, tagsSince uint64, loadedAt int64,
	ttl TTL, n int) []byte {
	dst = appendHeader(dst, SetManyIfUnchanged, timeout, m)
	dst = binary.AppendUvarint(dst, old)
	dst = binary.AppendUvarint(dst, since)
	dst = binary.AppendUvarint(dst, tagsSince)
	dst = binary.AppendUvarint(dst, uint64(loadedAt))
	dst = appendTTL(dst, ttl)
	return binary.AppendUvarint(dst, uint64(n))
}

// AppendIncrement appends an Increment.
func AppendIncrement(dst []byte, timeout uint64, m Target, key string, ttl TTL, integer uint8, delta uint64,
	tags Tags) []byte {
	dst = appendHeader(dst, Increment, timeout, m)
	dst = codec.AppendBytes(dst, key)
	dst = appendTTL(dst, ttl)
	dst = append(dst, integer)
	dst = binary.AppendVarint(dst, int64(delta))
	return AppendTags(dst, tags)
}

// AppendPair appends one pair of a SetMany.
func AppendPair(dst []byte, key string, value []byte, ttl PairTTL, tags Tags) []byte {
	if ttl == Remove {
		value = nil
		tags = nil
	}
	dst = codec.AppendBytes(dst, key)
	dst = codec.AppendBytes(dst, value)
	dst = binary.AppendVarint(dst, int64(ttl))
	return AppendTags(dst, tags)
}

// AppendDelete appends a Delete of keys.
func AppendDelete(dst []byte, timeout uint64, m Target, keys []string) []byte {
	dst = appendHeader(dst, Delete, timeout, m)
	return appendKeys(dst, keys)
}

// AppendDeleteTagged appends a DeleteTagged. Each tag is a hash; see [HashTag].
func AppendDeleteTagged(dst []byte, timeout uint64, tags []uint64) []byte {
	dst = append(dst, byte(DeleteTagged))
	dst = binary.AppendUvarint(dst, timeout)
	dst = binary.AppendUvarint(dst, uint64(len(tags)))
	for _, tag := range tags {
		dst = append(dst, TagSize)
		dst = binary.BigEndian.AppendUint64(dst, tag)
	}
	return dst
}

// AppendClearTagged appends a ClearTagged.
func AppendClearTagged(dst []byte, timeout uint64) []byte {
	dst = append(dst, byte(ClearTagged))
	return binary.AppendUvarint(dst, timeout)
}

// AppendRenew appends a Renew of keys. expiry is in cluster time.
func AppendRenew(dst []byte, timeout uint64, m Target, ttl, expiry int64, keys []string) []byte {
	dst = appendHeader(dst, Renew, timeout, m)
	dst = binary.AppendUvarint(dst, uint64(ttl))
	dst = binary.AppendUvarint(dst, uint64(expiry))
	return appendKeys(dst, keys)
}

func appendKeys(dst []byte, keys []string) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(keys)))
	for _, key := range keys {
		dst = codec.AppendBytes(dst, key)
	}
	return dst
}

// AppendDeleteIfVersion appends a DeleteIfVersion.
func AppendDeleteIfVersion(dst []byte, timeout uint64, m Target, key string, old uint64) []byte {
	dst = appendHeader(dst, DeleteIfVersion, timeout, m)
	dst = codec.AppendBytes(dst, key)
	return binary.AppendUvarint(dst, old)
}

// AppendSetTTL appends a SetTTL. A ttl of 0 removes the expiry.
func AppendSetTTL(dst []byte, timeout uint64, m Target, key string, ttl int64) []byte {
	dst = appendHeader(dst, SetTTL, timeout, m)
	dst = codec.AppendBytes(dst, key)
	return binary.AppendUvarint(dst, uint64(ttl))
}

// AppendClear appends a Clear.
func AppendClear(dst []byte, timeout uint64, m Target) []byte {
	return appendHeader(dst, Clear, timeout, m)
}

// Option is one map option of a Declare.
type Option struct {
	Field Field
	Value uint64
}

// AppendDeclare appends a Declare with these options.
func AppendDeclare(dst []byte, timeout uint64, m Target, options []Option) []byte {
	m.Declared = false
	dst = appendHeader(dst, Declare, timeout, m)
	return appendOptions(dst, options)
}

func appendOptions(dst []byte, options []Option) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(options)))
	for _, o := range options {
		dst = append(dst, byte(o.Field))
		dst = binary.AppendUvarint(dst, o.Value)
	}
	return dst
}

// AppendDrop appends a Drop of the map with this name. A map of any type can be dropped.
func AppendDrop(dst []byte, timeout uint64, name string) []byte {
	return appendHeader(dst, Drop, timeout, Target{Name: name})
}

// AppendDropIfUnused appends a Drop that names the map's type.
func AppendDropIfUnused(dst []byte, timeout uint64, name string, t MapType) []byte {
	return appendHeader(dst, Drop, timeout, Target{Name: name, Type: t})
}

// AppendBarrier appends a Barrier.
func AppendBarrier(dst []byte, timeout uint64) []byte {
	dst = append(dst, byte(Barrier))
	return binary.AppendUvarint(dst, timeout)
}

// AppendChecksum appends a Checksum.
func AppendChecksum(dst []byte, timeout uint64) []byte {
	dst = append(dst, byte(Checksum))
	return binary.AppendUvarint(dst, timeout)
}

// AppendNoOp appends a NoOp.
func AppendNoOp(dst []byte) []byte { return append(dst, byte(NoOp), 0) }

func appendHeader(dst []byte, k Kind, timeout uint64, m Target) []byte {
	kind := byte(k)
	if m.Declared {
		kind |= declaredFlag
	}
	dst = append(dst, kind)
	dst = binary.AppendUvarint(dst, timeout)
	dst = binary.AppendUvarint(dst, uint64(m.Type))
	dst = codec.AppendBytes(dst, m.Name)
	if k.hasFormat() {
		return AppendFormat(dst, m.Format)
	}
	return dst
}

func appendTTL(dst []byte, ttl TTL) []byte {
	var flags byte
	if ttl.Explicit {
		flags |= explicitTTL
	}
	if ttl.Keep {
		flags |= keptTTL
	}
	if ttl.Capped {
		flags |= cappedTTL
	}
	dst = append(dst, flags)
	return binary.AppendUvarint(dst, uint64(ttl.Nanoseconds))
}
