package imdgo_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

func TestSingleNodeIsReadyImmediately(t *testing.T) {
	c := singleNode(t)
	ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond) // an election by Raft's timeouts would take longer
	defer cancel()
	ok(t, c.WaitReady(ctx))
	if role := c.Stats().Role; role != monitor.RoleLeader {
		t.Errorf("the role is %v", role)
	}
}

type person struct {
	Name  string
	Born  time.Time
	Tags  []string `msgpack:"t"`
	Boss  *person
	Extra map[string]any
}

func TestUntypedValueRoundTrip(t *testing.T) {
	c := singleNode(t)
	now := time.Now()
	for i, v := range []struct{ set, get any }{
		{"text", "text"}, {"", ""}, {[]byte{0, 255}, []byte{0, 255}}, {nil, nil}, {true, true}, {false, false},
		{1, 1}, {int8(-128), int64(-128)}, {int16(300), int64(300)}, {uint8(200), int64(200)},
		{int64(1<<53 + 1), int64(1<<53 + 1)}, {int64(math.MinInt64), int64(math.MinInt64)},
		{int64(math.MaxInt64), int64(math.MaxInt64)}, {uint64(math.MaxUint64), uint64(math.MaxUint64)},
		{uint64(7), int64(7)},
		{1.5, 1.5}, {float32(0.1), float32(0.1)}, {math.Inf(-1), math.Inf(-1)}, {time.Minute, int64(time.Minute)},
		{[]int{1, 2}, []any{1, 2}}, {[]any{"a", nil}, []any{"a", nil}}, {[]string{}, []any{}},
		{map[string]int{"a": 1}, map[string]any{"a": 1}}, {map[int]string{1: "a"}, map[any]any{1: "a"}},
		{map[string]any{"a": []any{map[string]any{"b": int64(300)}}},
			map[string]any{"a": []any{map[string]any{"b": int64(300)}}}},
		{person{Name: "A"}, map[string]any{"Name": "A", "Born": time.Time{}, "t": nil, "Boss": nil, "Extra": nil}},
		{now, now},
	} {
		key := fmt.Sprint("key", i)
		ok(t, c.Set(key, v.set))
		for range 2 { // the first Get decodes the value, the second may use the decoded copy
			got, found := c.Get(key)
			if !found {
				t.Fatalf("Get does not find %T %v", v.set, v.set)
			}
			if at, isTime := got.(time.Time); isTime {
				if !at.Equal(v.get.(time.Time)) {
					t.Errorf("set %v, got %v", v.get, at)
				}
			} else if m, isMap := got.(map[string]any); isMap && m["Born"] != nil {
				m = maps.Clone(m)
				if born := m["Born"].(time.Time); !born.IsZero() {
					t.Errorf("set the zero time, got %v", born)
				}
				m["Born"] = time.Time{}
				if !reflect.DeepEqual(m, v.get) {
					t.Errorf("set %v, got %#v", v.set, m)
				}
			} else if !reflect.DeepEqual(got, v.get) {
				t.Errorf("set %T %v, got %#v, want %#v", v.set, v.set, got, v.get)
			}
		}
	}
	if _, found := c.Get("nowhere"); found {
		t.Error("Get found a key that was never set")
	}
}

// Expiry can be tested without package imdgotest and its clock.
func TestDefaultClockFollowsSynctestBubble(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := singleNode(t)
		m := open[string, int](t, c, "m")
		ok(t, m.Set(ctx, "minute", 1, imdgo.TTL(time.Minute)))
		ok(t, m.Set(ctx, "hour", 1, imdgo.TTL(time.Hour)))
		time.Sleep(30 * time.Second)
		if left, found := m.TTL("minute"); !found || (left-30*time.Second).Abs() > time.Second {
			t.Errorf("after 30 s, an entry with a TTL of a minute has %v left (found: %v)", left, found)
		}
		time.Sleep(90 * time.Second)
		if _, found := m.Get("minute"); found {
			t.Error("an entry with a TTL of a minute still exists after two minutes")
		}
		if n := m.Len(); n != 1 {
			t.Errorf("the map has %d entries, want 1", n)
		}
	})
}

func TestClosedCacheIsEmptyAndRejectsCalls(t *testing.T) {
	c, err := imdgo.New()
	ok(t, err)
	m := open[string, int](t, c, "m")
	ok(t, m.Set(ctx, "k", 1))
	ok(t, c.Close())
	ok(t, c.Close())
	if _, found := m.Get("k"); found || m.Len() != 0 || c.Count() != 0 {
		t.Error("an entry is left after Close")
	}
	for range m.All() {
		t.Error("an entry is left after Close")
	}
	_, readErr := m.GetEntry(ctx, "k")
	_, loadErr := m.GetOrLoad(ctx, "k", func(context.Context, string) (int, error) {
		t.Error("GetOrLoad called load after Close")
		return 0, nil
	})
	for _, err := range []error{m.Set(ctx, "k", 1), c.Set("k", 1), m.Delete(ctx, "k"), m.Clear(ctx), readErr, loadErr,
		c.WaitReady(ctx), c.Leave(ctx), m.SetMany(ctx, map[string]int{"k": 1})} {
		expectError(t, err, imdgo.ErrClosed)
	}
	if s := c.Stats(); s.Role != monitor.RoleClosed || s.Entries != 0 {
		t.Errorf("%+v", s)
	}
}

func TestStats(t *testing.T) {
	c := singleNode(t)
	ok(t, c.Set("k", "four"))
	c.Get("k")
	c.Get("nowhere")
	s := c.Stats()
	if s.Hits != 1 || s.Misses != 1 || s.Entries != 1 || s.UsedBytes <= s.LogBytes || s.BudgetNodeID != s.NodeID ||
		s.UsedBytes > s.BudgetBytes ||
		s.LogBytes <= 0 || s.Term == 0 || s.AppliedIndex == 0 || s.Leader != s.NodeID {
		t.Errorf("%+v", s)
	}
	index, hash := c.StateHash()
	if i, h := c.StateHash(); i == index && h != hash {
		t.Errorf("two hashes at index %d", i)
	}
}

func TestSingleNodeIsAMemberImmediately(t *testing.T) {
	testtier.Standard(t)
	for range 100 {
		c, err := imdgo.New()
		if err != nil {
			t.Fatal(err)
		}
		members := c.Cluster().Members()
		if err := c.Close(); err != nil || len(members) != 1 {
			t.Fatalf("the members are %v: %v", members, err)
		}
	}
}

func TestMapWithNaNKeyIsStoredUnchanged(t *testing.T) {
	c := singleNode(t)
	for _, in := range []any{
		map[float64]int{math.NaN(): 7},
		map[any]any{math.NaN(): 7},
		map[string]any{"nested": map[float32]int{float32(math.NaN()): 7}},
	} {
		ok(t, c.Set("k", in))
		got, _ := c.Get("k")
		if fmt.Sprint(got) != fmt.Sprint(in) {
			t.Errorf("%v was read back as %v", in, got)
		}
	}
}

func TestStatsAsJSON(t *testing.T) {
	c := singleNode(t)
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

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var ctx = context.Background()

// singleNode returns a single-node cache that is closed at the end of the test.
func singleNode(t testing.TB, opts ...imdgo.Option) *imdgo.Cache {
	t.Helper()
	c, err := imdgo.New(opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

func open[K imdgo.Key, V any](t testing.TB, c *imdgo.Cache, name string, opts ...imdgo.MapOption) *imdgo.Map[K, V] {
	t.Helper()
	m, err := imdgo.OpenMap[K, V](c, name, opts...)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func ok(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func expectError(t testing.TB, err error, wanted ...error) {
	t.Helper()
	for _, w := range wanted {
		if !errors.Is(err, w) {
			t.Fatalf("got error %v, want %v", err, w)
		}
	}
}

// eventually waits until a condition is true.
func eventually(t testing.TB, condition string, done func() bool) {
	t.Helper()
	imdgotest.Eventually(t, 10*time.Second, func() error {
		if !done() {
			return errors.New("not true after 10 s: " + condition)
		}
		return nil
	})
}
