package integration

import (
	"testing"
	"testing/synctest"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

func TestCanaryReportsARenamedField(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		type session struct{ AccountID, Role int }
		c := imdgotest.NewCluster(t, 3)
		old := open[string, any](t, c.Node("n1").Cache, "sessions")
		ok(t, old.SetMany(ctx, map[string]any{
			"removed": map[string]int{"AccountID": 7, "Role": 2, "Theme": 1},
			"added":   map[string]int{"AccountID": 7},
			"renamed": map[string]int{"UserID": 7, "Role": 2},
		}))
		canary := open[string, session](t, c.Node("n2").Cache, "sessions", imdgo.Authoritative())
		wantResults(t, readLatest[session](canary, "removed"), "{7 2}", readLatest[session](canary, "added"), "{7 0}")
		wantResolved(t, c, 0, "schema_mismatch")

		wantResults(t, readLatest[session](canary, "renamed"), "{0 2}")
		wantProblem(t, c.Node("n3"), "schema_mismatch",
			`unknown fields ["UserID"], and without the fields ["AccountID"] of integration.session`)
	})
}
