package partition

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

const (
	// No more keys are added to a request once it reaches maxReadRequest bytes, and no more results to a
	// response once it reaches maxReadResponse bytes.
	maxReadRequest  = 128 << 10
	maxReadResponse = 128 << 10
)

// The encoding of reads. Numbers are varints.
//
//	request   linearizable map-type map key-read*
//	key-read  partition key index offset version
//	response  result*
//	result    code; unless rejected: index; if found: version expiry size birth format tags chunk

func appendUvarint(b []byte, n uint64) []byte { return binary.AppendUvarint(b, n) }

func appendReadOptions(b []byte, l group.ReadOptions) []byte {
	linearizable := byte(0)
	if l.Linearizable {
		linearizable = 1
	}
	b = appendUvarint(append(b, linearizable), uint64(l.Type))
	return codec.AppendBytes(b, l.Map)
}

func decodeReadOptions(r *codec.Reader) group.ReadOptions {
	return group.ReadOptions{
		Linearizable: r.Byte("linearizable") != 0,
		Type:         command.MapType(r.Uvarint("map type")),
		Map:          string(r.Bytes("map", command.MaxName)),
	}
}

func (q *KeyRead) append(b []byte) []byte {
	b = codec.AppendBytes(appendUvarint(b, uint64(q.Partition)), q.Key)
	return appendUvarint(appendUvarint(appendUvarint(b, q.index), uint64(q.offset)), q.version)
}

func decodeKeyRead(r *codec.Reader) KeyRead {
	return KeyRead{
		Partition: readInt(r, "partition"),
		Key:       string(r.Bytes("key", command.MaxKey)),
		index:     r.Uvarint("index"),
		offset:    readInt(r, "offset"),
		version:   r.Uvarint("version"),
	}
}

// readInt reads a number that fits a non-negative int, even on 32-bit platforms.
func readInt(r *codec.Reader, field string) int { return int(min(r.Uvarint(field), math.MaxInt32)) }

// appendValue appends a result that holds the next chunk of e's value. index is the log index that the
// replica has applied. If the value changed since the previous chunk, it starts again at offset 0.
func appendValue(b []byte, e *group.Entry, index uint64, q *KeyRead) []byte {
	chunk := e.Bytes
	if q.version == e.Version && q.offset <= len(chunk) {
		chunk = chunk[q.offset:]
	}
	b = appendUvarint(append(b, resultFound), index)
	b = appendUvarint(appendUvarint(appendUvarint(b, e.Version), uint64(e.Expiry)), uint64(len(e.Bytes)))
	b = command.AppendTags(command.AppendFormat(appendUvarint(b, e.Birth), e.Format), e.Tags)
	return codec.AppendBytes(b, chunk[:min(len(chunk), maxReadResponse)])
}

// readChunk appends the next chunk of a value to v, and reports whether the value is complete.
func readChunk(r *codec.Reader, v *group.Entry) (complete bool, err error) {
	version := r.Uvarint("version")
	expiry := int64(r.Uvarint("deadline"))
	size := r.Uvarint("size")
	birth := r.Uvarint("birth")
	format := command.ReadFormat(r)
	tags := command.ReadTags(r)
	chunk := r.Bytes("part", command.MaxOp)
	if v.Version != version {
		// Nil bytes would decode as a nil slice.
		*v = group.Entry{Version: version, Bytes: []byte{}, Tags: slices.Clone(tags)}
	}
	got := uint64(len(v.Bytes) + len(chunk))
	tooLarge := size > command.MaxOp || got > size
	stalls := len(chunk) == 0 && got < size // the peer could send such chunks forever
	if r.Err != nil || tooLarge || stalls {
		return false, errMalformed
	}
	v.Expiry = expiry
	v.Birth = birth
	v.Format = format
	v.Bytes = append(v.Bytes, chunk...)
	return got == size, nil
}

// Result codes.
const (
	resultRejected byte = iota // the replica is missing or stale
	resultAbsent
	resultFound
)

// KeyRead is a request to read one key from any replica of its partition.
type KeyRead struct {
	Partition int
	Key       string
	partition *Partition // set only on the requesting node
	index     uint64     // minimum log index that the replica must have applied
	offset    int        // offset at which to resume reading a large value
	version   uint64     // the version of that value, or 0 for any
	attempts  int        // the number of failed attempts
}
