package value_test

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
)

type (
	userName string
	userID   int32
	serial   uint64
	uuid     [16]byte
)

func TestKeyKindOf(t *testing.T) {
	for _, c := range []struct {
		got, want value.KeyKind
	}{
		{value.KeyKindOf[string](), value.String}, {value.KeyKindOf[userName](), value.String},
		{value.KeyKindOf[int](), value.Int}, {value.KeyKindOf[userID](), value.Int},
		{value.KeyKindOf[int64](), value.Int},
		{value.KeyKindOf[uint](), value.Uint}, {value.KeyKindOf[uint32](), value.Uint},
		{value.KeyKindOf[serial](), value.Uint},
		{value.KeyKindOf[[16]byte](), value.Bytes16}, {value.KeyKindOf[uuid](), value.Bytes16},
	} {
		if c.got != c.want {
			t.Errorf("got %v, want %v", c.got, c.want)
		}
	}
}

// The replicated log contains these numbers.
func TestReplicatedNumbersNeverChange(t *testing.T) {
	kinds := []value.KeyKind{value.String, value.Int, value.Uint, value.Bytes16}
	for i, k := range kinds {
		if int(k) != i+1 {
			t.Errorf("%v = %d, want %d", k, k, i+1)
		}
	}
	if value.Raw != 1 || value.Msgpack != 2 {
		t.Errorf("Raw = %d, Msgpack = %d; want 1, 2", value.Raw, value.Msgpack)
	}
}

func roundTripKey[K value.Key](t *testing.T, keys ...K) {
	t.Helper()
	for _, k := range keys {
		got, err := value.DecodeKey[K](value.EncodeKey(k))
		if err != nil || got != k {
			t.Errorf("%T %v round-tripped to %v, %v", k, k, got, err)
		}
	}
}

func TestKeysRoundTrip(t *testing.T) {
	roundTripKey(t, "", "a", "\x00\xff", strings.Repeat("k", 64<<10))
	roundTripKey(t, userName("x"))
	roundTripKey(t, math.MinInt, -1, 0, 1, math.MaxInt)
	roundTripKey[int32](t, math.MinInt32, -1, 0, math.MaxInt32)
	roundTripKey[userID](t, math.MinInt32, math.MaxInt32)
	roundTripKey[int64](t, math.MinInt64, 1<<53+1, math.MaxInt64)
	roundTripKey[uint](t, 0, math.MaxUint)
	roundTripKey[uint32](t, 0, math.MaxUint32)
	roundTripKey[serial](t, 0, math.MaxUint64)
	roundTripKey(t, uuid{}, uuid{15: 1}, uuid{0: 0xff})
}

func TestEncodedKeysHaveTheOrderOfTheKeys(t *testing.T) {
	ints := []int64{5, math.MinInt64, -1, 0, math.MaxInt64, -256, 255, 256}
	slices.SortFunc(ints, func(a, b int64) int { return cmp.Compare(value.EncodeKey(a), value.EncodeKey(b)) })
	if !slices.IsSorted(ints) {
		t.Errorf("keys sorted by their encoding = %v, want ascending order", ints)
	}
	if value.EncodeKey(int64(-1)) != "\x7f\xff\xff\xff\xff\xff\xff\xff" {
		t.Errorf("EncodeKey(-1) = %x, want 7fffffffffffffff", value.EncodeKey(int64(-1)))
	}
	if value.EncodeKey(int32(7)) != value.EncodeKey(int64(7)) {
		t.Error("int32 and int64 keys encode differently")
	}
}

func rejectKey[K value.Key](t *testing.T, s string) {
	t.Helper()
	if k, err := value.DecodeKey[K](s); err == nil {
		t.Errorf("%x decoded as %T %v, want an error", s, k, k)
	}
}

func TestDecodeKeyRejectsBytesOfAnotherType(t *testing.T) {
	rejectKey[int](t, "")
	rejectKey[int64](t, "1234567")
	rejectKey[uint64](t, "123456789")
	rejectKey[uuid](t, "12345678")
	rejectKey[int32](t, value.EncodeKey(int64(math.MaxInt32)+1))
	rejectKey[int32](t, value.EncodeKey(int64(math.MinInt32)-1))
	rejectKey[uint32](t, value.EncodeKey(uint64(math.MaxUint32)+1))
}

func TestEncodeKeyDoesNotCopyStrings(t *testing.T) {
	k := userName(strings.Repeat("k", 100))
	codec := value.MustKeyCodec[userName]()
	if n := testing.AllocsPerRun(100, func() { sink = codec.Encode(k) }); n != 0 {
		t.Errorf("EncodeKey allocates %v times, want 0", n)
	}
}

func FuzzKey(f *testing.F) {
	f.Add("abcdefgh", int64(-1), uint64(1))
	f.Fuzz(func(t *testing.T, s string, n int64, u uint64) {
		roundTripKey(t, s)
		roundTripKey(t, n)
		roundTripKey(t, u)
		stable[int32](t, s)
		stable[int64](t, s)
		stable[uint32](t, s)
		stable[uuid](t, s)
		if m := int64(u); (n < m) != (value.EncodeKey(n) < value.EncodeKey(m)) {
			t.Errorf("the order of %d and %d is lost", n, m)
		}
	})
}

// stable checks that a decoded key has the encoding that it was decoded from.
func stable[K value.Key](t *testing.T, s string) {
	t.Helper()
	if k, err := value.DecodeKey[K](s); err == nil && value.EncodeKey(k) != s {
		t.Errorf("%x decoded as %T %v, which encodes differently", s, k, k)
	}
}

var sink string

func BenchmarkEncodeKey(b *testing.B) {
	b.Run("string", keyBenchmark(userName("a key of 16 byte")))
	b.Run("int", keyBenchmark(7))
	b.Run("uuid", keyBenchmark(uuid{1}))
	b.Run("struct", keyBenchmark(keyPair[string, int64]{"acme", 42}))
}

func keyBenchmark[K value.Key](k K) func(*testing.B) {
	return func(b *testing.B) {
		codec := value.MustKeyCodec[K]()
		b.ReportAllocs()
		for b.Loop() {
			sink = codec.Encode(k)
		}
	}
}
