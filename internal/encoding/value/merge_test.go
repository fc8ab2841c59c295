package value_test

import (
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
)

// merged returns, as JSON, the result of an update of stored by a program with the type V.
func merged[V, Stored any](t *testing.T, stored Stored, change func(*V)) string {
	t.Helper()
	codec, old := mustCodec[V](t), encoded(t, stored)[1:]
	v, err := codec.Decode(old)
	if err != nil {
		t.Fatal(err)
	}
	change(&v)
	b, err := codec.Plan.Merge(old, encoded(t, v)[1:])
	if err != nil {
		t.Fatal(err)
	}
	text, err := value.JSON(value.Msgpack, b)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestMergeKeepsUnknownAndEqualFields(t *testing.T) {
	type narrow struct{ X int }
	type wide struct{ X, Y int }
	type known struct {
		A int `msgpack:",omitempty"`
		B *narrow
		C int `msgpack:"C,alias:Old"`
	}
	stored := struct {
		A        int
		B        wide
		Old, New int
	}{1, wide{2, 3}, 4, 5}
	type narrowTuple struct {
		_msgpack struct{} `msgpack:",as_array"` //nolint:unused // msgpack reads its tag
		A, B     narrow
	}
	for _, c := range [][2]string{
		{merged(t, stored, func(*known) {}), `{"A":1,"B":{"X":2,"Y":3},"Old":4,"New":5}`},
		{merged(t, stored, func(v *known) { v.A, v.C = 0, 9 }), `{"B":{"X":2,"Y":3},"C":9,"New":5}`},
		{merged(t, stored, func(v *known) { v.B.X++ }), `{"A":1,"B":{"X":3},"Old":4,"New":5}`},
		{merged(t, stored, func(v **known) { *v = nil }), `null`},
		{merged(t, narrow{1}, func(v *wide) { v.Y = 2 }), `{"X":1,"Y":2}`},
		{merged(t, []wide{{1, 2}, {3, 4}}, func(v *narrowTuple) { v.A.X = 0 }), `[{"X":0},{"X":3,"Y":4}]`},
		{merged(t, wide{1, 2}, func(v *map[string]int) { delete(*v, "X") }), `{"Y":2}`},
	} {
		if c[0] != c[1] {
			t.Errorf("got %s, want %s", c[0], c[1])
		}
	}
}

func TestEqualIgnoresTheOrderOfFields(t *testing.T) {
	type ab struct{ A, B int }
	type ba struct{ B, A int }
	plan, stored := mustPlan[ab](t), encoded(t, ba{2, 1})[1:]
	if !plan.Equal(stored, encoded(t, ab{1, 2})[1:]) || plan.Equal(stored, encoded(t, ab{2, 1})[1:]) {
		t.Error("want values to be equal if, and only if, their fields are")
	}
}

func TestIntAndInt64InAnAnyDiffer(t *testing.T) {
	c := mustCodec[holder](t)
	checkMerge(t, c, holder{1}, holder{int64(1)})
	checkMerge(t, c, holder{int64(1)}, holder{1})
	if c.Plan.Equal(encoded(t, holder{[]any{1, int64(1)}})[1:], encoded(t, holder{[]any{int64(1), 1}})[1:]) {
		t.Error("an int equals an int64")
	}
}
