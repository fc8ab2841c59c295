package imdgo_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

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

func TestTypedMapKeepsTypes(t *testing.T) {
	c := singleNode(t)
	m := open[int32, person](t, c, "people")
	boss := person{Name: "B", Born: time.Now(), Tags: []string{"x"}, Extra: map[string]any{"n": int64(5)}}
	ok(t, m.Set(ctx, -7, person{Name: "A", Boss: &boss}))
	got, found := m.Get(-7)
	if !found || got.Name != "A" || !got.Boss.Born.Equal(boss.Born) || got.Boss.Extra["n"] != int64(5) ||
		got.Tags != nil {
		t.Errorf("%+v, %v", got, found)
	}
	again, _ := m.Get(-7)
	if again.Boss != got.Boss {
		t.Error("the second Get decoded the value again")
	}
	type id [16]byte
	ids := open[id, string](t, c, "ids")
	ok(t, ids.Set(ctx, id{1, 2}, "text"))
	if v, found := ids.Get(id{1, 2}); v != "text" || !found {
		t.Errorf("%q, %v", v, found)
	}
}

func TestCallersGetCopiesOfBytes(t *testing.T) {
	c := singleNode(t)
	m := open[string, []byte](t, c, "bytes")
	mine := []byte("value")
	ok(t, m.Set(ctx, "k", mine))
	ok(t, c.Set("k", mine))
	mine[0] = 'X'
	for range 2 {
		typed, _ := m.Get("k")
		loose, _ := c.Get("k")
		if string(typed) != "value" || !bytes.Equal(loose.([]byte), typed) {
			t.Fatalf("%q, %q", typed, loose)
		}
		typed[0], loose.([]byte)[0] = 'Y', 'Y'
	}
}

func TestKeyAndValueSizeLimits(t *testing.T) {
	c := singleNode(t, imdgo.WithMaxValueSize(1000))
	m := open[string, []byte](t, c, "m")
	longest := strings.Repeat("k", 64<<10)
	ok(t, m.Set(ctx, longest, make([]byte, 1000)))
	if v, found := m.Get(longest); !found || len(v) != 1000 {
		t.Errorf("%d bytes, %v", len(v), found)
	}
	expectError(t, m.Set(ctx, longest+"k", nil), imdgo.ErrTooLarge)
	expectError(t, m.Set(ctx, "k", make([]byte, 1001)), imdgo.ErrTooLarge)
	expectError(t, m.SetMany(ctx, map[string][]byte{"a": nil, "b": make([]byte, 1001)}), imdgo.ErrTooLarge)
	expectError(t, m.Delete(ctx, "a", longest+"k"), imdgo.ErrTooLarge)
	expectError(t, c.Set("k", strings.Repeat("v", 1000)), imdgo.ErrTooLarge) // msgpack adds a few bytes
	if m.Len() != 1 || c.Count() != 0 {
		t.Errorf("%d and %d entries", m.Len(), c.Count())
	}
	ok(t, m.Set(ctx, "", []byte("an empty key is a key")))
	if v, found := m.Get(""); !found || string(v) != "an empty key is a key" {
		t.Errorf("%q, %v", v, found)
	}
}

// One operation must not delay other writes for long, so its entry count and size are limited. The error
// tells the caller to split it.
func TestLargeOperationsMustBeSplit(t *testing.T) {
	testtier.Standard(t)
	const most = 25_000
	m := open[int, []byte](t, singleNode(t, imdgo.WithMaxValueSize(16<<20)), "m")
	values, keys := make(map[int][]byte), make([]int, most+1)
	for i := range keys {
		values[i], keys[i] = nil, i
	}
	refused := func(err error, texts ...string) {
		t.Helper()
		expectError(t, err, imdgo.ErrTooLarge)
		for _, text := range append(texts, "split") {
			if !strings.Contains(err.Error(), text) {
				t.Errorf("the error %q does not contain %q", err, text)
			}
		}
	}
	refused(m.SetMany(ctx, values), "25001", "25000")
	if m.Len() != 0 {
		t.Errorf("%d entries after a rejected SetMany", m.Len())
	}
	delete(values, most)
	ok(t, m.SetMany(ctx, values))
	refused(m.Delete(ctx, keys...), "25001", "25000")
	if m.Len() != most {
		t.Errorf("%d entries after a rejected Delete, want %d", m.Len(), most)
	}
	ok(t, m.Delete(ctx, keys[:most]...))
	refused(m.SetMany(ctx, map[int][]byte{1: make([]byte, 9<<20), 2: make([]byte, 9<<20)}), "16842752")
	ok(t, m.Set(ctx, 1, make([]byte, 16<<20)))
	if m.Len() != 1 {
		t.Errorf("%d entries, want 1", m.Len())
	}
}

func TestSetManyDeleteAndClear(t *testing.T) {
	m := open[int, string](t, singleNode(t), "m")
	ok(t, m.SetMany(ctx, map[int]string{1: "a", 2: "b", 3: "c"}))
	ok(t, m.SetMany(ctx, nil))
	one, _ := m.GetEntry(ctx, 1)
	if two, err := m.GetEntry(ctx, 2); err != nil || two.Version != one.Version {
		t.Error(one, two, err)
	}
	if got := maps.Collect(m.All()); !maps.Equal(got, map[int]string{1: "a", 2: "b", 3: "c"}) {
		t.Error(got)
	}
	ok(t, m.Delete(ctx, 1, 3, 99))
	ok(t, m.Delete(ctx))
	if keys := slices.Collect(maps.Keys(maps.Collect(m.All()))); !slices.Equal(keys, []int{2}) || m.Len() != 1 {
		t.Error(keys, m.Len())
	}
	ok(t, m.Clear(ctx))
	if _, found := m.Get(2); found || m.Len() != 0 {
		t.Error("an entry is left after Clear")
	}
	ok(t, m.Set(ctx, 2, "again"))
	if v, _ := m.Get(2); v != "again" {
		t.Error(v)
	}
}

func TestLoopOverAllMayWriteAndBreak(t *testing.T) {
	m := open[int, int](t, singleNode(t), "m")
	for i := range 100 {
		ok(t, m.Set(ctx, i, i))
	}
	n := 0
	for k := range m.All() {
		ok(t, m.Set(ctx, k, -1)) // this would deadlock if All held a lock
		if n++; n == 10 {
			break
		}
	}
	if n != 10 {
		t.Error(n)
	}
}

func TestTTLPrecedence(t *testing.T) {
	clock := imdgotest.NewClock()
	c := singleNode(t, imdgo.WithClock(clock.Node("n")), imdgo.WithDefaultTTL(time.Hour))
	plain := open[string, int](t, c, "plain")
	short := open[string, int](t, c, "short", imdgo.TTL(time.Minute))
	for _, x := range []struct {
		m    *imdgo.Map[string, int]
		opts []imdgo.WriteOption
		want time.Duration
	}{
		{plain, nil, time.Hour},
		{short, nil, time.Minute},
		{short, []imdgo.WriteOption{imdgo.TTL(time.Second)}, time.Second},
		{short, []imdgo.WriteOption{imdgo.TTL(0)}, 0},
		{plain, []imdgo.WriteOption{imdgo.TTL(0)}, 0},
		{plain, []imdgo.WriteOption{imdgo.TTL(math.MaxInt64)}, math.MaxInt64},
	} {
		ok(t, x.m.Set(ctx, "k", 1, x.opts...))
		if ttl, found := x.m.TTL("k"); !found || ttl > x.want || ttl < x.want-x.want/10 {
			t.Errorf("TTL %v, %v, want %v", ttl, found, x.want)
		}
	}
	// The TTL of the last OpenMap applies to all later writes to the map.
	long := open[string, int](t, c, "short", imdgo.TTL(24*time.Hour))
	ok(t, long.Set(ctx, "l", 1))
	ok(t, short.Set(ctx, "s", 1))
	for _, k := range []string{"l", "s"} {
		if ttl, _ := short.TTL(k); ttl < 23*time.Hour {
			t.Errorf("%s: TTL %v", k, ttl)
		}
	}
	e, err := long.GetEntry(ctx, "l")
	if at := clock.Node("n").Now().Add(24 * time.Hour).Sub(e.ExpiresAt); err != nil || at < 0 || at > time.Minute {
		t.Errorf("expires at %v, %v", e.ExpiresAt, err)
	}
}

func TestExpiredEntryIsAbsent(t *testing.T) {
	testtier.Standard(t)
	clock := imdgotest.NewClock()
	c := singleNode(t, imdgo.WithClock(clock.Node("n")))
	m := open[string, int](t, c, "m")
	ok(t, m.Set(ctx, "k", 1, imdgo.TTL(time.Minute)))
	was, _ := m.GetEntry(ctx, "k")
	clock.Advance(time.Minute)
	if _, found := m.Get("k"); found {
		t.Error("Get")
	}
	if _, found := m.TTL("k"); found {
		t.Error("TTL")
	}
	for range m.All() {
		t.Error("All")
	}
	for _, level := range []imdgo.Consistency{imdgo.Eventual, imdgo.Linearizable} {
		_, err := m.GetEntry(ctx, "k", level)
		expectError(t, err, imdgo.ErrNotFound)
	}
	if found, err := m.Expire(ctx, "k", time.Hour); found || err != nil {
		t.Error("Expire", found, err)
	}
	if now, swapped, err := m.SetIfVersion(ctx, "k", was.Version, 2); swapped || now != 0 || err != nil {
		t.Error("SetIfVersion", now, swapped, err)
	}
	if deleted, err := m.DeleteIfVersion(ctx, "k", was.Version); deleted || err != nil {
		t.Error("DeleteIfVersion", deleted, err)
	}
	eventually(t, "the expired entry has been removed from memory", func() bool { return m.Len() == 0 })
	if n := c.Stats().Expirations; n != 1 {
		t.Errorf("%d expirations", n)
	}
	if _, stored, err := m.SetIfAbsent(ctx, "k", 3); !stored || err != nil {
		t.Error("SetIfAbsent", stored, err)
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

func TestMapTypeMismatch(t *testing.T) {
	c := singleNode(t)
	ok(t, open[string, string](t, c, "m").Set(ctx, "k", "v"))
	if _, err := imdgo.OpenMap[int, string](c, "m"); !errors.Is(err, imdgo.ErrMapMismatch) {
		t.Errorf("different key type: %v", err)
	}
	expectUnreadable[int](t, c, "m")
	if v, found := open[string, []byte](t, c, "m").Get("k"); !found || string(v) != "v" {
		t.Errorf("as bytes: %q, %v", v, found)
	}
	_, err := imdgo.OpenMap[string, *struct{ Items []struct{ C chan int } }](c, "n")
	expectError(t, err, imdgo.ErrInvalid)
	if !strings.Contains(err.Error(), "Items[].C") {
		t.Errorf("%v does not name the field", err)
	}
	_, err = imdgo.OpenMap[string, int](c, strings.Repeat("n", 256))
	expectError(t, err, imdgo.ErrInvalid)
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

// readAs reads the entry "k" of the named map through a handle with value type V.
func readAs[V any](t *testing.T, c *imdgo.Cache, name string) (got V, found bool, err error) {
	t.Helper()
	m := open[string, V](t, c, name)
	got, found = m.Get("k")
	e, err := m.GetEntry(ctx, "k")
	if err == nil && !reflect.DeepEqual(e.Value, got) {
		t.Errorf("Get returned %v and GetEntry %v", got, e.Value)
	}
	return got, found, err
}

func expectUnreadable[V any](t *testing.T, c *imdgo.Cache, name string) {
	t.Helper()
	if got, found, err := readAs[V](t, c, name); found || !errors.Is(err, imdgo.ErrMapMismatch) {
		t.Errorf("%T: Get returned %v, %v, and GetEntry the error %v", got, got, found, err)
	}
}

type point struct{ X, Y int }

// If the reader's type cannot hold a value, Get misses and GetEntry returns an error.
func TestReadNeverTruncatesAValue(t *testing.T) {
	c := singleNode(t)
	ok(t, open[string, int64](t, c, "numbers").Set(ctx, "k", 1<<40+7))
	expectUnreadable[int32](t, c, "numbers")
	if got, found, err := readAs[uint64](t, c, "numbers"); got != 1<<40+7 || !found || err != nil {
		t.Errorf("uint64: %v, %v, %v", got, found, err)
	}
	ok(t, open[string, any](t, c, "nil").Set(ctx, "k", nil))
	expectUnreadable[int](t, c, "nil")
	expectUnreadable[point](t, c, "nil")
	if got, found, err := readAs[*int](t, c, "nil"); got != nil || !found || err != nil {
		t.Errorf("*int: %v, %v, %v", got, found, err)
	}
}

// The result of a read depends on the stored bytes and the type of the reader, but not on earlier
// readers with other types.
func TestReadersWithOtherTypesDoNotChangeARead(t *testing.T) {
	c := singleNode(t)
	for range 2 { // the second value replaces one that has been read; neither has a schema version
		ok(t, open[string, any](t, c, "points").Set(ctx, "k", point{1, 2}))
		for range 2 {
			if got, _, err := readAs[point](t, c, "points"); got != (point{1, 2}) {
				t.Errorf("a reader of structs got %v, %v", got, err)
			}
			want := map[string]any{"X": 1, "Y": 2}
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

// Midnight in Berlin must not return as the previous day. The untyped default map returns times in UTC.
func TestTimesKeepTheirOffset(t *testing.T) {
	type stamp time.Time
	type event struct {
		At      time.Time
		Created *stamp
	}
	c := singleNode(t)
	events := open[string, event](t, c, "events")
	due := time.Date(2027, 1, 1, 0, 0, 0, 0, time.FixedZone("CET", 3600))
	ok(t, events.Set(ctx, "k", event{due, (*stamp)(&due)}))
	e, _ := events.Get("k")
	for _, got := range []time.Time{e.At, time.Time(*e.Created)} {
		if got.Format(time.RFC3339) != "2027-01-01T00:00:00+01:00" {
			t.Errorf("%v was read back as %v", due, got)
		}
	}
	ok(t, c.Set("k", due))
	if got, _ := c.Get("k"); got != due.UTC() {
		t.Errorf("Cache.Get returned %v, want %v", got, due.UTC())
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

func TestGetAllocatesNothing(t *testing.T) {
	c, err := imdgo.New()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	getAllocatesNothing(t, c, "key")
	getAllocatesNothing(t, c, int64(-7))
	getAllocatesNothing(t, c, [16]byte{15: 7})
	getAllocatesNothing(t, c, struct{ A, B int64 }{1, 2})
	getAllocatesNothing(t, c, [2]string{"acme", strings.Repeat("k", 120)}) // 128 bytes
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
	load := func(context.Context, K) (string, error) { return "loaded", nil }
	n := testing.AllocsPerRun(10_000, func() { got, _ = m.GetOrLoad(t.Context(), key, load) })
	if n != 0 || got != "v" {
		t.Errorf("GetOrLoad with a key of type %T returned %q after %v allocations", key, got, n)
	}
	p, err := imdgo.OpenPartitionedMap[K, string](c, fmt.Sprintf("partitioned %T", key))
	ok(t, err)
	ok(t, p.Set(t.Context(), key, "v"))
	if n := testing.AllocsPerRun(10_000, func() { got, _ = p.Get(t.Context(), key) }); n != 0 || got != "v" {
		t.Errorf("partitioned Get with a key of type %T returned %q after %v allocations", key, got, n)
	}
	n = testing.AllocsPerRun(10_000, func() { got, _ = p.GetOrLoad(t.Context(), key, load) })
	if n != 0 || got != "v" {
		t.Errorf("partitioned GetOrLoad with a key of type %T returned %q after %v allocations", key, got, n)
	}
}

func TestInvalidReadOptions(t *testing.T) {
	cache, err := imdgo.New()
	if err != nil {
		t.Fatal(err)
	}
	defer cache.Close()
	if err := cache.Set("k", 1); err != nil {
		t.Fatal(err)
	}
	m, err := imdgo.OpenMap[string, any](cache, "")
	if err != nil {
		t.Fatal(err)
	}
	for name, opts := range map[string][]imdgo.ReadOption{
		"negative staleness":  {imdgo.MaxStaleness(-time.Second)},
		"unknown consistency": {imdgo.Consistency(9)},
		"nil":                 {nil},
	} {
		if _, err := m.GetEntry(t.Context(), "k", opts...); !errors.Is(err, imdgo.ErrInvalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
	all := []imdgo.ReadOption{imdgo.Eventual, imdgo.Linearizable, imdgo.MaxStaleness(time.Hour)}
	if e, err := m.GetEntry(t.Context(), "k", all...); err != nil || e.Value != 1 {
		t.Errorf("all options together: %v, %v", e.Value, err)
	}
}

func TestHugeTTLExpiresInTheFuture(t *testing.T) {
	m := open[string, int](t, singleNode(t), "m")
	ok(t, m.Set(t.Context(), "k", 1, imdgo.TTL(math.MaxInt64)))
	e, err := m.GetEntry(t.Context(), "k")
	if err != nil || e.ExpiresAt.Before(time.Now().AddDate(200, 0, 0)) {
		t.Errorf("ExpiresAt = %v, %v; want a time in more than 200 years", e.ExpiresAt, err)
	}
}
