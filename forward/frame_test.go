package forward

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"reflect"
	"slices"
	"testing"

	"github.com/vmihailenco/msgpack/v5"
	"go.uber.org/goleak"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// barrierBatch returns a batch of n barriers.
func barrierBatch(first uint64, n int) command.Batch {
	p := command.Batch{Origin: 0xa11ce, FirstPending: 1, First: first, Base: 17e9, Count: n}
	for range n {
		p.Ops = command.AppendBarrier(p.Ops, 5000)
	}
	return p
}

// largeBatch returns a valid batch of about size bytes.
func largeBatch(first uint64, size int) command.Batch {
	p := command.Batch{Origin: 0xa11ce, FirstPending: 1, First: first, Count: 1}
	p.Ops = command.AppendSet(nil, command.Set, 1, command.Target{}, "k", command.TTL{}, make([]byte, size), nil)
	return p
}

func TestBatchRoundTrip(t *testing.T) {
	last := barrierBatch(math.MaxUint64-1, 1)
	last.FirstPending, last.Base = last.First, 1<<62
	for _, want := range []command.Batch{barrierBatch(1, 0), barrierBatch(1, 1), barrierBatch(7, 1000),
		barrierBatch(command.MaxWindow, 1), last, largeBatch(3, 0), largeBatch(6, command.MaxOp-64)} {
		got, err := decodeBatch(appendBatch(nil, &want))
		if err != nil || !reflect.DeepEqual(got, want) && (len(got.Ops) > 0 || len(want.Ops) > 0) {
			t.Errorf("batch %d: %d operations in %d bytes, %v", want.First, got.Count, len(got.Ops), err)
		}
	}
}

func TestBatchIsMessagePack(t *testing.T) {
	p := barrierBatch(7, 3)
	var got []any
	if err := msgpack.Unmarshal(appendBatch(nil, &p), &got); err != nil {
		t.Fatal(err)
	}
	if want := []any{uint64(0xa11ce), uint64(1), uint64(7), uint64(17e9), uint64(3), uint64(0), uint64(0),
		p.Ops}; !reflect.DeepEqual(got, want) {
		t.Errorf("a batch is %#v, want %#v", got, want)
	}
}

func TestInvalidBatches(t *testing.T) {
	p := barrierBatch(2, 3)
	valid := appendBatch(nil, &p)
	with := func(at int, b ...byte) []byte {
		frame := bytes.Clone(valid)
		copy(frame[at:], b)
		return frame
	}
	number := func(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }
	for name, frame := range map[string][]byte{
		"nothing":                       nil,
		"half a batch":                  valid[:len(valid)/2],
		"one byte more":                 append(bytes.Clone(valid), 0),
		"another array":                 with(0, 0x95),
		"a field of another type":       with(10, 0xce),
		"operations as a string":        with(55, 0xdb),
		"origin 0":                      with(2, number(0)...),
		"first pending after the first": with(11, number(3)...),
		"first 0":                       with(20, number(0)...),
		"base beyond its limit":         with(29, number(1<<62+1)...),
		"count beyond its limit":        with(38, number(command.MaxWindow+1)...),
		"count beyond int":              with(38, number(math.MaxUint64)...),
		"count of missing operations":   with(38, number(4)...),
		"invalid operation":             with(batchHeaderSize, 99),
		"too large": appendBatch(nil, &command.Batch{
			Origin:       1,
			FirstPending: 1,
			First:        1,
			Ops:          make([]byte, command.MaxBatch+1),
		}),
		"HTTP": []byte("GET / HTTP/1.1\r\nHost: localhost:6701\r\nAccept: text/html\r\n\r\n"),
	} {
		if _, err := decodeBatch(frame); !errors.Is(err, errMalformedBatch) {
			t.Errorf("%s: got error %v, want errMalformedBatch", name, err)
		}
	}
}

func FuzzDecodeBatch(f *testing.F) {
	small, big := barrierBatch(1, 3), largeBatch(2, 1000)
	f.Add(appendBatch(nil, &small))
	f.Add(appendBatch(nil, &big))
	f.Fuzz(func(t *testing.T, frame []byte) {
		p, err := decodeBatch(frame)
		if err != nil {
			return
		}
		if err := p.Check(); err != nil {
			t.Fatal(err)
		}
		if again := appendBatch(nil, &p); !bytes.Equal(again, frame) {
			t.Fatalf("decoding and re-encoding % x gave % x, want the same bytes", frame, again)
		}
	})
}

// FuzzResults decodes the leader's response to a node without a replica.
func FuzzResults(f *testing.F) {
	f.Add(appendResults(nil, []command.Result{{Code: command.Applied, Version: 7}}, 5, 6), 1)
	f.Fuzz(func(t *testing.T, b []byte, count int) {
		count = min(max(count, 0), command.MaxWindow)
		results, timestamp, index, ok := decodeResults(b, count)
		if !ok {
			return
		}
		again, _, _, ok := decodeResults(appendResults(nil, results, timestamp, index), count)
		if !ok || len(results) != count || timestamp < 0 || timestamp > command.MaxTime ||
			!slices.Equal(again, results) {
			t.Fatalf("% x decoded to %v with timestamp %d, which does not survive a round trip", b, results, timestamp)
		}
	})
}
