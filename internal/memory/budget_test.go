package memory_test

import (
	"testing"

	"github.com/inelpandzic/imdgo/internal/memory"
)

// A twentieth of a memory budget is for node-local data and a tenth for the log, unless that is below
// their minimums. The log is compacted at a third of its share.
func TestBudgetIsDivided(t *testing.T) {
	const mib = 1 << 20
	tests := []struct {
		name              string
		total             int64
		durable           bool
		local, log, limit int64 // the rest is for entries
	}{
		{name: "the minimum", total: 5 * mib / 4, local: mib / 4, log: mib / 2, limit: mib / 6},
		{name: "both minimums", total: 10 * mib, local: mib, log: 2 * mib, limit: 2 * mib / 3},
		{name: "85 % for entries", total: 20 * mib, local: mib, log: 2 * mib, limit: 2 * mib / 3},
		{name: "a tenth for the log", total: 80 * mib, local: 4 * mib, log: 8 * mib, limit: 8 * mib / 3},
		{name: "much memory", total: 80 << 30, local: 4 << 30, log: 8 << 30, limit: 64 * mib},
		{name: "a log on disk", total: 60 * mib, durable: true, local: 3 * mib, log: 6 * mib, limit: 51 * mib},
		{name: "a large log on disk", total: 800 * mib, durable: true, local: 40 * mib, log: 80 * mib,
			limit: 64 * mib},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			got := memory.NewBudget(test.total, test.durable)
			want := memory.Budget{
				Entries:  test.total - test.local - test.log,
				Log:      test.log,
				LogLimit: test.limit,
				Local:    test.local,
				Total:    test.total,
				Capacity: test.total - test.local - test.log,
			}
			if !test.durable {
				want.LogReserve = test.total / 10
			}
			if got != want {
				t.Errorf("got %+v, want %+v", got, want)
			}
		})
	}
}

func TestSplitBudgetAddsUp(t *testing.T) {
	for total := int64(memory.MinBudget); total < 1<<40; total += total / 3 {
		for _, partitioned := range []int64{0, total / 10, total / 2, total - memory.MinBudget/2} {
			r, p := memory.SplitBudget(total, partitioned, false)
			if r.Capacity != r.Entries+p.Entries || r.Capacity+r.Log+p.Log+r.Local+p.Local != total ||
				r.Local < total/40 || !memory.IsPlausible(r.Capacity) {
				t.Fatalf("invalid split with %d of %d bytes for partitions: replicated %+v, partitions %+v",
					partitioned, total, r, p)
			}
			// The other members derive the largest write from the share for entries alone.
			if derived := int64(memory.MaxOperationFor(r.Entries)); derived > r.LogLimit ||
				derived < min(r.LogLimit, 16<<20)*9/10 {
				t.Fatalf("maximum write size %d is out of range for budget %+v", derived, r)
			}
		}
	}
}
