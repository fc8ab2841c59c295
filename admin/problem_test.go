package admin

import (
	"testing"

	"github.com/inelpandzic/imdgo"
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
