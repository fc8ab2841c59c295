package imdgo_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"reflect"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/monitor"
)

// readAs reads the entry "k" of a map whose values have another type for this reader.
func readAs[V any](t *testing.T, c *imdgo.Cache, name string) (got V, found bool, err error) {
	t.Helper()
	m := open[string, V](t, c, name)
	got, found = m.Get("k")
	e, err := m.GetEntry(ctx, "k")
	if err == nil && !reflect.DeepEqual(e.Value, got) {
		t.Errorf("Get returned %v and Read %v", got, e.Value)
	}
	return got, found, err
}

func expectUnreadable[V any](t *testing.T, c *imdgo.Cache, name string) {
	t.Helper()
	if got, found, err := readAs[V](t, c, name); found || !errors.Is(err, imdgo.ErrMapMismatch) {
		t.Errorf("%T: Get returned %v, %v, and Read the error %v", got, got, found, err)
	}
}

// If a value does not fit into the reader's type, Get misses and Read returns an error.
func TestReadNeverCutsAValue(t *testing.T) {
	c := alone(t)
	ok(t, open[string, int64](t, c, "numbers").Set(ctx, "k", 1<<40+7))
	expectUnreadable[int32](t, c, "numbers")
	expectUnreadable[uint8](t, c, "numbers")
	expectUnreadable[float32](t, c, "numbers")
	if got, found, err := readAs[uint64](t, c, "numbers"); got != 1<<40+7 || !found || err != nil {
		t.Errorf("uint64: %v, %v, %v", got, found, err)
	}
	ok(t, open[string, any](t, c, "nil").Set(ctx, "k", nil))
	expectUnreadable[int](t, c, "nil")
	expectUnreadable[struct{ N int }](t, c, "nil")
	if got, found, err := readAs[*int](t, c, "nil"); got != nil || !found || err != nil {
		t.Errorf("*int: %v, %v, %v", got, found, err)
	}
}

// The result of a read depends on the stored bytes and the type of the reader, but not on earlier
// readers with other types.
func TestReadersWithOtherTypesDoNotChangeARead(t *testing.T) {
	type point struct{ X, Y int }
	c := alone(t)
	for range 2 { // the second value replaces one that has been read
		ok(t, open[string, point](t, c, "points").Set(ctx, "k", point{1, 2}))
		for range 2 {
			if got, _, err := readAs[point](t, c, "points"); got != (point{1, 2}) {
				t.Errorf("a reader of structs got %v, %v", got, err)
			}
			want := map[string]any{"X": int64(1), "Y": int64(2)}
			if got, _, err := readAs[any](t, c, "points"); !reflect.DeepEqual(got, want) {
				t.Errorf("a reader of any got the %T %v, %v, want %v", got, got, err, want)
			}
			if got, _, err := readAs[struct{ Y int8 }](t, c, "points"); got.Y != 2 {
				t.Errorf("a reader of another struct got %v, %v", got, err)
			}
		}
	}
}

func TestMapWithNaNKeyIsStoredUnchanged(t *testing.T) {
	c := alone(t)
	for _, in := range []any{
		map[float64]int{math.NaN(): 7},
		map[any]any{math.NaN(): 7},
		map[string]any{"nested": map[float32]int{float32(math.NaN()): 7}},
	} {
		ok(t, c.Set("k", in))
		got, _ := c.Get("k")
		if fmt.Sprint(got) != fmt.Sprint(in) {
			t.Errorf("%v came back as %v", in, got)
		}
	}
}

// A time keeps its instant and comes back in UTC, wherever it was stored.
func TestTimesComeBackInUTC(t *testing.T) {
	type event struct {
		At   time.Time
		Last *time.Time
	}
	type stamp struct{ time.Time }
	c := alone(t)
	times, events, stamps := open[string, time.Time](t, c, "times"), open[string, event](t, c, "events"),
		open[string, stamp](t, c, "stamps")
	utc := time.Date(2024, 5, 6, 7, 8, 9, 10, time.UTC)
	for _, at := range []time.Time{utc, utc.Local(), utc.In(time.FixedZone("", 7200))} {
		ok(t, c.Set("k", at))
		ok(t, c.Set("list", []any{at}))
		ok(t, times.Set(ctx, "k", at))
		ok(t, events.Set(ctx, "k", event{at, &at}))
		ok(t, stamps.Set(ctx, "k", stamp{at}))
		single, _ := c.Get("k")
		list, _ := c.Get("list")
		typed, _ := times.Get("k")
		e, _ := events.Get("k")
		s, _ := stamps.Get("k")
		for where, got := range map[string]any{"Cache.Get": single, "a list": list.([]any)[0], "Map.Get": typed,
			"a struct": e.At, "a pointer": *e.Last, "an embedded time": s.Time} {
			if got != utc {
				t.Errorf("%s: %v came back as %v in the zone %v", where, at, got, got.(time.Time).Location())
			}
		}
	}
}

func TestStatsAsJSON(t *testing.T) {
	c := alone(t)
	ok(t, c.Set("k", 1))
	s := c.Stats()
	b, err := json.Marshal(s)
	ok(t, err)
	var words struct{ Role string }
	var back imdgo.Stats
	ok(t, json.Unmarshal(b, &words))
	ok(t, json.Unmarshal(b, &back))
	if words.Role != "leader" || back != s {
		t.Errorf("%s became %+v, want %+v", b, back, s)
	}
	for role := monitor.RoleJoining; role <= monitor.RoleClosed; role++ {
		var back monitor.Role
		if text, err := role.MarshalText(); err != nil || string(text) != role.String() ||
			back.UnmarshalText(text) != nil || back != role {
			t.Errorf("%v became %q, %v, and then %v", role, text, err, back)
		}
	}
	expectError(t, new(monitor.Role).UnmarshalText([]byte("boss")), imdgo.ErrInvalid)
}

func TestGetAllocatesNothing(t *testing.T) {
	c, err := imdgo.New()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	getAllocatesNothing(t, c, "key")
	getAllocatesNothing(t, c, int64(-7))
	getAllocatesNothing(t, c, [16]byte{15: 7})
}

func getAllocatesNothing[K imdgo.Key](t *testing.T, c *imdgo.Cache, key K) {
	t.Helper()
	m, err := imdgo.OpenMap[K, string](c, fmt.Sprintf("%T", key))
	if err == nil {
		err = m.Set(t.Context(), key, "v")
	}
	if err != nil {
		t.Fatal(err)
	}
	var got string
	if n := testing.AllocsPerRun(10_000, func() { got, _ = m.Get(key) }); n != 0 || got != "v" {
		t.Errorf("Get with a key of type %T returned %q after %v allocations", key, got, n)
	}
}
