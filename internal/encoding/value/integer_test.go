package value

import (
	"bytes"
	"errors"
	"log/slog"
	"math"
	"math/big"
	"reflect"
	"testing"
	"time"
)

func TestIntegersAreEncodedAsByTheLibrary(t *testing.T) {
	for shift := range 64 {
		for _, n := range []uint64{1<<shift - 1, 1 << shift, 1<<shift + 1} {
			wantLibraryEncoding(t, n, appendInteger(nil, n, false))
			wantLibraryEncoding(t, -int64(n), appendInteger(nil, -n, -int64(n) < 0))
		}
	}
}

func wantLibraryEncoding(t *testing.T, n any, got []byte) {
	t.Helper()
	want, err := Marshal(n)
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("%d is encoded as %x, want %x (%v)", n, got, want, err)
	}
}

// FuzzAdd compares Add with the sum of two big integers, and its bytes with those of Encode.
func FuzzAdd(f *testing.F) {
	for shift := range 64 {
		for _, delta := range []uint64{0, 1, math.MaxUint64, 1 << shift} {
			f.Add(uint64(1)<<shift, delta, false)
			f.Add(uint64(1)<<shift-1, delta, false)
			f.Add(-(uint64(1) << shift), delta, true)
		}
	}
	f.Fuzz(func(t *testing.T, old, delta uint64, signed bool) {
		stored, _ := Marshal(old)
		exact := new(big.Int).SetUint64(old)
		if signed {
			stored, _ = Marshal(int64(old))
			exact.SetInt64(int64(old))
		}
		for _, check := range []func(*testing.T, []byte, *big.Int, uint64){
			checkAdd[int8], checkAdd[int16], checkAdd[int32], checkAdd[int64], checkAdd[int], checkAdd[time.Duration],
			checkAdd[uint8], checkAdd[uint16], checkAdd[uint32], checkAdd[uint64], checkAdd[uint],
		} {
			check(t, stored, exact, delta)
		}
	})
}

type integer interface {
	~int8 | ~int16 | ~int32 | ~int64 | ~int | ~uint8 | ~uint16 | ~uint32 | ~uint64 | ~uint
}

func toBig[V integer](v V) *big.Int {
	if v < 0 {
		return big.NewInt(int64(v))
	}
	return new(big.Int).SetUint64(uint64(v))
}

func checkAdd[V integer](t *testing.T, stored []byte, old *big.Int, bits uint64) {
	codec := typedOf[V]()
	kind, _ := codec.Plan.Integer()
	delta := V(bits)
	exact := new(big.Int).Add(old, toBig(delta))
	want := V(new(big.Int).And(exact, toBig(uint64(math.MaxUint64))).Uint64())
	got, sum, err := kind.Add(nil, stored, Bits(delta))
	if toBig(want).Cmp(exact) != 0 {
		if !errors.Is(err, ErrOverflow) {
			t.Fatalf("%v + %T(%[2]d) returned %x, %v, want an overflow", old, delta, got, err)
		}
		return
	}
	if encoded, _ := codec.Encode(want); err != nil || FromBits[V](sum) != want || !bytes.Equal(got, encoded) {
		t.Fatalf("%v + %T(%[2]d) returned %x, %d, %v, want %x", old, delta, got, sum, err, encoded)
	}
}

func TestAddReadsEveryEncodingOfAnInteger(t *testing.T) {
	for _, five := range []string{"\x05", "\xcc\x05", "\xcd\x00\x05", "\xce\x00\x00\x00\x05", "\xd0\x05",
		"\xd1\x00\x05", "\xd2\x00\x00\x00\x05", "\xcf\x00\x00\x00\x00\x00\x00\x00\x05",
		"\xd3\x00\x00\x00\x00\x00\x00\x00\x05"} {
		if got, _, err := (Signed | 8).Add(nil, []byte(five), 1); err != nil || string(got) != "\x06" {
			t.Errorf("%x + 1 returned %x, %v; want 06, nil", five, got, err)
		}
	}
	for _, other := range []string{"", "\xc0", "\xa1x", "\xcd\x00", "\x05\x05", "\xca\x00\x00\x00\x00", "\xc1"} {
		if _, _, err := (Signed | 64).Add(nil, []byte(other), 1); !errors.Is(err, ErrNotInteger) {
			t.Errorf("%x + 1 returned the error %v, want ErrNotInteger", other, err)
		}
	}
}

func TestAddKeepsTheTypeOfAnIntegerInAnAny(t *testing.T) {
	c := typedOf[any]()
	for old, want := range map[any]any{1: 301, -400: -100, int64(1): int64(301)} {
		stored, _ := c.Encode(old)
		wantBytes, _ := c.Encode(want)
		if got, _, err := (Signed | 64).Add(nil, stored, 300); err != nil || !bytes.Equal(got, wantBytes) {
			t.Errorf("%T(%[1]v) + 300 returned %x, %v; want %x", old, got, err, wantBytes)
		}
	}
}

func TestTypesThatAreNotStoredAsIntegers(t *testing.T) {
	for name, isInteger := range map[string]bool{
		"float64":    isStoredAsInteger[float64](),
		"any":        isStoredAsInteger[any](),
		"*int":       isStoredAsInteger[*int](),
		"slog.Level": isStoredAsInteger[slog.Level](),
	} {
		if isInteger {
			t.Errorf("%s counts as an integer", name)
		}
	}
}

func isStoredAsInteger[V any]() bool {
	codec := typedOf[V]()
	_, ok := codec.Plan.Integer()
	return ok
}

// typedOf returns the encoder and decoder of a type that can be stored.
func typedOf[V any]() Typed[V] {
	p, _ := NewPlan(reflect.TypeFor[V](), nil)
	return As[V](p)
}
