package forward

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
)

// errMalformedBatch is returned for a request that is not a valid batch.
var errMalformedBatch = errors.New("malformed batch")

const (
	// MessagePack type bytes.
	array8     = 0x98
	typeUint64 = 0xcf
	typeBin32  = 0xc6

	intFields       = 7 // integer fields that precede the operations
	batchHeaderSize = 1 + intFields*9 + 5
)

// appendBatch appends the request that carries a batch.
func appendBatch(dst []byte, b *command.Batch) []byte {
	var optional uint64
	if b.Optional {
		optional = 1
	}
	dst = append(dst, array8)
	for _, n := range [intFields]uint64{b.Origin, b.FirstPending, b.First, uint64(b.Base), uint64(b.Count),
		uint64(b.ProtocolVersion), optional} {
		dst = binary.BigEndian.AppendUint64(append(dst, typeUint64), n)
	}
	dst = binary.BigEndian.AppendUint32(append(dst, typeBin32), uint32(len(b.Ops)))
	return append(dst, b.Ops...)
}

// hasBatchHeader reports whether b starts with a header that declares the length of the rest.
func hasBatchHeader(b []byte) bool {
	if len(b) < batchHeaderSize || b[0] != array8 || b[batchHeaderSize-5] != typeBin32 {
		return false
	}
	return uint64(binary.BigEndian.Uint32(b[batchHeaderSize-4:])) == uint64(len(b)-batchHeaderSize)
}

// decodeBatch decodes a request and validates the batch, so that the leader can log it unchanged. The
// returned operations alias b.
func decodeBatch(b []byte) (command.Batch, error) {
	if !hasBatchHeader(b) {
		return command.Batch{}, fmt.Errorf("%w: %d bytes starting with % x", errMalformedBatch, len(b),
			b[:min(len(b), batchHeaderSize)])
	}
	var n [intFields]uint64
	for i := range n {
		field := b[1+9*i:]
		if field[0] != typeUint64 {
			return command.Batch{}, fmt.Errorf("%w: field %d has type %x", errMalformedBatch, i, field[0])
		}
		n[i] = binary.BigEndian.Uint64(field[1:])
	}
	version := uint8(min(n[5], math.MaxUint8))
	if err := protocol.Check(version); err != nil { // checked first: a later version may have other limits
		return command.Batch{}, fmt.Errorf("%w: %w", errMalformedBatch, err)
	}
	isOutOfRange := n[0] == 0 || n[3] > 1<<62 || n[6] > 1
	isTooLarge := n[4] > command.MaxWindow || len(b)-batchHeaderSize > command.MaxBatch
	if isOutOfRange || isTooLarge {
		return command.Batch{}, fmt.Errorf("%w: header out of range: origin ID %x, %d operations, %d bytes",
			errMalformedBatch, n[0], n[4], len(b))
	}
	batch := command.Batch{
		Origin:          n[0],
		FirstPending:    n[1],
		First:           n[2],
		Base:            int64(n[3]),
		Count:           int(n[4]),
		Ops:             b[batchHeaderSize:],
		ProtocolVersion: version,
		Optional:        n[6] == 1,
	}
	if err := batch.Check(); err != nil {
		return command.Batch{}, fmt.Errorf("%w: %w", errMalformedBatch, err)
	}
	return batch, nil
}
