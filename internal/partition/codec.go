package partition

import (
	"encoding/binary"
	"math"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

const (
	// A request is full when it reaches maxQuestions bytes, and an answer at maxValues bytes.
	maxQuestions = 128 << 10
	maxValues    = 128 << 10
)

// The encoding of questions and values. Numbers are variable-length.
//
//	request   linearizable map-type map question*
//	question  partition key index offset version
//	answer    code, and unless the node refuses: index, and if there is a value:
//	          version deadline size birth format part

func appendNumber(b []byte, n uint64) []byte { return binary.AppendUvarint(b, n) }

func appendLookup(b []byte, l group.Lookup) []byte {
	linearizable := byte(0)
	if l.Linearizable {
		linearizable = 1
	}
	return codec.AppendBytes(append(b, linearizable, byte(l.Type)), l.Map)
}

func readLookup(r *codec.Reader) group.Lookup {
	return group.Lookup{
		Linearizable: r.Byte("linearizable") != 0,
		Type:         command.MapType(r.Byte("map type")),
		Map:          string(r.Bytes("map", command.MaxName)),
	}
}

func (q *Question) append(b []byte) []byte {
	b = codec.AppendBytes(appendNumber(b, uint64(q.Partition)), q.Key)
	return appendNumber(appendNumber(appendNumber(b, q.index), uint64(q.offset)), q.version)
}

func readQuestion(r *codec.Reader) Question {
	return Question{
		Partition: readInt(r, "partition"),
		Key:       string(r.Bytes("key", command.MaxKey)),
		index:     r.Uvarint("index"),
		offset:    readInt(r, "offset"),
		version:   r.Uvarint("version"),
	}
}

// readInt reads a number that is never negative, also if an int has 32 bits.
func readInt(r *codec.Reader, field string) int { return int(min(r.Uvarint(field), math.MaxInt32)) }

func appendValue(b []byte, e *group.Entry, index uint64, q *Question) []byte {
	part := e.Bytes
	if q.version == e.Version && q.offset <= len(part) {
		part = part[q.offset:]
	}
	b = appendNumber(append(b, found), index)
	b = appendNumber(appendNumber(appendNumber(b, e.Version), uint64(e.Deadline)), uint64(len(e.Bytes)))
	b = command.AppendFormat(appendNumber(b, e.Birth), e.Format)
	return codec.AppendBytes(b, part[:min(len(part), maxValues)])
}

// readPart appends the next part of a value, and reports whether it was the last one.
func readPart(r *codec.Reader, v *group.Entry) (whole bool, err error) {
	version, deadline, size := r.Uvarint("version"), int64(r.Uvarint("deadline")), r.Uvarint("size")
	birth, format := r.Uvarint("birth"), command.ReadFormat(r)
	part := r.Bytes("part", command.MaxOp)
	if v.Version != version {
		*v = group.Entry{Version: version}
	}
	got := uint64(len(v.Bytes) + len(part))
	if r.Err != nil || size > command.MaxOp || got > size || len(part) == 0 && got < size {
		return false, errMalformed // the other node could send parts without an end
	}
	v.Deadline, v.Birth, v.Format, v.Bytes = deadline, birth, format, append(v.Bytes, part...)
	return got == size, nil
}

// The codes of answers.
const (
	refused byte = iota // this node has no copy, or an old one
	absent
	found
)

// Question asks for the value under a key, on a node that has a copy of its partition.
type Question struct {
	Partition int
	Key       string
	part      *Partition // on the node that asks
	index     uint64     // the copy must have applied the log up to here
	offset    int        // of the rest of a large value
	version   uint64     // of that value, 0: any
	tried     int        // the number of nodes that could not answer
}
