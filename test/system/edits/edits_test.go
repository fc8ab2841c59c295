// Package edits checks an operator's writes for many value types. Each type is slow to compile, so the suite is
// not part of package admin.
package edits

import (
	"encoding/json"
	"log/slog"
	"math"
	"math/big"
	"net"
	"net/http"
	"net/netip"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
)

type session struct {
	User   string `json:"user" msgpack:"u"`
	Secret []byte `json:"-"`
	Since  time.Time
	Extra  map[string]any
}

var noon = time.Date(2030, 1, 2, 12, 0, 0, 5, time.UTC)

var families = map[string]interface {
	Run(*testing.T, func(*imdgo.Cache) http.Handler)
}{
	"string": Family[string]{
		Values: []string{"a", "", "\xff", `{"base64":"AA=="}`},
		Edits:  map[string]string{`"b"`: "b"},
		Wrong:  []string{"5", "[]", "null"},
	},
	"bytes": Family[[]byte]{
		Values: [][]byte{{0xff, 0}, []byte("text")},
		Edits:  map[string][]byte{`"b"`: []byte("b"), `{"base64":"/w=="}`: {0xff}},
		Wrong:  []string{"true"},
	},
	"bool": Family[bool]{
		Values: []bool{true, false},
		Edits:  map[string]bool{"false": false},
		Wrong:  []string{`"false"`, "0"},
	},
	"int": Family[int]{
		Values:    []int{1, math.MinInt},
		Edits:     map[string]int{"127": 127},
		NeedsType: map[string]int{"300": 300},
		Wrong:     []string{`"7"`, "2.5"},
	},
	"int8": Family[int8]{
		Values:    []int8{1, -128},
		Edits:     map[string]int8{"127": 127},
		NeedsType: map[string]int8{"-1": -1},
		Wrong:     []string{"128", "300", "-129", "2.5", `"7"`, "true", `{"base64":"AQ=="}`},
	},
	"uint64": Family[uint64]{
		Values:    []uint64{1, math.MaxUint64},
		NeedsType: map[string]uint64{"18446744073709551615": math.MaxUint64},
		Wrong:     []string{"-1", "18446744073709551616"},
	},
	"Duration": Family[time.Duration]{
		Values: []time.Duration{time.Minute, math.MinInt64, 1<<53 + 1},
		Edits:  map[string]time.Duration{"5000": 5000},
		Wrong:  []string{`"2h"`, "1.5", "9223372036854775808"},
	},
	"float32": Family[float32]{
		Values: []float32{0.1, math.MaxFloat32, 1e10, float32(math.Inf(1)), float32(math.NaN())},
		Edits:  map[string]float32{"3": 3, "0.2": 0.2},
		Wrong:  []string{"1e39", "16777217", `"0.5"`},
	},
	"float64": Family[float64]{
		Values: []float64{0.1, 2},
		Edits:  map[string]float64{"3": 3},
		Wrong:  []string{"9007199254740993", `"0.5"`, "true"},
	},
	"Level": Family[slog.Level]{
		IsOpaque: true,
		Values:   []slog.Level{slog.LevelInfo, slog.LevelError + 1},
		Edits:    map[string]slog.Level{`"WARN"`: slog.LevelWarn, `"debug"`: slog.LevelDebug},
		Wrong:    []string{`"LOUD"`, `""`, "4", "true"},
	},
	"IP": Family[net.IP]{
		IsOpaque: true,
		Values:   []net.IP{net.IPv6loopback},
		Edits:    map[string]net.IP{`"2001:db8::1"`: net.ParseIP("2001:db8::1")},
		Wrong:    []string{`"2001:db8::g"`, "1"},
	},
	"time": Family[time.Time]{
		ReadOnly: true,
		Values:   []time.Time{noon, noon.In(time.FixedZone("", 2*3600)), {}},
		Wrong:    []string{`"tomorrow"`, "1893456000"},
	},
	"big.Int": Family[*big.Int]{
		ReadOnly: true,
		Values:   []*big.Int{big.NewInt(12), nil},
		Wrong:    []string{"5", `"5"`},
	},
	"Addr": Family[netip.Addr]{
		ReadOnly: true,
		Values:   []netip.Addr{netip.IPv6Loopback()},
		Wrong:    []string{`"2001:db8::1234:5678"`, "1"},
	},
	"struct": Family[*session]{
		ReadOnly: true,
		Values:   []*session{{"ada", []byte{0xff}, noon, map[string]any{"n": 1}}, {}},
		Wrong:    []string{`"text"`, "5", "{}", "[]"},
	},
	"codec": Family[*session]{
		ReadOnly: true,
		Options:  []imdgo.MapOption{imdgo.Codec(json.Marshal, json.Unmarshal)},
		Values:   []*session{{User: "ada"}},
		Wrong:    []string{`"{\"user\":\"bob\"}"`, `"no JSON"`, "5"},
	},
	"any": Family[any]{
		Values:    []any{2.5, "a", 1, int64(1), uint64(math.MaxUint64), true, []byte("b"), float32(0.1), math.Inf(1)},
		Lossy:     []any{noon, nil, []any{1, "x"}, map[string]any{"base64": "AQ=="}, session{User: "ada"}},
		Edits:     map[string]any{"3.5": 3.5, "3": 3.0},
		NeedsType: map[string]any{`"text"`: "text"},
		Wrong:     []string{"[1]"},
	},
}

func TestWriteIsTheProgramsOrIsRefused(t *testing.T) {
	for name, family := range families {
		t.Run(name, func(t *testing.T) {
			family.Run(t, func(c *imdgo.Cache) http.Handler { return admin.Handler(c, admin.WithoutAuth()) })
		})
	}
}
