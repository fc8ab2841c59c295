package logstore

import (
	"encoding/binary"
	"hash/crc32"
	"math"
	"slices"

	"github.com/hashicorp/raft"
)

// Each entry carries two checksums at the end of its extensions: that of the entry before it, and
// its own. The own checksum covers the other one. A log that mixes old and new entries therefore
// fails the check.

// checksumsSize is the size of the two checksums.
const checksumsSize = 2 * crc32.Size

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// tailIndex is the index of the tail record. No entry has a higher one.
const tailIndex = math.MaxUint64

// tailRecord names the last entry of the log. It is stored as an entry itself, in the transaction
// that stores the entries before it. If the log ends earlier, the file is damaged.
//
// A deletion of the last entries takes two transactions. The first one writes a tail record with
// the last entry before and after the deletion. If the process ends between the two transactions,
// either is valid. Otherwise both are equal.
type tailRecord struct{ last, afterDelete position }

// position names an entry. It is zero if the log is empty.
type position struct {
	index uint64
	sum   uint32 // the checksum of the entry
}

// entry returns the record in the form in which it is stored.
func (t tailRecord) entry() *raft.Log {
	var b []byte
	for _, p := range []position{t.last, t.afterDelete} {
		b = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(b, p.index), p.sum)
	}
	log, _ := withChecksums(&raft.Log{Index: tailIndex, Type: raft.LogNoop, Data: b}, 0)
	return log
}

func parseTailRecord(b []byte) (tailRecord, error) {
	if len(b) != 24 {
		return tailRecord{}, damaged("a tail record of %d bytes", len(b))
	}
	parse := func(b []byte) position { return position{binary.BigEndian.Uint64(b), binary.BigEndian.Uint32(b[8:])} }
	return tailRecord{parse(b), parse(b[12:])}, nil
}

// withChecksums returns a copy of an entry with its checksums, and the entry's own checksum. prev
// is the checksum of the entry before it.
func withChecksums(log *raft.Log, prev uint32) (stored *raft.Log, sum uint32) {
	sum = checksum(log, prev)
	c := *log
	c.Extensions = binary.BigEndian.AppendUint32(slices.Clip(c.Extensions), prev)
	c.Extensions = binary.BigEndian.AppendUint32(c.Extensions, sum)
	return &c, sum
}

// removeChecksums removes the checksums from an entry and verifies the entry's own.
func removeChecksums(log *raft.Log) (prev, sum uint32, err error) {
	rest := len(log.Extensions) - checksumsSize
	if rest < 0 {
		return 0, 0, damaged("log entry %d has no checksums", log.Index)
	}
	prev, sum = binary.BigEndian.Uint32(log.Extensions[rest:]),
		binary.BigEndian.Uint32(log.Extensions[rest+crc32.Size:])
	if log.Extensions = log.Extensions[:rest]; rest == 0 {
		log.Extensions = nil
	}
	if sum != checksum(log, prev) {
		return 0, 0, damaged("log entry %d has a wrong checksum", log.Index)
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
