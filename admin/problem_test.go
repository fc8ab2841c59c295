package admin

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
)

// One partition has no leader, and the others have applied the Clear.
func TestPartialWriteMayBeApplied(t *testing.T) {
	err := errs.Wrap("clearing", "products", &kv.PartialError{Partitions: map[int]error{3: imdgo.ErrNoLeader}})
	if p := toProblem(err, true); p.Applied != "unknown" {
		t.Errorf("got applied=%q, want unknown", p.Applied)
	}
}

// The leader appends the override to its log, and cannot learn whether it is committed.
func TestInterruptedOverrideMayBeApplied(t *testing.T) {
	for request, body := range map[string]string{
		"PATCH /v1/maps/~default":            `{"ttl_ms":1000}`,
		"DELETE /v1/maps/~default/overrides": "",
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster := imdgotest.NewCluster(t, 3)
			leader := cluster.Leader()
			check(t, leader.Cache.Set("k", "v"))
			cluster.Isolate(leader.Name)
			_, response := newClient(t, Handler(leader.Cache)).do(request, body, 503)
			if !strings.Contains(response, `"applied":"unknown"`) {
				t.Errorf("%s: got %s, want applied=unknown", request, response)
			}
		})
	}
}
