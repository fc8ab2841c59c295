package health

import (
	"reflect"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/testutil/golden"
	"github.com/inelpandzic/imdgo/monitor"
)

// A field that is added to a row or to a type of package monitor must be added to its record as well.
func TestRecordsLoseNoField(t *testing.T) {
	for _, role := range []monitor.Role{monitor.RoleLeader, monitor.RoleFollower, monitor.RoleNonVoter} {
		want := golden.Sample[Table]()
		row := &want.Rows[0]
		row.Role = role
		// These fields are not sent.
		row.LastSeen, row.StopBlocker, row.LimitBytes = time.Time{}, "", 0
		row.Report, row.Fresh, row.Exited = nil, false, false
		if got := want.record().table(); !reflect.DeepEqual(got, &want) {
			t.Errorf("a table arrives as\n%+v, want\n%+v", got, want)
		}
	}
	want := golden.Sample[[]monitor.Problem]()
	want[0].NodeID = ""
	var stats Stats
	stats.SetProblems(want)
	if !reflect.DeepEqual(stats.PublicProblems(), want) {
		t.Errorf("the problems arrive as %+v, want %+v", stats.PublicProblems(), want)
	}
}
