package types

import (
	"errors"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/test/compat/types/internal/opaquepb"
	"github.com/inelpandzic/imdgo/test/compat/types/internal/openpb"
)

// These need protoc, and the protoc-gen-go of go.mod.
//go:generate protoc --go_out=paths=source_relative,default_api_level=API_OPEN:. internal/openpb/open.proto
//go:generate protoc --go_out=paths=source_relative,default_api_level=API_OPAQUE:. internal/opaquepb/opaque.proto

// readAs returns the error of a release with the type V that reads the entry of a release with the type of old.
func readAs[V, Old any](t *testing.T, old Old) error {
	t.Helper()
	cache := newCache(t)
	before, err := imdgo.OpenMap[int, Old](cache, "users", protobuf)
	ok(t, err)
	ok(t, before.Set(t.Context(), 1, old))
	after, err := imdgo.OpenMap[int, V](cache, "users", protobuf)
	ok(t, err)
	_, err = after.GetEntry(t.Context(), 1)
	return err
}

func checkReleases[Renamed, Next, User any](t *testing.T, user User) {
	t.Helper()
	if err := readAs[Renamed](t, user); err != nil {
		t.Errorf("%T with the same fields: %v", user, err)
	}
	if err := readAs[Next](t, user); !errors.Is(err, imdgo.ErrMapMismatch) {
		t.Errorf("%T with an added field: got %v, want ErrMapMismatch", user, err)
	}
}

func TestAddedFieldOfAProtobufMessageHidesOldEntries(t *testing.T) {
	checkReleases[*openpb.RenamedUser, *openpb.NextUser](t, &openpb.User{})
	checkReleases[*opaquepb.RenamedUser, *opaquepb.NextUser](t, &opaquepb.User{})
}

// roles leaves spare capacity in a slice to which they are appended one by one, as protobuf does.
var roles = []string{"read", "list", "search"}

type user[U any] interface {
	comparable
	proto.Message
	GetRoles() []string
	GetReports() []U
	GetDeputies() map[string]U
}

// checkAppend requires that two callers who append to the same slice of a value do not overwrite each other.
func checkAppend[V any, E comparable](t *testing.T, m *imdgo.Map[int, V], slice func(V) []E, mine E) {
	t.Helper()
	first, _ := m.Get(1)
	second, _ := m.Get(1)
	appended := append(slice(first), mine)
	_ = append(slice(second), *new(E))
	if len(appended) != len(roles)+1 || appended[len(roles)] != mine {
		t.Errorf("%T: after another caller's append, the slice is %v", first, appended)
	}
}

func checkUser[U user[U]](t *testing.T, want U) {
	t.Helper()
	m := store(t, want, protobuf)
	first, _ := m.Get(1)
	if second, _ := m.Get(1); second != first || !proto.Equal(first, want) {
		t.Errorf("two hits returned %p and %p with %v, want one message with %v", any(first), any(second), first, want)
	}
	checkAppend(t, m, U.GetRoles, "guest")
	checkAppend(t, m, U.GetReports, want)
	checkAppend(t, m, func(u U) []string { return u.GetReports()[0].GetRoles() }, "guest")
	checkAppend(t, m, func(u U) []string { return u.GetDeputies()["a"].GetRoles() }, "guest")
}

func TestCallersMayAppendToTheSlicesOfAProtobufMessage(t *testing.T) {
	open := &openpb.User{Roles: roles}
	checkUser(t, &openpb.User{Name: new("Ada"), Roles: roles, Reports: []*openpb.User{open, open, open},
		Deputies: map[string]*openpb.User{"a": open}})

	opaque := opaquepb.User_builder{Roles: roles}.Build()
	checkUser(t, opaquepb.User_builder{Name: new("Ada"), Roles: roles,
		Reports: []*opaquepb.User{opaque, opaque, opaque}, Deputies: map[string]*opaquepb.User{"a": opaque}}.Build())

	teams := store(t, opaquepb.Team_builder{Owner: opaque}.Build(), protobuf)
	checkAppend(t, teams, func(team *opaquepb.Team) []string { return team.GetOwner().GetRoles() }, "guest")
}
