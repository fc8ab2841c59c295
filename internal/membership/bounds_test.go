package membership

import (
	"math"
	"testing"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
)

// A new leader begins with the time that other nodes tell, and a new cluster with versions above
// theirs.
func TestImplausibleResponsesAreRefused(t *testing.T) {
	for name, r := range map[string]response{
		"time after 292 years": {Time: math.MaxInt64},
		"negative time":        {Time: -1},
		"maximum version":      {HighestVersion: math.MaxUint64},
	} {
		if r.check() == nil {
			t.Errorf("%s: accepted", name)
		}
	}
	if r := (response{Time: command.MaxTime, HighestVersion: command.MaxVersion}); r.check() != nil {
		t.Error("the largest numbers were refused")
	}
}

// FuzzMessages decodes requests and responses about the cluster.
func FuzzMessages(f *testing.F) {
	for _, m := range []any{
		&request{Ask: askJoin, Seeds: []string{"a:1"}},
		&response{Voters: []string{"a:1/1"}},
	} {
		b, err := msgpack.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		_ = value.Unmarshal(b, maxMessage, new(request))
		var r response
		if value.Unmarshal(b, maxMessage, &r) == nil && r.check() == nil && r.Time < 0 {
			t.Errorf("time %d", r.Time)
		}
	})
}
