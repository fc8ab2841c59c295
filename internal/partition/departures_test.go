package partition

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/testutil/rpctest"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// All replica nodes of a partition close at the same time, while other nodes stay. One replica of three may
// lack acknowledged writes, so only one of the three nodes may close immediately.
func TestConcurrentDepartures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := start(t, new(rpctest.Net), "a:1", "")
		table := &placementTable{ReplicationFactor: MaxReplicationFactor, Rows: make([]row, MaxReplicationFactor)}
		d := &a.owner.departures
		d.reset()
		d.staying = []processID{"other"}
		for i := range table.Rows {
			table.Rows[i].Epoch = 1
			for n := range i + 1 {
				id := placement.NewProcessID(transport.NewNodeID(fmt.Sprintf("n%d%d:1", i+1, n), 1), 1)
				table.Rows[i].Voters = append(table.Rows[i].Voters, id)
			}
			d.staying = append(d.staying, table.Rows[i].Voters...)
		}
		go a.owner.cfg.Metadata.Run(t.Context())
		if err := a.owner.table.store(t.Context(), 0, table); err != nil {
			t.Fatal(err)
		}
		for i, want := range []int{0, 1, 1, 2, 2} {
			closed := 0
			for _, v := range table.Rows[i].Voters {
				if r, err := a.owner.leave(v); err != nil {
					t.Fatal(err)
				} else if r.AtRisk == 0 {
					closed++
				}
			}
			if closed != want {
				t.Errorf("%d of %d nodes with a partition may close immediately, want %d", closed, i+1, want)
			}
		}
	})
}
