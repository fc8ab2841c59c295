package health

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// A change of state reaches every table, and the state of a member that stops responding is dropped.
func TestStatesReachAllTables(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.do("start", []string{"a", "b", "c"})
		time.Sleep(5*Interval + Interval/2)
		c := w.nodes["c"]
		wantState := func(after time.Duration, want string) {
			t.Helper()
			time.Sleep(after)
			for _, name := range []string{"a", "b"} {
				if got := w.nodes[name].tracker.Table().Row(c.ID()).State; got != want {
					t.Errorf("%s shows the state %q for c, want %q", name, got, want)
				}
			}
		}
		for _, state := range []string{"catching up", "", "leaderless"} {
			c.state.Store(state)
			wantState(Interval, state)
		}
		w.do("kill", []string{"c"})
		wantState(2*Interval, "")
	})
}

func TestOnlyLeaderRequestsAreApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.do("start", []string{"a", "b", "c"})
		c := w.nodes["c"]
		forged, _ := msgpack.Marshal(&reportRequest{Table: new(tableRecord), TakeOver: true})
		if _, err := call(t.Context(), w.net.Add(t, "x:1"), c.ID(), rpc.KindHealthReport, forged); err == nil {
			t.Error("a non-member received a report")
		}
		_, err := call(t.Context(), w.nodes["b"], c.ID(), rpc.KindHealthReport, forged)
		if rows, effects := c.tracker.Table().Rows, w.changes(); err != nil || len(rows) != 3 || len(effects) > 0 {
			t.Errorf("after a follower's request: %d rows, effects %q, error %v; want 3 rows and no effects", len(rows),
				effects, err)
		}
	})
}
