package integration

import (
	"testing"

	"github.com/inelpandzic/imdgo"
)

func TestAddingAuthoritativeKeepsTheEntries(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t)
		old := openOn[int](t, s, "n1", imdgo.NoEviction)
		ok(t, old.SetMany(ctx, map[string]int{"read": 1, "updated": 1, "counted": 1, "redeemed": 1}))
		ok(t, openOn[string](t, s, "n1").Set(ctx, "other type", "1"))

		next := openOn[int](t, s, "n2", imdgo.Authoritative())
		wantResults(t, readLatest(next, "read"), "1",
			result(next.Update(ctx, "updated", plusOne)), "2 <nil>",
			result(next.Increment(ctx, "counted", 1)), "2 <nil>",
			result(next.GetAndDelete(ctx, "redeemed")), "1 true <nil>")
		_, err := next.GetEntry(ctx, "other type", imdgo.Linearizable)
		wantErr(t, err, imdgo.ErrMapMismatch)

		// An explicit version still hides them.
		_, err = openOn[int](t, s, "n3", imdgo.Authoritative(), imdgo.SchemaVersion(2)).GetEntry(ctx, "read")
		wantErr(t, err, imdgo.ErrMapMismatch)
	})
}
