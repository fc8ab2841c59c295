package membership

import (
	"maps"
	"math"
	"reflect"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/testutil/golden"
)

func TestEveryMethodHasAHandler(t *testing.T) {
	for name, q := range golden.Requests(t, ".") {
		if c, _ := mux.Decode([]byte{q.Method}); c.Request == nil {
			t.Errorf("%s has no handler", name)
		}
	}
	if _, err := mux.Decode([]byte{math.MaxUint8, 0x80}); err == nil {
		t.Error("unknown method was served")
	}
}

// FuzzMessages decodes the requests and the responses of all methods.
func FuzzMessages(f *testing.F) {
	for _, seed := range golden.Payloads(f) {
		f.Add(seed)
	}
	numbers := methods(f)
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, number := range numbers {
			c, _ := mux.Decode(append([]byte{number}, b...))
			r := c.Response.(response)
			if value.Unmarshal(b, maxMessageSize, r) != nil || r.sanitize() != nil {
				continue
			}
			if at := reflect.ValueOf(r).Elem().FieldByName("Time"); at.IsValid() && at.Int() < 0 {
				t.Errorf("%T has negative time %d", r, at.Int())
			}
		}
	})
}

// Only the connection identifies the sender, so no member can lower another's memory budget or have it demoted.
func TestSenderIdentityCannotBeSpoofed(t *testing.T) {
	for _, method := range methods(t) {
		identity := map[string]any{"Name": "victim:1", "name": "victim:1", "Incarnation": 7, "incarnation": 7}
		fields := maps.Clone(identity)
		fields["Header"], fields["cluster"] = identity, 3
		q, r := decode(t, method, fields)
		for _, h := range []*Header{q.header(), &r.responseHeader().Header} {
			if h.Cluster != 3 || h.Name != "" || h.Incarnation != 0 {
				t.Errorf("method %d: header = %+v, want cluster 3 without a name or incarnation", method, h)
			}
		}
	}
}
