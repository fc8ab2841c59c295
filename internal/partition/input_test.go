package partition

import (
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/testutil/golden"
)

// encodeChunk returns a chunk of a value in wire format.
func encodeChunk(version uint64, size uint64, chunk string) []byte {
	const birth, format, tags = 0, 0, 0
	head := appendUvarint(appendUvarint(appendUvarint(nil, version), 0), size)
	return codec.AppendBytes(append(head, birth, format, tags), chunk)
}

// readChunk must reject chunks with which a faulty peer could extend a value forever.
func TestChunksAreBounded(t *testing.T) {
	for name, parts := range map[string][][]byte{
		"larger than any value": {encodeChunk(1, command.MaxOp+1, "x")},
		"more than announced":   {encodeChunk(1, 2, "xyz")},
		"empty chunk":           {encodeChunk(1, 2, "x"), encodeChunk(1, 2, "")},
		"announced size grows":  {encodeChunk(1, 2, "x"), encodeChunk(1, math.MaxUint64, "x")},
		"truncated chunk":       {encodeChunk(1, 2, "xy")[:4]},
	} {
		var v group.Entry
		var err error
		for _, p := range parts {
			_, err = readChunk(&codec.Reader{Rest: p}, &v)
		}
		if err == nil {
			t.Errorf("%s: readChunk succeeded, want an error", name)
		}
	}
	var v group.Entry
	// The value changes after the first chunk.
	for i, p := range [][]byte{encodeChunk(1, 3, "ab"), encodeChunk(2, 2, "c"), encodeChunk(2, 2, "d")} {
		if complete, err := readChunk(&codec.Reader{Rest: p}, &v); err != nil || complete != (i == 2) {
			t.Fatalf("chunk %d: readChunk() = %v, %v; want only the last chunk to complete the value", i, complete, err)
		}
	}
	if string(v.Bytes) != "cd" || !v.Found() {
		t.Errorf("got %+v, want the value cd", v)
	}
}

func TestInvalidPagesAreRejected(t *testing.T) {
	want := group.PageRequest{From: group.Cursor{After: 7}, Limit: 1}
	for name, page := range map[string]group.Page{
		"cursor does not advance":      {More: true, Next: want.From},
		"too many entries":             {Entries: make([]group.Entry, 2)},
		"a negative number of entries": {Len: -1},
		"invalid tags":                 {Entries: []group.Entry{{Tags: []byte{1}}}},
	} {
		if isValidPage(&page, want) {
			t.Errorf("%s: isValidPage() = true, want false", name)
		}
	}
	if !isValidPage(&group.Page{More: true, Next: group.Cursor{After: 8}}, want) {
		t.Error("valid page was rejected")
	}
}

// A read requires a log entry that no reachable replica has. The retries must slow down.
func TestReadRetriesBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		requested := 0
		for start := time.Now(); time.Since(start) < 10*time.Second; requested++ {
			backOff(t.Context(), requested)
		}
		if requested > 130 {
			t.Errorf("%d attempts in 10 s, want at most 130", requested)
		}
	})
}

func TestLeaveRejectsOtherSender(t *testing.T) {
	q := leaveRequest{Node: placement.NewProcessID("a:1/0000000000000001", 1)}
	s := server{sender: "b:1/0000000000000002"}
	if err := s.serveLeave(t.Context(), &q, nil); !errors.Is(err, errMalformed) {
		t.Errorf("got error %v, want errMalformed", err)
	}
}

// FuzzMessages decodes every message that a peer can send to this package.
func FuzzMessages(f *testing.F) {
	f.Add(encodeChunk(1, 3, "abc"))
	f.Add((&KeyRead{Partition: 3, Key: "k", index: 7}).append(appendReadOptions(nil, group.ReadOptions{Map: "m"})))
	page, _ := value.Marshal(scanResponse{Page: &group.Page{Entries: []group.Entry{{Key: "k", Version: 1}}}})
	f.Add(page)
	for _, seed := range golden.Payloads(f) {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var v group.Entry
		for r := (&codec.Reader{Rest: b}); len(r.Rest) > 0; {
			if _, err := readChunk(r, &v); err != nil {
				break
			}
		}
		if len(v.Bytes) > command.MaxOp {
			t.Errorf("decoded a value of %d bytes, want at most command.MaxOp", len(v.Bytes))
		}
		r := codec.Reader{Rest: b}
		decodeReadOptions(&r)
		for rest := r; len(rest.Rest) > 0; {
			if q := decodeKeyRead(&rest); q.Partition < 0 || q.offset < 0 {
				t.Errorf("decoded %+v, want a non-negative partition and offset", q)
			}
		}
		for _, message := range []any{
			new(createRequest), new(readyRequest), new(leaveRequest), new(sealRequest), new(receiveRequest),
			new(transferRequest), new(abandonRequest), new(scanRequest), new(ack), new(readyResponse),
			new(leaveResponse), new(sealResponse), new(transferResponse), new(scanResponse),
		} {
			_ = value.Unmarshal(b, maxMessageSize, message)
		}
	})
}
