package snapshot

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/cespare/xxhash/v2"
)

const (
	magic         = "imdgosnp"
	headerSize    = len(magic) + 1 + 8 // magic, protocol version and payload size
	chunkSize     = 64 << 10           // payload bytes in a full chunk
	chunkOverhead = 4 + 4              // length and checksum of a chunk
	trailerSize   = 4 + 8              // zero length and digest
)

// MaxRecord is the maximum size of a record in bytes. It leaves room for a cache entry with the largest
// allowed key and value.
const MaxRecord = 33 << 20

// ErrCorrupt indicates that a stream is truncated or corrupt, contains an invalid record, or was
// not written by imdgo.
var ErrCorrupt = errors.New("corrupt snapshot")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Size returns the size in bytes of a stream with the given payload size.
func Size(payloadSize int64) int64 {
	chunks := (payloadSize + chunkSize - 1) / chunkSize
	return int64(headerSize) + payloadSize + chunks*chunkOverhead + trailerSize
}

// RecordSize returns the number of payload bytes that a record of n bytes occupies.
func RecordSize(n int) int64 { return 4 + int64(n) }

// A Writer encodes records as a snapshot stream.
type Writer struct {
	dst       io.Writer
	remaining int64         // declared payload bytes not yet written
	chunk     []byte        // the chunk being filled, including its length prefix
	digest    xxhash.Digest // running hash of the payload
	scratch   []byte
}

// NewWriter writes the stream header and returns a Writer for the records. version is the protocol version in
// which the records are encoded, and payloadSize must equal the sum of [RecordSize] over all records.
func NewWriter(dst io.Writer, version uint8, payloadSize int64) (*Writer, error) {
	header := append(make([]byte, 0, headerSize), magic...)
	header = binary.BigEndian.AppendUint64(append(header, version), uint64(payloadSize))
	if _, err := dst.Write(header); err != nil {
		return nil, fmt.Errorf("writing snapshot header: %w", err)
	}
	w := &Writer{dst: dst, remaining: payloadSize, chunk: make([]byte, 0, chunkSize+chunkOverhead)}
	w.digest.Reset()
	return w, nil
}

// Record writes the concatenation of parts as one record. It returns an error if the record would
// exceed the declared payload size.
func (w *Writer) Record(parts ...[]byte) error {
	n := 0
	for _, p := range parts {
		n += len(p)
	}
	w.remaining -= RecordSize(n)
	if w.remaining < 0 {
		return fmt.Errorf("writing snapshot: records exceed declared payload by %d bytes", -w.remaining)
	}
	w.scratch = binary.BigEndian.AppendUint32(w.scratch[:0], uint32(n))
	if err := w.add(w.scratch); err != nil {
		return err
	}
	for _, p := range parts {
		if err := w.add(p); err != nil {
			return err
		}
	}
	return nil
}

// add adds bytes to the current chunk, whose first four bytes are its length.
func (w *Writer) add(b []byte) error {
	for len(b) > 0 {
		if len(w.chunk) == 0 {
			w.chunk = append(w.chunk, 0, 0, 0, 0)
		}
		n := min(len(b), 4+chunkSize-len(w.chunk))
		w.chunk = append(w.chunk, b[:n]...)
		b = b[n:]
		if len(w.chunk) == 4+chunkSize {
			if err := w.flush(); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *Writer) flush() error {
	if len(w.chunk) == 0 {
		return nil
	}
	payload := w.chunk[4:]
	_, _ = w.digest.Write(payload) // a Digest never fails
	binary.BigEndian.PutUint32(w.chunk, uint32(len(payload)))
	w.chunk = binary.BigEndian.AppendUint32(w.chunk, crc32.Checksum(payload, castagnoli))
	_, err := w.dst.Write(w.chunk)
	w.chunk = w.chunk[:0]
	if err != nil {
		return fmt.Errorf("writing snapshot: %w", err)
	}
	return nil
}

// Close flushes and terminates the stream, but does not close the underlying writer. It returns an
// error if the records fall short of the declared payload size.
func (w *Writer) Close() error {
	if w.remaining != 0 {
		return fmt.Errorf("writing snapshot: %d bytes of the declared payload are missing", w.remaining)
	}
	if err := w.flush(); err != nil {
		return err
	}
	trailer := binary.BigEndian.AppendUint64(make([]byte, 4, trailerSize), w.digest.Sum64())
	if _, err := w.dst.Write(trailer); err != nil {
		return fmt.Errorf("writing snapshot trailer: %w", err)
	}
	return nil
}
