package command

import (
	"encoding/binary"
	"fmt"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
)

// MaxReadReport is the maximum size of a read report, in bytes.
const MaxReadReport = 32 << 10

// readSize is the size of one entry in a read report: the hash and the count.
const readSize = 8 + 1

// AppendReads appends the header of one map's section to a read report. It must be followed by exactly n
// calls to [AppendRead].
//
//	reads = (name n (hash count)*)*
func AppendReads(dst []byte, name string, n int) []byte {
	dst = codec.AppendBytes(dst, name)
	return binary.AppendUvarint(dst, uint64(n))
}

// AppendRead appends the hash of an entry's key and the number of reads of the entry.
func AppendRead(dst []byte, hash uint64, count uint8) []byte {
	dst = binary.BigEndian.AppendUint64(dst, hash)
	return append(dst, count)
}

// DecodeReadReport calls f for each entry of a read report. name points into the report.
func DecodeReadReport(report []byte, f func(name []byte, hash uint64, count uint8)) error {
	if len(report) > MaxReadReport {
		return fmt.Errorf("%w: read report is too large: %d bytes (max %d)", ErrMalformed, len(report), MaxReadReport)
	}
	c := codec.Reader{Rest: report}
	for len(c.Rest) > 0 {
		name := c.Bytes("map name", MaxName)
		for n := c.Count("number of reads", readSize); n > 0 && c.Err == nil; n-- {
			f(name, c.Uint64("hash"), c.Byte("read count"))
		}
	}
	return c.Err
}
