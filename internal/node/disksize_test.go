package node

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/testutil/footprint"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// The data directory must stay within four times the memory budget even if cache entries get an unusually
// large share of the budget, at the expense of the log and of decoded values.
func TestDirectoryStaysWithinFourBudgetsIfEntriesTake85Percent(t *testing.T) {
	testtier.Long(t)
	const total = 10 << 20
	budget := group.Budget{Total: total, Capacity: total * 85 / 100, Entries: total * 85 / 100, Log: total / 10,
		Decoded: total / 20}
	budget.LogLimit = budget.Entries
	// Each size is just below an allocator size class, so that little of the budget goes to padding and the
	// snapshots are as large as possible.
	for _, size := range []int{32_000, 262_000, 1_040_000, 4_400_000} {
		t.Run(fmt.Sprint(size, " bytes"), func(t *testing.T) {
			dir := t.TempDir()
			var sampler sync.WaitGroup
			var peak int64
			sampler.Go(func() {
				for ; t.Context().Err() == nil; time.Sleep(time.Millisecond) {
					peak = max(peak, footprint.Dir(dir))
				}
			})
			t.Cleanup(func() {
				sampler.Wait()
				if t.Logf("the peak is %d %% of the budget", peak*100/total); peak > 4*total {
					t.Error("the directory has exceeded four budgets")
				}
			})
			n, err := New(Config{Name: "a:1", Clock: clock.System{}, Timeout: time.Minute, DataDir: dir,
				Budget: budget, Logger: hclog.NewNullLogger()})
			if err != nil {
				t.Fatal(err)
			}
			defer n.Close()
			value := make([]byte, size)
			for i := range 5 * total / size {
				o, err := n.Do(t.Context(), size, func(dst []byte, timeout uint64) []byte {
					return command.AppendSet(dst, command.Set, timeout, command.Target{Name: "m"}, fmt.Sprint(i),
						command.TTL{}, value, nil)

				})
				if err != nil || o.Code != command.Applied {
					t.Fatalf("write %d: %+v, %v", i, o, err)
				}
			}
			if used := n.metadata.State.Account().Used; used < total*75/100 {
				t.Errorf("the entries take only %d %% of the budget", used*100/total)
			}
		})
	}
}
