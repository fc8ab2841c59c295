package fsm

import (
	"encoding/binary"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
)

// Snapshot record types. The first byte of a record is its type. Numbers are big-endian and fixed-size, so
// the machine can compute the size of a snapshot from its counters.
//
//	header  index clock wall version limit log-checksum budget member
//	map     type flags ttl entries bytes policy name
//	entry   version expiry birth flags schema key-length [tags] key value    of the preceding map
//	origin  id firstPending maxNotAfter row*          row = sequence notAfter code version
//	removed version* firstVersion                     one version for each slot of removals
//	tags    latest (tag gap)*                         omitted if no tag was ever invalidated
//
// Registration records have a variable size; see appendRegistration.
const (
	recordHeader = iota + 1
	recordMap
	recordEntry
	recordOrigin
	recordRemovals
	recordRegistration
	recordTagHistory
)

const (
	headerRecordSize  = 1 + 9*8             // excluding the name of the budget's member
	mapRecordSize     = 1 + 8 + 1 + 3*8 + 1 // excluding the map's name
	entryRecordSize   = 1 + 3*8 + 1 + 4 + 4 // excluding tags, key and value
	originRecordSize  = 1 + 8 + 8 + 8       // excluding the rows, of rowSize bytes each
	rowSize           = 8 + 8 + 1 + 8
	removalRecordSize = 1 + 8*(removalSlots+1)
)

// taggedFlag is set in an entry record's flags if the record includes tags.
const taggedFlag = 0x80

// encodingShift is the bit offset of the encoding in a map record's flags.
const encodingShift = 2

func appendHeader(b []byte, index uint64, clock, wallTime int64, version uint64, limit int64, logSum uint64,
	budget command.Budget) []byte {
	b = binary.BigEndian.AppendUint64(append(b, recordHeader), index)
	b = binary.BigEndian.AppendUint64(b, uint64(clock))
	b = binary.BigEndian.AppendUint64(b, uint64(wallTime))
	b = binary.BigEndian.AppendUint64(b, version)
	b = binary.BigEndian.AppendUint64(b, uint64(limit))
	b = binary.BigEndian.AppendUint64(b, logSum)
	b = binary.BigEndian.AppendUint64(b, uint64(budget.Bytes))
	b = binary.BigEndian.AppendUint64(b, uint64(budget.Limit))
	return append(binary.BigEndian.AppendUint64(b, uint64(budget.PinnedLimit)), budget.Member...)
}

func appendMap(b []byte, s *mapContents, name string) []byte {
	b = binary.BigEndian.AppendUint64(append(b, recordMap), uint64(s.mapType))
	b = append(b, byte(boolToBit(s.ttl.declared)|boolToBit(s.declared)<<1)|s.encoding<<encodingShift)
	b = binary.BigEndian.AppendUint64(b, uint64(s.ttl.nanoseconds))
	b = binary.BigEndian.AppendUint64(b, uint64(s.limits.entries))
	b = binary.BigEndian.AppendUint64(b, uint64(s.limits.bytes))
	return append(append(b, byte(s.limits.policy)), name...)
}

// appendEntryHeader appends an entry's record, except for the value.
func appendEntryHeader(b []byte, key string, v *store.Value) []byte {
	b = binary.BigEndian.AppendUint64(append(b, recordEntry), v.Version())
	b = binary.BigEndian.AppendUint64(b, uint64(v.Expiry()))
	b = binary.BigEndian.AppendUint64(b, uint64(v.Birth()))
	tags := v.Tags()
	b = append(b, v.Format().Flags()|byte(boolToBit(tags != nil))*taggedFlag)
	b = binary.BigEndian.AppendUint32(b, v.Format().Schema())
	b = binary.BigEndian.AppendUint32(b, uint32(len(key)))
	if tags != nil {
		b = command.AppendTags(b, tags)
	}
	return append(b, key...)
}

func appendOrigin(b []byte, id uint64, o *origin, clock int64) []byte {
	b = binary.BigEndian.AppendUint64(append(b, recordOrigin), id)
	b = binary.BigEndian.AppendUint64(b, o.firstPending)
	b = binary.BigEndian.AppendUint64(b, uint64(o.maxNotAfter))
	o.eachLiveRow(clock, func(r row) {
		b = binary.BigEndian.AppendUint64(b, r.sequence)
		b = binary.BigEndian.AppendUint64(b, uint64(r.notAfter))
		b = append(b, byte(r.result.Code))
		b = binary.BigEndian.AppendUint64(b, r.result.Version)
	})
	return b
}

func boolToBit(b bool) uint64 {
	if b {
		return 1
	}
	return 0
}

// record encodes the removals as a snapshot record.
func (r *removals) record() []byte {
	b := make([]byte, 1, removalRecordSize)
	b[0] = recordRemovals
	for _, version := range r.slots {
		b = binary.BigEndian.AppendUint64(b, version)
	}
	b = b[:removalRecordSize-8] // if r.slots is nil, this extends b with a zero version for each slot
	return binary.BigEndian.AppendUint64(b, r.firstVersion)
}
