package value_test

import (
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
)

func TestRenameIsAnUnknownFieldBesideAMissingOne(t *testing.T) {
	type Owner struct{ UserID, Role int }
	type session struct {
		Owner
		Note  string `msgpack:",omitempty"`
		Cart  int    `msgpack:"Cart,alias:Basket"`
		Peers []Owner
	}
	type object = map[string]any
	peer := object{"UserID": 1, "Role": 1}
	renamedPeer := object{"User": 1, "Role": 1}
	tests := []struct {
		name   string
		stored object // its keys are stored in sorted order
		want   string
	}{
		{"same fields", object{"UserID": 1, "Role": 1, "Cart": 1, "Peers": []any{peer}}, ""},
		{"added", object{"UserID": 1, "Role": 1}, ""},
		{"removed", object{"UserID": 1, "Role": 1, "Cart": 1, "Peers": nil, "Theme": 1}, ""},
		{"alias", object{"UserID": 1, "Role": 1, "Basket": 1, "Peers": nil, "Theme": 1}, ""},
		{"not embedded", object{"Owner": peer, "Cart": 1, "Peers": nil, "Theme": 1}, ""},
		{"removed in another struct", object{"Theme": 1, "UserID": 1, "Role": 1, "Cart": 1,
			"Peers": []any{object{"Role": 1}}}, ""},
		{"renamed", object{"User": 1, "Role": 1, "Cart": 1, "Peers": nil}, "session [User] [UserID];"},
		{"last renamed", object{"UserID": 1, "Role": 1, "Cart": 1, "Friends": nil}, "session [Friends] [Peers];"},
		{"all renamed", object{"A": 1, "B": 1}, "session [A B] [UserID Role Cart Peers];"},
		{"nested", object{"UserID": 1, "Role": 1, "Cart": 1, "Peers": []any{peer, renamedPeer, renamedPeer}},
			"Owner [User] [UserID];"},
	}
	silent := mustPlan[session](t)
	for _, test := range tests {
		got := ""
		plan := mustPlan[session](t)
		plan.OnRename(func(r value.Rename) { got += fmt.Sprintf("%s %v %v;", r.Struct.Name(), r.Unknown, r.Missing) })
		b := encoded[any](t, test.stored)[1:]
		var decoded, want session
		if err := plan.DecodeValue(b, reflect.ValueOf(&decoded)); err != nil {
			t.Fatal(err)
		}
		if err := silent.DecodeValue(b, reflect.ValueOf(&want)); err != nil {
			t.Fatal(err)
		}
		if got != test.want || !reflect.DeepEqual(decoded, want) {
			t.Errorf("%s: got %+v and the reports %q, want %+v and %q", test.name, decoded, got, want, test.want)
		}
	}
}

func TestRenameIsRefusedIfTheMissingFieldCouldHoldTheValue(t *testing.T) {
	type profile struct{ Email string }
	type session struct {
		AccountID int8
		Blocked   bool
		Roles     []string
		Profile   *profile
		Note      float64 `msgpack:",omitempty"`
		Peers     []session
	}
	type object = map[string]any
	tests := []struct {
		name   string
		stored object
		want   string
	}{
		{"integer", object{"UserID": 7}, "UserID AccountID"},
		{"boolean", object{"Banned": true}, "Banned Blocked"},
		{"list", object{"Scopes": []string{"a"}}, "Scopes Roles"},
		{"struct", object{"Owner": object{"Email": "a"}}, "Owner Profile"},
		{"moved into a struct", object{"Email": "a"}, "Email Profile"},
		{"second element", object{"Peers": []any{object{"Theme": "a"}, object{"UserID": 7}}}, "UserID AccountID"},
		{"zero", object{"UserID": 0, "Banned": false, "Owner": nil}, ""},
		{"empty", object{"Scopes": []string{}}, ""},
		{"another type", object{"Theme": "dark"}, ""},
		{"too large", object{"Visits": 300}, ""},
		{"omitempty", object{"Rate": 0.5}, ""},
		{"removed", object{"AccountID": 7, "Visits": 1}, ""},
	}
	for _, test := range tests {
		var reported *value.RenameError
		plan := mustPlan[session](t)
		plan.OnRename(func(r value.Rename) { reported = r.Refusal })
		plan.RefuseRenames()
		err := plan.Validate(encoded[any](t, test.stored)[1:])
		got := ""
		refusal, isRefused := errors.AsType[*value.RenameError](err)
		if isRefused {
			got = refusal.Unknown + " " + refusal.Missing
		}
		if got != test.want || isRefused != (err != nil) || reported != refusal {
			t.Errorf("%s: got the error %v and the report %v, want the fields %q", test.name, err, reported, test.want)
		}
	}
}

// If the trial of a field refused renames too, it would take each level for unrelated to the next, and try it again
// for every missing field.
func TestRenameInARecursiveTypeIsRefused(t *testing.T) {
	type branch struct{ Left, Right *branch }
	plan := mustPlan[*branch](t)
	plan.RefuseRenames()
	for depth := 1; depth < value.MaxDepth; depth++ {
		err := plan.Validate([]byte(strings.Repeat("\x81\xa1L", depth) + "\x80"))
		if _, isRefused := errors.AsType[*value.RenameError](err); !isRefused {
			t.Fatalf("at depth %d, got %v, want a RenameError", depth, err)
		}
	}
}

// Looking for a rename allocates, so this shows that it has not started.
func TestRemovedFieldStartsNoSearchForARename(t *testing.T) {
	type before struct{ A, Removed, C int }
	type after struct {
		A int
		B int `msgpack:",omitempty"`
		C int
		D int `msgpack:",omitempty"`
	}
	b := encoded(t, before{1, 2, 3})[1:]
	plan := mustPlan[after](t)
	plan.OnRename(func(r value.Rename) { t.Errorf("got %v", r) })
	plan.RefuseRenames()
	target := reflect.ValueOf(new(after))
	allocations := testing.AllocsPerRun(10, func() {
		if err := plan.DecodeValue(b, target); err != nil {
			t.Error(err)
		}
	})
	if allocations != 0 {
		t.Errorf("got %v allocations, want 0", allocations)
	}
}

// With both names in an entry, no release would notice the rename, and the alias would read the old zero last.
func TestMergeDropsTheZeroOfARenamedField(t *testing.T) {
	type address struct{ City string }
	type session struct {
		Blocked bool
		Roles   []string
		Home    address
		Level   slog.Level
		Device  [2]byte
	}
	type object = map[string]any
	const fields = `{"Blocked":true,"Roles":null,"Home":{"City":""},"Level":"SU5GTw==","Device":"AAA="`
	for _, test := range []struct {
		stored object
		want   string
	}{
		{object{"Banned": false}, fields + `}`},
		{object{"Scopes": []string{}}, fields + `}`},
		{object{"Address": object{"City": ""}}, fields + `}`},
		{object{"Severity": []byte("INFO")}, fields + `}`},
		{object{"Phone": []byte{0, 0}}, fields + `}`},
		{object{"Banned": false, "Blocked": false}, fields + `,"Banned":false}`},
		{object{"Weight": 0.5}, fields + `,"Weight":0.5}`},
		{object{"Visits": 0, "Level": []byte("INFO")}, fields + `,"Visits":0}`},
		{object{"Owner": object{"Name": "Ada"}}, fields + `,"Owner":{"Name":"Ada"}}`}, // Home would read it as zero
	} {
		plan := mustPlan[*session](t)
		plan.RefuseRenames()
		b, err := plan.Merge(encoded[any](t, test.stored)[1:], encoded(t, session{Blocked: true})[1:])
		if err != nil {
			t.Fatal(err)
		}
		got, err := value.JSON(value.Msgpack, b)
		if string(got) != test.want || err != nil {
			t.Errorf("%v: got %s and the error %v, want %s", test.stored, got, err, test.want)
		}
	}
}

// A nickname cannot marshal its zero value.
type nickname struct{ text *string }

func (n nickname) MarshalText() ([]byte, error) { return []byte(*n.text), nil }

func (n *nickname) UnmarshalText(b []byte) error {
	n.text = new(string(b))
	return nil
}

func TestMergeSurvivesAMarshalerThatRejectsItsZero(t *testing.T) {
	type session struct{ Nickname nickname }
	plan := mustPlan[*session](t)
	plan.RefuseRenames()
	stored := encoded[any](t, map[string]any{"Title": ""})
	b, err := plan.Merge(stored[1:], encoded(t, session{nickname{new("Ada")}})[1:])
	if err != nil {
		t.Fatal(err)
	}
	got, err := value.JSON(value.Msgpack, b)
	const want = `{"Nickname":"QWRh"}`
	if string(got) != want || err != nil {
		t.Errorf("got %s and the error %v, want %s", got, err, want)
	}
}
