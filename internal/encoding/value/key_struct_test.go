package value_test

import (
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/testutil/golden"
)

type keyPair[A, B comparable] struct {
	A A
	b B
}

type keyOfAllKinds struct {
	flag bool
	keyPair[int64, userName]
	_     float64
	list  [2]keyPair[int8, string]
	id    [3]byte
	small keyPair[int16, uint16]
	mid   keyPair[int32, uint32]
	word  keyPair[int, uint]
	big   keyPair[uint8, uint64]
	none  [0]byte
}

func keyFrom(a, b string, n int64) keyOfAllKinds {
	return keyOfAllKinds{
		flag:    n&1 == 1,
		keyPair: keyPair[int64, userName]{n, userName(a)},
		list:    [2]keyPair[int8, string]{{int8(n), b}, {int8(n >> 8), a}},
		id:      [3]byte{2: byte(n)},
		small:   keyPair[int16, uint16]{int16(n), uint16(n)},
		mid:     keyPair[int32, uint32]{int32(n), uint32(n)},
		word:    keyPair[int, uint]{int(n), uint(n)},
		big:     keyPair[uint8, uint64]{uint8(n), uint64(n)},
		none:    [0]byte{},
	}
}

// keyText returns the text of k, and checks that both the text and the encoding lead back to k.
func keyText[K value.Key](t *testing.T, k K) string {
	t.Helper()
	roundTripKey(t, k)
	encoded := value.EncodeKey(k)
	text := value.KeyText(value.KeyKindOf[K](), encoded)
	if got, err := value.ParseKey(value.KeyKindOf[K](), text); got != encoded || err != nil {
		t.Errorf("ParseKey(%s) = %q, %v; want %q", text, got, err, encoded)
	}
	return text
}

func TestStructKeysRoundTrip(t *testing.T) {
	for _, test := range [][2]string{
		{keyText(t, struct{ A, B int64 }{1, -2}), `[1,-2]`}, // the size and alignment of a string
		{keyText(t, struct{}{}), `[]`},
		{keyText(t, [2]string{"ab", ""}), `["ab",""]`},
		{keyText(t, [2]string{"a", "b"}), `["a","b"]`},
		{keyText(t, [2][2]bool{{true}, {1: true}}), `[true,false,false,true]`},
		{keyText(t, [2]byte{1, 0xab}), `[{"hex":"01ab"}]`},
		{keyText(t, [2]string{"\xff", "<é\"\\\n\U000e0001"}), `[{"base64":"/w=="},"<é\"\\\u000a\udb40\udc01"]`},
		{keyText(t, keyPair[int64, uint64]{math.MinInt64, math.MaxUint64}),
			`[-9223372036854775808,18446744073709551615]`},
	} {
		if test[0] != test[1] {
			t.Errorf("got %s, want %s", test[0], test[1])
		}
	}
	keyText(t, [1024]int{1023: 1})
}

func TestStructKeysIgnorePaddingAndBlankFields(t *testing.T) {
	type key struct {
		a uint8
		_ uint8
		b uint32
	}
	var dirty key
	copy(unsafe.Slice((*byte)(unsafe.Pointer(&dirty)), 4), "\x01\xff\xff\xff")
	if got, want := value.EncodeKey(dirty), value.EncodeKey(key{a: 1, b: 0}); got != want {
		t.Errorf("equal keys encode as %q and %q", got, want)
	}
}

func TestStructKeyKinds(t *testing.T) {
	seen := make(map[value.KeyKind]int)
	for i, kind := range []value.KeyKind{
		value.KeyKindOf[struct{ A, B int64 }](),
		value.KeyKindOf[struct{ B, A int64 }](),
		value.KeyKindOf[struct{ A, C int64 }](),
		value.KeyKindOf[struct{ A, B int32 }](),
		value.KeyKindOf[struct{ A, B int }](),
		value.KeyKindOf[struct{ A, B uint64 }](),
		value.KeyKindOf[struct{ X struct{ A, B int64 } }](),
		value.KeyKindOf[[1]struct{ A, B int64 }](),
		value.KeyKindOf[[1]struct{ B, A int64 }](),
		value.KeyKindOf[[2][3]int](),
		value.KeyKindOf[[3][2]int](),
		value.KeyKindOf[[20]byte](),
		value.KeyKindOf[[32]byte](),
	} {
		if j, ok := seen[kind]; ok {
			t.Errorf("types %d and %d have the same kind", j, i)
		}
		seen[kind] = i
	}
	type renamed struct {
		_ struct{}
		A userID `json:"a"`
	}
	if value.KeyKindOf[renamed]() != value.KeyKindOf[struct{ A int32 }]() {
		t.Error("type names, tags or blank fields change the kind")
	}
}

func keyTypeError[K value.Key]() error {
	_, err := value.NewKeyCodec[K]()
	return err
}

func TestUnsupportedKeyTypes(t *testing.T) {
	for want, err := range map[string]error{
		"type float64":             keyTypeError[float64](),
		"type *int":                keyTypeError[*int](),
		"type interface {}":        keyTypeError[any](),
		"key.b has type uintptr":   keyTypeError[keyPair[int, uintptr]](),
		"key.A[] has type float32": keyTypeError[keyPair[[0]float32, int]](),
		"key.b.loc has type":       keyTypeError[keyPair[int, time.Time]](),
		"more than 1024":           keyTypeError[[1025]bool](),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

func TestInvalidStructKeys(t *testing.T) {
	type key = keyPair[string, int8]
	for _, text := range []string{``, `null`, `"a"`, `[]`, `["a"]`, `["a",1,2]`, `["a","1"]`, `[1,"a"]`, `["a",1.5]`,
		`["a",null]`, `["a",[1]]`, `["a",1] 2`, `["a",18446744073709551616]`, "[\"\xff\",1]", `[{"hex":"61"},1]`,
		`[{"base64":"!"},1]`, `[{"x":"YQ=="},1]`} {
		if got, err := value.ParseKey(value.KeyKindOf[key](), text); err == nil {
			t.Errorf("ParseKey(%s) = %q, want an error", text, got)
		}
	}
	for _, s := range []string{"", "s\x00", "s\x09a", "s\x00+\x01x", "s\x00b\x01", "s\x00+\x80\x01", "s\x00+\x81\x00"} {
		rejectKey[key](t, s)
	}
	rejectKey[[1]bool](t, "b\x02")
	rejectKey[[1]uint64](t, "-\x00")
}

func TestGoldenStructKeys(t *testing.T) {
	encoded := value.EncodeKey(keyFrom("a", "\xff", 0x8183))
	golden.Bytes(t, "struct-keys", fmt.Appendf(nil, "%d %q\n", value.KeyKindOf[keyOfAllKinds](), encoded))
}

func FuzzStructKey(f *testing.F) {
	f.Add(value.EncodeKey(keyFrom("a", "b", -1)), ` ["a", -0]`, int64(math.MinInt64))
	f.Add("s\xff\xff\xff\xff\x1f", `[{"base64":"/w=="},7]`, int64(-129))
	f.Add(strings.Repeat("k", 200), `[{"hex":"00"},true]`, int64(math.MaxInt64))
	kind := value.KeyKindOf[keyPair[string, int64]]()
	f.Fuzz(func(t *testing.T, encoded, text string, n int64) {
		keyText(t, keyFrom(encoded, text, n))
		stable[keyOfAllKinds](t, encoded)
		if shown := value.KeyText(kind, encoded); !json.Valid([]byte(shown)) {
			t.Errorf("KeyText(%q) = %s, want JSON", encoded, shown)
		}
		parsed, err := value.ParseKey(kind, text)
		if err != nil {
			return
		}
		if again, err := value.ParseKey(kind, value.KeyText(kind, parsed)); again != parsed || err != nil {
			t.Errorf("%s parsed as %q, and its text as %q, %v", text, parsed, again, err)
		}
	})
}
