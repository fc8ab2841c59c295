package codec

import (
	"encoding/binary"
	"errors"
	"math"
	"strings"
	"testing"
)

// fields reads one field of each kind.
var fields = map[string]func(*Reader){
	"byte":    func(r *Reader) { r.Byte("byte") },
	"uint16":  func(r *Reader) { r.Uint16("uint16") },
	"uint32":  func(r *Reader) { r.Uint32("uint32") },
	"uint64":  func(r *Reader) { r.Uint64("uint64") },
	"uvarint": func(r *Reader) { r.Uvarint("uvarint") },
	"varint":  func(r *Reader) { r.Varint("varint") },
	"int63":   func(r *Reader) { r.Int63("int63") },
	"take":    func(r *Reader) { r.Take("take", 3) },
	"bytes":   func(r *Reader) { r.Bytes("bytes", 8) },
	"count":   func(r *Reader) { r.Count("count", 1) },
}

func TestReaderNamesTheFirstInvalidField(t *testing.T) {
	huge := binary.AppendUvarint(nil, math.MaxInt64+1)
	for name, read := range fields {
		inputs := map[string][]byte{"no input": nil}
		switch name {
		case "uint16", "uint32", "uint64", "take":
			inputs["half a field"] = []byte{1}
		case "int63", "bytes", "count":
			inputs["a huge number"] = huge
		}
		for input, b := range inputs {
			r := Reader{Rest: b}
			read(&r)
			r.Byte("later field")
			if err := r.End(); !errors.Is(err, ErrMalformed) || !strings.HasSuffix(err.Error(), "invalid "+name) {
				t.Errorf("%s, %s: got error %v, want ErrMalformed naming the field", name, input, err)
			}
		}
	}
}

func TestReaderReadsToTheEnd(t *testing.T) {
	b := AppendBytes(AppendBytes(nil, "ab"), []byte("c"))
	r := Reader{Rest: b}
	first := r.Bytes("first", 2)
	if err := r.End(); err == nil {
		t.Error("End accepted unread input")
	}
	r = Reader{Rest: b[3:]}
	if second := r.Bytes("second", 1); string(first) != "ab" || string(second) != "c" || r.End() != nil {
		t.Errorf("read %q and %q with error %v, want ab and c", first, second, r.Err)
	}
	r = (Reader{Rest: b})
	if r.Bytes("too long", 1) != nil || r.Err == nil {
		t.Error("Bytes accepted a length above the maximum")
	}
}
