package membership

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"reflect"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/membership/discovery"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/testutil/golden"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// Times and versions from other nodes must be in range, because a new leader initializes its clock from
// them, and a new cluster its cache entry versions.
func TestImplausibleResponsesAreRejected(t *testing.T) {
	for _, method := range methods(t) {
		_, r := decode(t, method, nil)
		header, timeField := r.responseHeader(), reflect.ValueOf(r).Elem().FieldByName("Time")
		if header.HighestVersion = math.MaxUint64; r.sanitize() == nil {
			t.Errorf("%T with the maximum version was accepted", r)
		}
		header.HighestVersion = command.MaxVersion
		if timeField.IsValid() {
			for _, implausible := range []int64{math.MaxInt64, -1} {
				if timeField.SetInt(implausible); r.sanitize() == nil {
					t.Errorf("%T with time %d was accepted", r, implausible)
				}
			}
			timeField.SetInt(command.MaxTime)
		}
		if err := r.sanitize(); err != nil {
			t.Errorf("%T with the largest valid values: %v", r, err)
		}
	}
}

func TestResponseStringsArePrintable(t *testing.T) {
	for _, method := range methods(t) {
		_, r := decode(t, method, map[string]any{
			"reason": "a\nb", "zone": "a\nb", "release": "a\nb", "moved": map[string]string{"a:1": "a\nb"},
		})
		if err := r.sanitize(); err != nil || strings.Contains(fmt.Sprint(r), "\n") || r.responseHeader().Reason == "" {
			t.Errorf("sanitized %T = %+v, %v; want printable strings", r, r, err)
		}
	}
}

// decode decodes the same fields as the request and as the response of a method.
func decode(t *testing.T, number uint8, fields map[string]any) (request, response) {
	t.Helper()
	b := []byte{0x80} // an empty map
	if fields != nil {
		b, _ = msgpack.Marshal(fields) // on error, decoding fails below
	}
	c, err := mux.Decode(append([]byte{number}, b...))
	if err = errors.Join(err, value.Unmarshal(b, maxMessageSize, c.Response)); err != nil {
		t.Fatal(err)
	}
	return c.Request.(request), c.Response.(response)
}

// methods returns the numbers of all methods.
func methods(t testing.TB) (numbers []uint8) {
	for _, q := range golden.Requests(t, ".") {
		numbers = append(numbers, q.Method)
	}
	return numbers
}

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

// newTestMember returns a member without a cluster.
func newTestMember(name string, incarnation transport.Incarnation, seeds ...string) *Member {
	metadata := &group.Replica{Identity: &group.Identity{Name: name, Incarnation: incarnation}}
	return New(Config{
		Settings: Settings{Members: seeds, Seeds: discovery.NewSeeds(discovery.Host{}, seeds)},
		Log:      hclog.NewNullLogger(),
		Process:  new(Process),
	}, metadata)
}

// Only the connection identifies the sender, so no member can lower another's memory budget, drain it, or
// have it demoted.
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
