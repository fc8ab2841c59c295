package integration

import (
	"context"
	"crypto/rsa"
	"encoding/json"
	"fmt"
	"math"
	"net"
	"reflect"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
)

// flags stands for a library's type, to which a service can add neither tags nor methods.
type flags struct{ bits int }

var flagsCodec = imdgo.Codec(
	func(f *flags) ([]byte, error) { return strconv.AppendInt(nil, int64(f.bits), 10), nil },
	func(data []byte, f *flags) (err error) {
		f.bits, err = strconv.Atoi(string(data))
		return err
	})

// settings stands for a library's type that has only JSON methods.
type settings struct{ fields map[string]string }

func (s *settings) MarshalJSON() ([]byte, error) { return json.Marshal(s.fields) }
func (s *settings) UnmarshalJSON(b []byte) error { return json.Unmarshal(b, &s.fields) }

var settingsCodec = imdgo.Codec((*settings).MarshalJSON,
	func(data []byte, s *settings) error { return s.UnmarshalJSON(data) })

// nullString is a nullable column whose text is empty for both NULL and "".
type nullString struct {
	String string
	Valid  bool
}

func (s nullString) MarshalText() ([]byte, error) { return []byte(s.String), nil }
func (s *nullString) UnmarshalText(b []byte) error {
	*s = nullString{string(b), len(b) > 0}
	return nil
}

type baseModel struct {
	ID     uint
	Labels map[string]string
}

// model is a row as an ORM returns it.
type model struct {
	baseModel
	ID         string
	Due        time.Time
	Note       nullString
	Attributes map[string]any
	Flags      flags
	Settings   *settings
}

func newModel() *model {
	return &model{baseModel{7, map[string]string{"team": "a"}}, "id",
		time.Date(2027, 1, 1, 0, 0, 0, 0, time.FixedZone("", 20700)), nullString{Valid: true},
		map[string]any{"price": json.Number("12")}, flags{5}, &settings{map[string]string{"a": "b"}}}
}

func wantModel(t *testing.T, operation string, got, want *model) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s returned %+v, want %+v", operation, got, want)
	}
}

func TestModelReturnsEqualOnEveryNode(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t)
		want := newModel()
		for _, node := range threeNodes {
			m := openOn[*model](t, s, node, flagsCodec, settingsCodec, imdgo.Linearizable)
			got, err := m.GetOrLoad(ctx, "k", func(context.Context, string) (*model, error) { return newModel(), nil })
			ok(t, err)
			wantModel(t, "GetOrLoad", got, want)

			_, err = m.Update(ctx, "k", func(old *model, _ bool) (*model, error) {
				old.Flags.bits++
				return old, nil
			})
			ok(t, err)
			want.Flags.bits++
			e, err := m.GetEntry(ctx, "k")
			ok(t, err)
			wantModel(t, "GetEntry after Update", e.Value, want)
		}
	})
}

// A percent has a text without decimals.
type percent float64

func (p percent) MarshalText() ([]byte, error) { return fmt.Appendf(nil, "%.0f", float64(p)), nil }

func (p *percent) UnmarshalText(b []byte) error {
	_, err := fmt.Sscan(string(b), (*float64)(p))
	return err
}

func TestLoadedNumberIsNotRounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := open[string, percent](t, newSingleNode(t), "m")
		wantLoad(t, m, "k", loadValue(percent(1.25)), 1.25)
		wantResults(t, readStored(m, "k"), "1.25")
	})
}

func TestRepeatedHitsOfAModelDoNotDecode(t *testing.T) {
	t.Parallel()
	m := open[string, *model](t, newSingleNode(t), "m", flagsCodec, settingsCodec)
	ok(t, m.Set(ctx, "k", newModel()))
	first, _ := m.Get("k")
	if second, _ := m.Get("k"); first == nil || second != first {
		t.Errorf("two hits returned %p and %p, want the same value", first, second)
	}
}

func TestUpdateStoresAValueThatHasACodec(t *testing.T) {
	t.Parallel()
	m := open[string, *model](t, newSingleNode(t), "m", imdgo.Codec(json.Marshal, json.Unmarshal))
	ok(t, m.Set(ctx, "k", &model{ID: "old"}))
	_, err := m.Update(ctx, "k", func(*model, bool) (*model, error) { return &model{ID: "new"}, nil })
	ok(t, err)
	if e, err := m.GetEntry(ctx, "k"); err != nil || e.Value.ID != "new" {
		t.Errorf("GetEntry after Update = %+v, %v; want the ID new", e.Value, err)
	}
}

func TestReleasesWithAndWithoutACodecIgnoreEachOthersEntries(t *testing.T) {
	t.Parallel()
	c := newSingleNode(t)
	plain := open[string, int](t, c, "m")
	coded := open[string, int](t, c, "m", imdgo.Codec(json.Marshal, json.Unmarshal))
	ok(t, plain.Set(ctx, "plain", 1))
	ok(t, coded.Set(ctx, "coded", 2))
	wantResults(t, result(plain.Get("coded")), "0 false", result(coded.Get("plain")), "0 false",
		result(coded.Get("coded")), "2 true")
}

func TestRejectionsNameARemedy(t *testing.T) {
	t.Parallel()
	c := newSingleNode(t)
	type signer struct {
		Key   *rsa.PrivateKey
		Flags []flags
	}
	_, foreign := imdgo.OpenMap[string, *signer](c, "m")
	_, whole := imdgo.OpenMap[string, *time.Location](c, "m")
	_, unused := imdgo.OpenMap[string, int](c, "m", flagsCodec)
	_, missing := imdgo.OpenMap[string, int](c, "m", imdgo.Codec(json.Marshal, nil))
	inAny := open[string, *model](t, c, "m", flagsCodec, settingsCodec).
		Set(ctx, "k", &model{Attributes: map[string]any{"base": baseModel{}}})
	for want, err := range map[string]error{
		"use a Codec[*rsa.PrivateKey]":              foreign,
		"use a Codec[*integration.flags]":           foreign,
		"use a Codec[*time.Location]":               whole,
		"Codec[*integration.flags] matches no part": unused,
		"Codec: function is nil":                    missing,
		"integration.model.Attributes holds":        inAny,
	} {
		wantErr(t, err, imdgo.ErrInvalid)
		if err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("got %q, want an error with %q", err, want)
		}
	}
}

// A response that is built from a hit must equal one that is built from the loaded value.
func TestAnyFieldRejectsWhatWouldChangeAResponse(t *testing.T) {
	t.Parallel()
	type row struct{ Attributes map[string]any }
	c := newSingleNode(t)
	rows := open[string, row](t, c, "rows")
	for _, content := range []any{net.ParseIP("192.0.2.1"), json.RawMessage(`{"a":1}`), map[int]string{1: "a"}} {
		want := row{map[string]any{"v": content}}
		wantErr(t, rows.Set(ctx, "k", want), imdgo.ErrInvalid)
		for range 2 {
			if got, err := rows.GetOrLoad(ctx, "k", loadValue(want)); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("GetOrLoad = %#v, %v; want %#v", got, err, want)
			}
		}
		ok(t, c.Set("k", want))
	}
}

// A login keeps a user's ID in an any, and another instance asserts its type when the second factor arrives.
func TestIntegerInAnAnyKeepsItsType(t *testing.T) {
	t.Parallel()
	type pending struct {
		Data     any
		Attempts int
	}
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t)
		here, there := openOn[pending](t, s, "n1"), openOn[pending](t, s, "n2")
		for _, id := range []any{7, int64(7), math.MinInt, int64(1) << 40} {
			ok(t, here.Set(ctx, "k", pending{Data: id}))
			_, err := there.Update(ctx, "k", func(p pending, _ bool) (pending, error) {
				p.Attempts++
				return p, nil
			})
			ok(t, err)
			e, err := here.GetEntry(ctx, "k", imdgo.Linearizable)
			if err != nil || e.Value != (pending{id, 1}) {
				t.Errorf("stored a %T in a field, and read a %T, %v", id, e.Value.Data, err)
			}
		}
	})
}

func TestOtherWritersKeepTheTypeOfAnIntegerInAMapOfAny(t *testing.T) {
	t.Parallel()
	c := newSingleNode(t)
	tool, counters := rawMap(t, c, ""), open[string, int](t, c, "")
	read := func(key string) string {
		v, _ := c.Get(key)
		return fmt.Sprintf("%T %[1]v", v)
	}
	for name, v := range map[string]any{"int": 7, "int64": int64(7)} {
		ok(t, c.Set("k", v))
		e, err := tool.Read(ctx, "k", true)
		ok(t, err)
		wantResults(t, read("k"), name+" 7", string(e.JSON), "7", result(counters.Get("k")), "7 true")

		_, _, err = tool.SetIfVersion(ctx, "k", e.Version, []byte("-300"), nil)
		ok(t, err)
		wantResults(t, read("k"), name+" -300")
		ok(t, tool.Set(ctx, "k", []byte("8"), nil))
		wantResults(t, read("k"), name+" 8")
		_, err = counters.Increment(ctx, "k", 1)
		ok(t, err)
		wantResults(t, read("k"), name+" 9")
	}
	ok(t, tool.Set(ctx, "new", []byte("8"), nil))
	wantResults(t, read("new"), "int64 8")
}

func TestLoadedNilAndEmptyBytesStayApart(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t)
		keys := manyKeys("k", 30)
		rows := make(map[string][]byte)
		for i, key := range keys {
			rows[key] = [][]byte{nil, {}, {0xc0}}[i%3]
		}
		var loads atomic.Int32
		load := func(context.Context, []string) (map[string][]byte, error) {
			loads.Add(1)
			return rows, nil
		}
		for _, node := range threeNodes {
			got, err := openOn[[]byte](t, s, node).GetOrLoadMany(ctx, keys, load)
			if err != nil || !reflect.DeepEqual(got, rows) {
				t.Errorf("%s: got %#v, %v; want %#v", node, got, err, rows)
			}
			time.Sleep(time.Second)
		}
		wantResults(t, result(loads.Load()), "1")
	})
}

func TestRefreshNoticesThatEmptyBytesBecameNil(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := open[string, []byte](t, newSingleNode(t), "m", imdgo.TTL(time.Hour), imdgo.RefreshAfter(time.Second))
		for _, row := range [][]byte{{}, nil, {}} {
			_, err := m.GetOrLoad(ctx, "k", loadValue(row))
			ok(t, err)
			awaitStores()
			time.Sleep(2 * time.Second)
			wantLoad(t, m, "k", loadValue(row), row)
			time.Sleep(2 * time.Second)
		}
	})
}

// The tool runs on a member that has not opened the map, and so knows only what the entries say.
func TestToolsSeeLoadedNilBytesAsEmptyOnes(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t)
		m := openOn[[]byte](t, s, "n1")
		ok(t, m.Set(ctx, "written", nil))
		wantLoad(t, m, "loaded", loadValue([]byte(nil)), nil)
		awaitStores()
		tool := rawMap(t, s.Node("n2").Cache, s.name)
		for _, key := range []string{"written", "loaded"} {
			e, err := tool.Read(ctx, key, true)
			wantResults(t, result(tool.IsRaw(), e.Raw, err), "true true <nil>", string(e.JSON), `""`)
			wantErr(t, tool.Set(ctx, key, []byte("7"), nil), imdgo.ErrInvalid)
			ok(t, tool.Set(ctx, key, []byte(`"a"`), nil))
			wantResults(t, readLatest(m, key), "[97]")
		}
	})
}

func TestBytesWithACodecAreNotShared(t *testing.T) {
	t.Parallel()
	m := open[string, []byte](t, newSingleNode(t), "m", imdgo.Codec(json.Marshal, json.Unmarshal))
	ok(t, m.Set(ctx, "k", []byte("stored")))
	for range 3 {
		b, _ := m.Get("k")
		wantResults(t, string(b), "stored")
		clear(b)
	}
}
