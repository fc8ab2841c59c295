package before

import (
	"errors"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/test/system/docs/pb"
)

// The recipe "Cache a protobuf message" of docs/tasks.md.
func TestProtobufWrapper(t *testing.T) {
	cache := imdgotest.NewCluster(t, 1).Leader().Cache
	_, err := imdgo.OpenMap[string, *pb.User](cache, "users")
	if !errors.Is(err, imdgo.ErrInvalid) || !strings.Contains(err.Error(), "MarshalBinary") {
		t.Errorf("OpenMap of a bare message: got %v, want an error that names the wrapper", err)
	}
	users, err := imdgo.OpenMap[string, cachedUser](cache, "users")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"Ada", ""} { // the second message has an empty encoding
		if err := users.Set(t.Context(), "id", cachedUser{&pb.User{Name: name}}); err != nil {
			t.Fatal(err)
		}
		first, found := users.Get("id")
		if !found || first.User == nil || first.Name != name {
			t.Fatalf("Get = %v, %t; want the user %q", first, found, name)
		}
		if second, _ := users.Get("id"); second.User != first.User {
			t.Errorf("a second hit has decoded the user %q again", name)
		}
	}
}
