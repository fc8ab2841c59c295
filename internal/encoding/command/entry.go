package command

import (
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
)

// Batch holds operations that one node sent together.
type Batch struct {
	// Origin identifies the process that sent the batch.
	Origin uint64
	// FirstPending is the lowest sequence number whose caller still waits for a result.
	FirstPending uint64
	// First is the sequence number of the first operation. The others are numbered consecutively.
	First uint64
	// Base is the cluster time from which all timeouts in the batch count.
	Base int64
	// Count is the number of operations.
	Count int
	// Ops holds the encoded operations.
	Ops []byte
	// ProtocolVersion is the protocol version that the operations require, or 0 for any. It is not stored
	// in the log.
	ProtocolVersion uint8
	// Optional means that the batch only stores loaded values. Other batches overtake it, and the leader may skip
	// it. It is not stored in the log.
	Optional bool
}

// Check validates a batch from another node. The leader calls it before it proposes the batch,
// because a replica must be able to apply every entry of the log.
func (b *Batch) Check() error {
	if err := b.CheckWindow(); err != nil {
		return err
	}
	if len(b.Ops) > MaxBatch {
		return fmt.Errorf("%w: batch is too large: %d bytes (max %d)", ErrMalformed, len(b.Ops), MaxBatch)
	}
	ops := ReadOps(b.Ops)
	var op Op
	n := 0
	for ops.Next(&op) {
		n++
		if op.Timeout > uint64(MaxTimeout/time.Millisecond) {
			return fmt.Errorf("%w: timeout is too long: %d ms (max %v)", ErrMalformed, op.Timeout, MaxTimeout)
		}
		if IntroducedIn(op.Kind) > max(b.ProtocolVersion, protocol.First) {
			return fmt.Errorf("%w: operation kind %d is invalid in protocol version %d",
				ErrMalformed, op.Kind, b.ProtocolVersion)
		}
		if IsInternal(op.Map) {
			return fmt.Errorf("%w: forwarded operation on internal map %q", ErrMalformed, op.Map)
		}
	}
	if err := ops.Err(); err != nil {
		return err
	}
	if n != b.Count {
		return fmt.Errorf("%w: batch contains %d operations, header declares %d", ErrMalformed, n, b.Count)
	}
	return nil
}

// CheckWindow validates the sequence numbers and the base time, but not the operations.
func (b *Batch) CheckWindow() error {
	pending := b.First - b.FirstPending
	count := uint64(b.Count)
	validFirst := b.First > 0 && b.FirstPending <= b.First && pending <= MaxWindow
	fitsWindow := b.Count >= 0 && b.Count <= MaxWindow && pending+count <= MaxWindow
	validCount := fitsWindow && b.First+count >= b.First // the sequence numbers do not overflow
	validBase := b.Base >= 0 && b.Base <= maxBase
	if !validFirst || !validCount || !validBase {
		return fmt.Errorf("%w: invalid batch header: %d operations, first %d, first pending %d, base time %d",
			ErrMalformed, b.Count, b.First, b.FirstPending, b.Base)
	}
	return nil
}

// maxBase is the maximum Batch.Base, about 146 years. It keeps the result of NotAfter from overflowing.
const maxBase = 1 << 62

// NotAfter returns the deadline, in cluster time, of an operation with the given timeout in milliseconds.
func (b *Batch) NotAfter(timeout uint64) int64 {
	const millisecond = 1_000_000
	return b.Base + int64(min(timeout, maxBase/millisecond))*millisecond
}

// DropOverdue replaces the operations whose deadline is before now with [Overdue]. The batch must be valid, and
// must not be logged with a timestamp before now. The array of Ops is not modified.
func (b *Batch) DropOverdue(now int64) {
	var replaced []byte // the new form of b.Ops[:done]
	done := 0
	ops := ReadOps(b.Ops)
	var op Op
	for start := 0; ops.Next(&op); start = len(b.Ops) - len(ops.c.Rest) {
		hasDeadline := op.Kind != NoOp && op.Kind != Barrier && op.Kind != Checksum && op.Kind != Overdue
		if hasDeadline && b.NotAfter(op.Timeout) < now {
			replaced = append(replaced, b.Ops[done:start]...)
			replaced = append(replaced, byte(Overdue), 0)
			done = len(b.Ops) - len(ops.c.Rest)
		}
	}
	if done > 0 {
		b.Ops = append(replaced, b.Ops[done:]...)
	}
}

// LogEntry is the decoded header of a log entry. [LogEntry.Next] decodes its batches.
type LogEntry struct {
	// Timestamp is the cluster time that the leader assigned to the entry.
	Timestamp int64
	// WallTime is the leader's wall clock, in nanoseconds since 1970. No decision of a running
	// cluster depends on it.
	WallTime int64
	// Decisions are the leader's own changes.
	Decisions Decisions

	remainingBatches int // number of batches that have not been decoded yet
	reader           codec.Reader
}

// AppendLogEntry appends the header of an entry. It must be followed by exactly batches calls to
// [AppendBatch].
func AppendLogEntry(dst []byte, timestamp, wallTime int64, decisions *Decisions, batches int) []byte {
	dst = append(dst, protocol.First)
	if decisions != nil && decisions.ProtocolVersion != 0 {
		dst[len(dst)-1] = decisions.ProtocolVersion
	}
	dst = binary.AppendUvarint(dst, uint64(timestamp))
	dst = binary.AppendVarint(dst, wallTime)
	dst = decisions.append(dst)
	return binary.AppendUvarint(dst, uint64(batches))
}

// AppendBatch appends a batch to an entry.
func AppendBatch(dst []byte, b *Batch) []byte {
	dst = binary.BigEndian.AppendUint64(dst, b.Origin)
	dst = binary.AppendUvarint(dst, b.FirstPending)
	dst = binary.AppendUvarint(dst, b.First)
	dst = binary.AppendUvarint(dst, uint64(b.Base))
	dst = binary.AppendUvarint(dst, uint64(b.Count))
	return codec.AppendBytes(dst, b.Ops)
}

// ErrMalformed is returned if the input is truncated, has an unknown kind, exceeds a limit, or
// has trailing bytes.
var ErrMalformed = codec.ErrMalformed

// ErrImplausible is returned for an entry whose timestamp exceeds [MaxTime] or whose first version exceeds
// [MaxVersion]. It wraps [ErrMalformed]. No node may store such an entry.
var ErrImplausible = fmt.Errorf("%w: implausible", ErrMalformed)

// ProtocolVersionOf returns the protocol version of an entry, or 0 if the entry is empty.
func ProtocolVersionOf(entry []byte) uint8 {
	return (&codec.Reader{Rest: entry}).Byte("protocol version")
}

// ReadLogEntry decodes the header of an entry. It returns [protocol.ErrNewer] if a newer release wrote the
// entry.
func ReadLogEntry(entry []byte) (LogEntry, error) {
	c := codec.Reader{Rest: entry}
	version := c.Byte("protocol version")
	if err := protocol.Check(version); err != nil {
		return LogEntry{}, err
	} else if version < protocol.First {
		c.Fail("protocol version")
	}
	e := LogEntry{Timestamp: c.Int63("timestamp"), WallTime: c.Varint("wall time")}
	e.Decisions.ProtocolVersion = version
	e.Decisions.read(&c)
	if c.Err == nil && (e.Timestamp > MaxTime || e.Decisions.FirstVersion > MaxVersion) {
		c.Err = fmt.Errorf("%w: timestamp %v, first version %d", ErrImplausible,
			time.Duration(e.Timestamp), e.Decisions.FirstVersion)
	}
	e.remainingBatches = c.Count("number of batches", 1)
	e.reader = c
	return e, c.Err
}

// Next decodes the next batch into b. It returns false after the last batch and after an error.
// Err returns the error.
func (e *LogEntry) Next(b *Batch) bool {
	c := &e.reader
	if c.Err != nil {
		return false
	}
	if e.remainingBatches == 0 {
		_ = c.End() // Err returns the error
		return false
	}
	e.remainingBatches--
	*b = Batch{
		Origin:       c.Uint64("origin"),
		FirstPending: c.Uvarint("first pending sequence number"),
		First:        c.Uvarint("first sequence number"),
		Base:         c.Int63("base time"),
		Count:        int(min(c.Uvarint("number of operations"), math.MaxInt32)),
		Ops:          c.Bytes("operations", MaxBatch),
	}
	if c.Err == nil {
		c.Err = b.CheckWindow()
	}
	return c.Err == nil
}

// Err returns the first decoding error, or nil.
func (e *LogEntry) Err() error { return e.reader.Err }
