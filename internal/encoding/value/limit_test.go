package value_test

import (
	"strings"
	"testing"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
)

// A careless value ignores the errors of its encoder.
type careless string

func (c careless) EncodeMsgpack(e *msgpack.Encoder) error {
	_ = e.EncodeString(string(c))
	return nil
}

func (c *careless) DecodeMsgpack(d *msgpack.Decoder) error { return d.Skip() }

func TestEncodingStopsJustBeyondItsLimit(t *testing.T) {
	text := strings.Repeat("x", 40)
	codec := mustCodec[any](t)
	values := []any{text, []byte(text), []string{text, text}, []any{1, 2.5, nil, true, 1 << 30}, careless(text),
		map[string]any{"a": text, "b": 1}, map[int]string{1: text, 2: text}, garbage("\xa3abc"), struct{ A, B int }{}}
	for _, v := range values {
		whole, err := codec.Encode(v)
		if err != nil {
			t.Fatal(err)
		}
		for limit := range len(whole) {
			if _, err := codec.EncodeLoaded(v, limit); err != (value.LimitError{Limit: limit}) {
				t.Errorf("%v within %d bytes: got the error %v, want a LimitError", v, limit, err)
			}
		}
		got, err := codec.EncodeLoaded(v, len(whole))
		if err != nil || string(got) != string(whole) {
			t.Errorf("%v: got %x, %v; want %x", v, got, err, whole)
		}
	}
}

// The whole encoding would have a billion elements.
func TestEncodingOfSharedPartsEnds(t *testing.T) {
	var graph any
	for range 30 {
		graph = []any{graph, graph}
	}
	if _, err := mustCodec[any](t).EncodeLoaded(graph, 1000); err != (value.LimitError{Limit: 1000}) {
		t.Errorf("got the error %v, want a LimitError", err)
	}
}
