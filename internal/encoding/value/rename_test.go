package value_test

import (
	"fmt"
	"reflect"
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
