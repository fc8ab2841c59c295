package logstore

import (
	"encoding/binary"
	"hash/crc32"
	"math"
	"slices"

	"github.com/hashicorp/raft"
)

// Each stored entry carries two checksums at the end of raft.Log.Extensions: the previous entry's and its
// own. An entry's checksum is computed over the previous checksum too, so the checksums form a chain, and a
// log that mixes stale and current entries fails verification.

// checksumsSize is the size of the two checksums.
const checksumsSize = 2 * crc32.Size

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// tailIndex is the index at which the tail record is stored, above every real entry.
const tailIndex = math.MaxUint64

// tailRecord identifies the last entry of the log, so that a lost suffix is detected as corruption. It is
// stored as a pseudo-entry, in the same transaction as each append.
//
// Deleting a suffix takes two transactions. The first writes a tail record that names two entries: the
// current last entry, and the one that will be last after the deletion. The file is then valid whether or not
// the second transaction, the deletion itself, commits. After an append, the two fields are equal.
type tailRecord struct{ last, afterDelete entryRef }

// entryRef identifies an entry. The zero value means that the log is empty.
type entryRef struct {
	index uint64
	sum   uint32 // the entry's checksum
}

// entry encodes t as a log entry.
func (t tailRecord) entry() *raft.Log {
	var b []byte
	for _, p := range []entryRef{t.last, t.afterDelete} {
		b = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(b, p.index), p.sum)
	}
	log, _ := withChecksums(&raft.Log{Index: tailIndex, Type: raft.LogNoop, Data: b}, 0)
	return log
}

func parseTailRecord(b []byte) (tailRecord, error) {
	if len(b) != 24 {
		return tailRecord{}, corruptf("tail record has invalid length %d", len(b))
	}
	parse := func(b []byte) entryRef { return entryRef{binary.BigEndian.Uint64(b), binary.BigEndian.Uint32(b[8:])} }
	return tailRecord{parse(b), parse(b[12:])}, nil
}

// withChecksums returns a copy of log with its checksums appended, and the entry's own checksum. prev is
// the checksum of the previous entry.
func withChecksums(log *raft.Log, prev uint32) (stored *raft.Log, sum uint32) {
	sum = checksum(log, prev)
	c := *log
	c.Extensions = binary.BigEndian.AppendUint32(slices.Clip(c.Extensions), prev)
	c.Extensions = binary.BigEndian.AppendUint32(c.Extensions, sum)
	return &c, sum
}

// removeChecksums strips the two checksums from a stored entry, verifies the entry, and returns them.
func removeChecksums(log *raft.Log) (prev, sum uint32, err error) {
	n := len(log.Extensions) - checksumsSize
	if n < 0 {
		return 0, 0, corruptf("log entry %d has no checksums", log.Index)
	}
	prev = binary.BigEndian.Uint32(log.Extensions[n:])
	sum = binary.BigEndian.Uint32(log.Extensions[n+crc32.Size:])
	log.Extensions = log.Extensions[:n]
	if n == 0 {
		log.Extensions = nil
	}
	if sum != checksum(log, prev) {
		return 0, 0, corruptf("checksum mismatch in log entry %d", log.Index)
	}
	return prev, sum, nil
}

func checksum(log *raft.Log, prev uint32) uint32 {
	var head [21]byte
	binary.BigEndian.PutUint32(head[:], prev)
	binary.BigEndian.PutUint64(head[4:], log.Index)
	binary.BigEndian.PutUint64(head[12:], log.Term)
	head[20] = byte(log.Type)
	sum := crc32.Update(0, castagnoli, head[:])
	sum = crc32.Update(sum, castagnoli, log.Data)
	return crc32.Update(sum, castagnoli, log.Extensions)
}
