package snapshot

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
)

// A Decoder verifies a snapshot stream and extracts its records. The stream may be written to it in
// pieces of any size.
//
// Each record is delivered as soon as the checksums of its chunks have been verified. The rest of
// the stream may still be missing, so the caller must not use the resulting state until
// [Decoder.Close] returns nil.
type Decoder struct {
	onRecord   func([]byte) error
	version    uint8         // protocol version from the header
	sawHeader  bool          // the header has been read
	sawTrailer bool          // the trailer has been read
	remaining  int64         // payload bytes not yet read
	frameBuf   []byte        // buffered bytes of the current header, chunk or trailer
	recordBuf  []byte        // buffered bytes of the current record, including its length
	digest     xxhash.Digest // running hash of the payload
	err        error         // the first error; decoding stops once it is set
}

// NewDecoder returns a Decoder that calls onRecord for each record in the stream. The slice is valid only for
// the duration of the call. If onRecord returns an error, decoding stops, and Write and Close return that
// error.
func NewDecoder(onRecord func([]byte) error) *Decoder {
	d := &Decoder{onRecord: onRecord}
	d.digest.Reset()
	return d
}

// Remaining returns the number of payload bytes that remain to be decoded. It returns false until the
// stream header has been read.
func (d *Decoder) Remaining() (int64, bool) { return d.remaining, d.sawHeader }

// ProtocolVersion returns the protocol version of the snapshot, or 0 until the stream header has been read.
func (d *Decoder) ProtocolVersion() uint8 { return d.version }

// Write decodes the next part of the stream. If the stream is corrupt, the error wraps
// [ErrCorrupt].
func (d *Decoder) Write(b []byte) (int, error) {
	n := len(b)
	for len(b) > 0 && d.err == nil {
		if d.sawTrailer {
			d.err = corruptf("data after trailer")
			break
		}
		take := min(len(b), d.frameLen()-len(d.frameBuf))
		d.frameBuf = append(d.frameBuf, b[:take]...)
		b = b[take:]
		if len(d.frameBuf) == d.frameLen() { // frameLen grows once the length prefix is complete
			d.err = d.readFrame()
			d.frameBuf = d.frameBuf[:0]
		}
	}
	return n - len(b), d.err
}

// Close returns the first decoding error, or an error wrapping [ErrCorrupt] if the stream is
// incomplete.
func (d *Decoder) Close() error {
	if d.err == nil && !d.sawTrailer {
		d.err = corruptf("stream is truncated")
	}
	return d.err
}

func corruptf(format string, args ...any) error {
	return fmt.Errorf("%w: "+format, append([]any{ErrCorrupt}, args...)...)
}

// frameLen returns the size of the header, chunk or trailer being buffered in d.frameBuf. Until the length
// prefix of a chunk or trailer is complete, it returns the size of that prefix.
func (d *Decoder) frameLen() int {
	switch {
	case !d.sawHeader:
		return headerSize
	case len(d.frameBuf) < 4:
		return 4
	}
	if length := binary.BigEndian.Uint32(d.frameBuf); length != 0 {
		return int(min(length, chunkSize)) + chunkOverhead
	}
	return trailerSize
}

func (d *Decoder) readFrame() error {
	if !d.sawHeader {
		return d.readHeader()
	}
	length := binary.BigEndian.Uint32(d.frameBuf)
	if length == 0 {
		return d.readTrailer()
	}
	return d.readChunk(length)
}

func (d *Decoder) readHeader() error {
	if string(d.frameBuf[:len(magic)]) != magic {
		return corruptf("stream starts with %q, want %q", d.frameBuf[:len(magic)], magic)
	}
	d.version = d.frameBuf[len(magic)]
	if d.version < protocol.First {
		return corruptf("invalid protocol version %d", d.version)
	} else if err := protocol.Check(d.version); err != nil {
		return fmt.Errorf("reading snapshot: %w", err)
	}
	size := binary.BigEndian.Uint64(d.frameBuf[len(magic)+1:])
	if size > 1<<56 {
		return corruptf("invalid payload size %d", size)
	}
	d.remaining = int64(size)
	d.sawHeader = true
	return nil
}

func (d *Decoder) readChunk(length uint32) error {
	if int64(length) != min(d.remaining, chunkSize) {
		return corruptf("invalid chunk length %d with %d payload bytes remaining", length, d.remaining)
	}
	payload := d.frameBuf[4 : 4+length]
	if sum := binary.BigEndian.Uint32(d.frameBuf[4+length:]); sum != crc32.Checksum(payload, castagnoli) {
		return corruptf("chunk checksum mismatch with %d payload bytes remaining", d.remaining)
	}
	d.remaining -= int64(length)
	_, _ = d.digest.Write(payload) // a Digest never fails
	return d.readRecords(payload)
}

// readRecords reads records from the payload of a chunk. A record may span chunks.
func (d *Decoder) readRecords(payload []byte) error {
	for len(payload) > 0 {
		want := 4
		if len(d.recordBuf) >= 4 {
			n := binary.BigEndian.Uint32(d.recordBuf)
			if n > MaxRecord {
				return corruptf("record of %d bytes is too large", n)
			}
			want += int(n)
		}
		take := min(len(payload), want-len(d.recordBuf))
		d.recordBuf = append(d.recordBuf, payload[:take]...)
		payload = payload[take:]
		if len(d.recordBuf) >= 4 && len(d.recordBuf) == 4+int(binary.BigEndian.Uint32(d.recordBuf)) {
			if err := d.onRecord(d.recordBuf[4:]); err != nil {
				return err
			}
			d.recordBuf = d.recordBuf[:0]
		}
	}
	return nil
}

func (d *Decoder) readTrailer() error {
	switch {
	case d.remaining != 0:
		return corruptf("unexpected trailer with %d payload bytes remaining", d.remaining)
	case len(d.recordBuf) != 0:
		return corruptf("last record is incomplete")
	case binary.BigEndian.Uint64(d.frameBuf[4:]) != d.digest.Sum64():
		return corruptf("payload digest mismatch")
	}
	d.sawTrailer = true
	return nil
}
