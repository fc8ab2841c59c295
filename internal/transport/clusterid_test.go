package transport_test

import (
	"testing"

	"github.com/inelpandzic/imdgo/internal/transport"
)

func TestSucceeds(t *testing.T) {
	first := transport.NewClusterID()
	id := first
	for range 16 {
		id = id.Successor()
		if !id.Succeeds(first) || first.Succeeds(id) {
			t.Fatalf("%v must succeed %v, and not the reverse", id, first)
		}
	}
	if later := first + 1<<30; first.Succeeds(first) || later.Succeeds(first) {
		t.Errorf("neither %v nor %v, which is a second younger, may succeed the former", first, later)
	}
}
