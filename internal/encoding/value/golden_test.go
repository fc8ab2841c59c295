package value_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/testutil/golden"
)

// A service reads the values that another release of imdgo, or of the MessagePack library, has
// written. TestGoldenDirectory of package imdgo decodes such values.
func TestGoldenValues(t *testing.T) {
	type user struct {
		Name   string
		Age    int
		Score  float64
		Seen   time.Time
		Tags   []string
		Extra  map[string]any
		Avatar []byte
	}
	b := fmt.Appendln(encoded(t, user{"a", -300, 0.5, time.Unix(1e9, 1), []string{"b"}, map[string]any{"c": true},
		[]byte{1}}), encoded(t, "text"), encoded(t, []byte{2}), encoded(t, uint64(1)<<63), encoded[any](t, nil))
	golden.Bytes(t, "values", b)
	golden.Bytes(t, "keys", fmt.Appendf(nil, "%q %q %q %q %q %q %d\n", value.EncodeKey("a"), value.EncodeKey(-2),
		value.EncodeKey(int32(-3)), value.EncodeKey(uint(4)), value.EncodeKey(uint32(5)), value.EncodeKey([16]byte{6}),
		[]value.KeyKind{value.KeyKindOf[string](), value.KeyKindOf[int](), value.KeyKindOf[int32](),
			value.KeyKindOf[uint](), value.KeyKindOf[uint32](), value.KeyKindOf[[16]byte]()}))
}

// encoded returns the Encoding of v as one byte, followed by the encoded value.
func encoded[V any](t *testing.T, v V) []byte {
	codec := mustCodec[V](t)
	b, err := codec.Encode(v)
	if err != nil {
		t.Fatal(err)
	}
	return append([]byte{byte(codec.Encoding())}, b...)
}
