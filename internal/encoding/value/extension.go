package value

import (
	"encoding/binary"
	"time"
)

// The types of the MessagePack extensions that this package writes. They are stored, so they must never change.
// They are not registered with msgpack, whose registry belongs to the application.
const (
	extTimestamp int8 = -1  // a time in UTC, as the MessagePack specification defines it
	extZonedTime int8 = 't' // nanoseconds (4 bytes), Unix seconds (8) and seconds east of UTC (4), all big-endian
	extNumber    int8 = 'n' // the text of a json.Number
)

const zonedTimeSize = 16

// An extension is an encoded value of a type that MessagePack leaves to applications.
type extension struct {
	id      int8
	payload []byte
}

// extensionOf returns the extension in b, whose token is t.
func extensionOf(b []byte, t token) extension { return extension{int8(b[t.ext-1]), b[t.ext:t.size]} }

func appendZonedTime(b []byte, t time.Time, offset int) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(t.Nanosecond()))
	b = binary.BigEndian.AppendUint64(b, uint64(t.Unix()))
	return binary.BigEndian.AppendUint32(b, uint32(offset))
}

// time returns the time that e holds. As in encoding/json, its location is UTC if the offset is zero, Local if
// that has the same offset at that time, and otherwise a fixed zone.
func (e extension) time() (time.Time, bool) {
	b := e.payload
	switch {
	case e.id == extTimestamp && len(b) == 4:
		return time.Unix(int64(binary.BigEndian.Uint32(b)), 0).UTC(), true
	case e.id == extTimestamp && len(b) == 8:
		const secondsBits = 34
		both := binary.BigEndian.Uint64(b)
		return time.Unix(int64(both&(1<<secondsBits-1)), int64(both>>secondsBits)).UTC(), true
	case e.id == extTimestamp && len(b) == 12:
		return localTime(b).UTC(), true
	case e.id == extZonedTime && len(b) == zonedTimeSize:
		t := localTime(b)
		offset := int(int32(binary.BigEndian.Uint32(b[12:])))
		if _, localOffset := t.Zone(); offset == localOffset {
			return t, true
		}
		return t.In(time.FixedZone("", offset)), true
	}
	return time.Time{}, false
}

// localTime decodes the nanoseconds and seconds at the start of b.
func localTime(b []byte) time.Time {
	return time.Unix(int64(binary.BigEndian.Uint64(b[4:])), int64(binary.BigEndian.Uint32(b)))
}
