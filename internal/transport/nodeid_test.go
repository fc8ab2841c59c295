package transport_test

import (
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/internal/transport"
)

func TestNodeIDRoundTrip(t *testing.T) {
	got := transport.NewNodeID("10.0.0.1:6701", 0x0123456789abcdef)
	if want := transport.NodeID("10.0.0.1:6701/0123456789abcdef"); got != want {
		t.Errorf("NewNodeID = %q, want %q", got, want)
	}
	for _, want := range []string{"10.0.0.1:6701", "[::1]:6701", "[fe80::1%eth0]:6701", "host.example:1",
		"odd/host:1", ""} {
		id := transport.NewNodeID(want, bob)
		if name, inc, err := id.Split(); err != nil || name != want || inc != bob {
			t.Errorf("%q.Split() = %q, %v, %v; want %q, %v, nil", id, name, inc, err, want, bob)
		}
		if !id.IsValid() || id.Name() != want || id.Incarnation() != bob {
			t.Errorf("%q: IsValid, Name, Incarnation = %t, %q, %v", id, id.IsValid(), id.Name(), id.Incarnation())
		}
	}
}

func TestMalformedNodeID(t *testing.T) {
	for _, id := range []transport.NodeID{"", "10.0.0.1:6701", "10.0.0.1:6701/", "10.0.0.1:6701/xyz", "/",
		"0123456789abcdef", "a:1/0123456789ABCDEF", "a:1/00123456789abcdef", "a:1/01234567/9abcdef"} {
		if _, _, err := id.Split(); err == nil || !strings.Contains(err.Error(), string(id)) {
			t.Errorf("%q.Split() = %v; want an error containing the input", id, err)
		}
		if id.IsValid() || id.Name() != "" || id.Incarnation() != 0 {
			t.Errorf("%q: IsValid, Name, Incarnation = %t, %q, %v", id, id.IsValid(), id.Name(), id.Incarnation())
		}
	}
}

func TestReadingNodeIDDoesNotAllocate(t *testing.T) {
	valid := transport.NewNodeID("host.example:6701", bob)
	allocs := testing.AllocsPerRun(10, func() {
		_, _, _ = valid.Split()
		for _, id := range []transport.NodeID{valid, ""} {
			_, _, _ = id.IsValid(), id.Name(), id.Incarnation()
		}
	})
	if allocs != 0 {
		t.Errorf("got %v allocations, want 0", allocs)
	}
}
