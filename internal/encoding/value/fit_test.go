package value_test

import (
	"math"
	"math/big"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// decodeAs encodes a value and decodes it into another type.
func decodeAs[V any](t *testing.T, in any) (V, error) {
	t.Helper()
	b, err := mustCodec[any](t).Encode(in)
	if err != nil {
		t.Fatal(err)
	}
	return mustCodec[V](t).Decode(b)
}

func fits[V any](t *testing.T, in any, want V) {
	t.Helper()
	if got, err := decodeAs[V](t, in); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%T %v as %T: got %v, %v, want %v", in, in, want, got, err, want)
	}
}

func rejects[V any](t *testing.T, in any, reason string) {
	t.Helper()
	if got, err := decodeAs[V](t, in); err == nil || !strings.Contains(err.Error(), reason) {
		t.Errorf("%T %v as %T: got %v, %v, want an error with %q", in, in, got, got, err, reason)
	}
}

func TestDecodeKeepsNumbersThatFit(t *testing.T) {
	fits(t, 127, int8(127))
	fits(t, -128, int8(-128))
	fits(t, int64(math.MinInt32), int32(math.MinInt32))
	fits(t, uint64(math.MaxInt64), int64(math.MaxInt64))
	fits(t, 255, uint8(255))
	fits(t, 5, new(5))
	fits(t, 5, optional{5})
	fits(t, uint64(math.MaxUint64), uint64(math.MaxUint64))
	fits(t, 1<<24, float32(1<<24))
	fits(t, -3, float32(-3))
	fits(t, int64(math.MinInt64), float64(math.MinInt64))
	fits(t, int64(1<<53), float64(1<<53))
	fits(t, float32(0.5), 0.5)
	fits(t, map[string]int{"A": 1, "B": 2}, struct{ B uint16 }{2})
	fits(t, map[string]int{"k": 1}, map[string]float64{"k": 1})
}

func TestDecodeRejectsNumbersThatDoNotFit(t *testing.T) {
	rejects[int8](t, 128, "at byte 0: cannot decode 128 into type int8")
	rejects[int8](t, -129, "cannot decode -129 into type int8")
	rejects[int16](t, 1<<15, "32768")
	rejects[int32](t, int64(1<<40+7), "1099511627783")
	rejects[int64](t, uint64(math.MaxInt64)+1, "cannot decode 9223372036854775808 into type int64")
	rejects[time.Duration](t, uint64(math.MaxUint64), "cannot decode 18446744073709551615 into type time.Duration")
	rejects[uint8](t, 256, "256")
	rejects[uint16](t, -1, "-1")
	rejects[uint32](t, int64(1<<32), "4294967296")
	rejects[uint64](t, -200, "-200")
	rejects[uint64](t, int64(math.MinInt64), "-9223372036854775808")
	rejects[float32](t, 1<<24+1, "16777217")
	rejects[float64](t, int64(-(1<<53 + 1)), "-9007199254740993")
	rejects[float64](t, uint64(1<<63), "9223372036854775808") // msgpack would return a negative number
	rejects[int](t, 1.0, "")
	rejects[float32](t, 1e300, "")
	rejects[celsius](t, 0.1, "")
}

func TestDecodeRejectsWhatDoesNotFitAtAnyDepth(t *testing.T) {
	rejects[[]int8](t, []int{1, 300}, "at byte 5: cannot decode 300 into type int8")
	rejects[[1]int8](t, []int{300}, "300")
	rejects[map[string]int8](t, map[string]int{"k": 300}, "300")
	rejects[map[int8]string](t, map[int]string{300: "v"}, "300")
	rejects[map[string][]struct {
		N *uint8
	}](t, map[string]any{"k": []any{map[string]int{"N": -1}}}, "cannot decode -1 into type uint8")
	rejects[struct{ Base }](t, map[string]uint64{"ID": math.MaxUint64}, "into type int")
	rejects[struct {
		N int8 `msgpack:"a,alias:b"`
	}](t, map[string]int{"b": 300}, "300")
	rejects[asArray](t, []any{1, uint64(math.MaxUint64)}, "into type int")
	rejects[everything](t, map[string]any{"Ptr": map[string]any{"Kids": []any{nil, map[string]int{"Int8": 128}}}},
		"128")
}

func TestDecodeRejectsNilForATypeWithoutNil(t *testing.T) {
	rejects[int](t, nil, "cannot decode nil into type int")
	rejects[bool](t, nil, "nil")
	rejects[float64](t, nil, "nil")
	rejects[[2]int](t, nil, "nil")
	rejects[[16]byte](t, nil, "nil")
	rejects[struct{ A int }](t, nil, "nil")
	rejects[time.Time](t, nil, "cannot decode nil into type time.Time")
	rejects[netip.Addr](t, nil, "cannot decode nil into type netip.Addr")
	rejects[[]string](t, []any{"a", nil}, "cannot decode nil into type string")
	rejects[map[string]string](t, map[string]any{"a": nil}, "cannot decode nil into type string")
	rejects[struct{ Name string }](t, struct{ Name *string }{}, "cannot decode nil into type string")
	rejects[map[string]any](t, map[any]any{nil: 1}, "cannot decode nil into type string")
	fits(t, nil, (*int)(nil))
	fits(t, nil, []int(nil))
	fits(t, nil, map[string]int(nil))
	fits(t, nil, (*big.Int)(nil))
	fits(t, nil, optional{})
	checkRoundTrip(t, []optional{{}, {5}})
}

// optional encodes its zero value as nil.
type optional struct{ n int }

func (o optional) EncodeMsgpack(e *msgpack.Encoder) error {
	if o.n == 0 {
		return e.EncodeNil()
	}
	return e.EncodeInt(int64(o.n))
}

func (o *optional) DecodeMsgpack(d *msgpack.Decoder) (err error) {
	o.n, err = d.DecodeInt()
	return err
}

// level encodes a nonzero value as nil, which msgpack would decode as 0.
type level int

func (l level) EncodeMsgpack(e *msgpack.Encoder) error {
	if l < 0 {
		return e.EncodeNil()
	}
	return e.EncodeInt(int64(l))
}

func (l *level) DecodeMsgpack(d *msgpack.Decoder) error {
	n, err := d.DecodeInt()
	*l = level(n)
	return err
}

// A value that could not be decoded again is rejected. Otherwise a write would succeed, and no read would
// find the value.
func TestEncodeRejectsNilThatCannotBeDecoded(t *testing.T) {
	type sensor struct{ Level level }
	checkRoundTrip(t, sensor{5})
	_, err := mustCodec[sensor](t).Encode(sensor{-1})
	wantUnsupported(t, err, "the encoded sensor cannot be decoded: at byte 7: cannot decode nil into type level")
}

// msgpack would pad an array, and leave a struct empty.
func TestDecodeRejectsListsOfAnotherLength(t *testing.T) {
	rejects[[3]int](t, []int{1, 2}, "cannot decode 2 values into type [3]int")
	rejects[[3]int](t, []int{1, 2, 3, 4}, "4 values")
	rejects[[4]byte](t, []byte{1, 2}, "cannot decode 2 bytes into type [4]uint8")
	rejects[struct{ A int }](t, []int{}, "cannot decode 0 values")
	rejects[[1]int](t, 5, "")
}

// msgpack would take the bytes for their numbers, which another release may have assigned differently.
func TestDecodeRejectsBytesForAListOfEnums(t *testing.T) {
	rejects[[]scope](t, []byte{1}, "cannot decode 1 bytes")
	rejects[[3]scope](t, []byte{1}, "cannot decode 1 bytes")
}

// Merging two keys would lose an entry.
func TestDecodeRejectsMapKeysThatCouldBecomeEqual(t *testing.T) {
	rejects[map[float64]int](t, map[any]int{1: 1, 1.0: 2}, "cannot decode 1 into type float64")
	rejects[map[float64]int](t, map[any]int{float32(1): 1, 1.0: 2}, "cannot decode a float32 into type float64")
	type key struct{ A, B int }
	b, err := mustCodec[map[key]int](t).Encode(map[key]int{{1, 1}: 1, {1, 2}: 2})
	if err != nil {
		t.Fatal(err)
	}
	if got, err := mustCodec[map[struct {
		A int
	}]int](t).Decode(b); err == nil || !strings.Contains(err.Error(), `cannot decode the field "B"`) {
		t.Errorf("Decode into a key type without field B = %v, %v; want an error naming B", got, err)
	}
}

type wide struct {
	Name [200]string
	At   time.Time
}

// An empty map takes one byte, and can be decoded as a struct of any size.
func TestDecodeRejectsValuesThatTakeFarMoreMemory(t *testing.T) {
	list := "\xdd\x00\x10\x00\x00" + strings.Repeat("\x80", 1<<20)
	lists, field := "\x91"+list, "\x81\xa1L"+list
	checkAllocated(t, "a million elements", 64<<10, func() {
		rejectBytes[[]wide](t, list)
		rejectBytes[[]*wide](t, list)
		rejectBytes[[][]wide](t, lists)
		rejectBytes[any](t, list)
		rejectBytes[[]map[string]int](t, list)
		rejectBytes[struct{ L []wide }](t, field)
	})
}

func TestEncodeRejectsAShortEncodingOfLargeElements(t *testing.T) {
	type buffered struct {
		Buffer [64 << 10]byte `msgpack:"-"`
	}
	checkRoundTrip(t, []*buffered{{}})
	rejectValue(t, slices.Repeat([]*buffered{{}}, 1000), "decoded size exceeds the limit")
}

// No part is large or has a marshaler, so only the encoder's own count of the memory can reveal the excess.
func TestEncodeCountsTheMemoryOfAllParts(t *testing.T) {
	type padded struct {
		Buffer [4 << 10]byte `msgpack:"-"`
	}
	const n = 10_000
	rejectValue(t, slices.Repeat([]*padded{{}}, n), "decoded size exceeds the limit")

	asByte := codecOf(func(*padded) ([]byte, error) { return []byte{1}, nil },
		func([]byte, *padded) error { return nil })
	_, err := mustCodec[[]*padded](t, asByte).Encode(slices.Repeat([]*padded{{}}, n))
	if err == nil {
		t.Error("with a codec, a value was encoded that no node can read")
	}
}

// Every value that can be written must be readable.
func TestEncodeRejectsValuesThatTakeFarMoreMemory(t *testing.T) {
	testtier.Long(t)
	const n = 1 << 18
	if _, err := mustCodec[[]struct{ A *wide }](t).Encode(make([]struct{ A *wide }, n)); err != nil {
		t.Errorf("many nil pointers: %v", err)
	}
	if _, err := mustCodec[any](t).Encode(make([]string, n)); err != nil {
		t.Errorf("many empty strings: %v", err)
	}
	type omitting struct {
		A, B, C, D, E, F, G, H string `msgpack:",omitempty"`
		I, J, K, L, M, N, O, P string `msgpack:",omitempty"`
	}
	if _, err := mustCodec[[]omitting](t).Encode(make([]omitting, n)); err == nil {
		t.Error("a value was encoded that no node can read")
	}
}
