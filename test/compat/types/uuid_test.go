package types

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	google "github.com/google/uuid"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// A release is an instance whose users have IDs of one type.
type release[ID imdgo.Key] struct {
	users   *imdgo.Map[ID, struct{ ID ID }]
	queries int
}

func startRelease[ID imdgo.Key](t *testing.T, n *imdgotest.Node) *release[ID] {
	users, err := imdgo.OpenMap[ID, struct{ ID ID }](n.Cache, "users")
	if err != nil {
		t.Fatal(err)
	}
	return &release[ID]{users: users}
}

func (r *release[ID]) read(t *testing.T, id ID) {
	user, err := r.users.GetOrLoad(t.Context(), id, func(_ context.Context, id ID) (struct{ ID ID }, error) {
		r.queries++
		return struct{ ID ID }{id}, nil
	})
	if err != nil || user.ID != id {
		t.Fatalf("got the user %v, error %v, want %v", user.ID, err, id)
	}
	time.Sleep(time.Second) // for the store
}

// Both types are named UUID, but one is stored as bytes, and the other as text. As keys, they are equal.
func TestRolloutThatAdoptsTheStandardUUID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := imdgotest.NewCluster(t, 3).Nodes()
		old, next := startRelease[google.UUID](t, nodes[0]), startRelease[uuid.UUID](t, nodes[1])
		id := uuid.New()
		for range 10 {
			old.read(t, google.UUID(id))
			next.read(t, id)
		}
		if old.queries != 1 || next.queries != 1 {
			t.Errorf("the releases made %d and %d queries, want one each", old.queries, next.queries)
		}
	})
}
