package group_test

import (
	"testing"

	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// A fifth of a memory budget is for decoded values. An eighth of the rest is for the log, at least
// 2 MiB. The log is trimmed at a third of its share.
func TestBudgetIsDivided(t *testing.T) {
	const mib = 1 << 20
	tests := []struct {
		name                string
		total               int64
		durable             bool
		decoded, log, limit int64 // the rest is for entries
	}{
		{name: "the minimum", total: 5 * mib / 4, decoded: mib / 4, log: mib / 2, limit: mib / 6},
		{name: "at least 2 MiB for the log", total: 10 * mib, decoded: 2 * mib, log: 2 * mib, limit: 2 * mib / 3},
		{name: "an eighth for the log", total: 80 * mib, decoded: 16 * mib, log: 8 * mib, limit: 8 * mib / 3},
		{name: "much memory", total: 80 << 30, decoded: 16 << 30, log: 8 << 30, limit: 64 * mib},
		{name: "a log on disk", total: 80 * mib, durable: true, decoded: 16 * mib, log: 8 * mib, limit: 56 * mib},
		{name: "a large log on disk", total: 800 * mib, durable: true, decoded: 160 * mib, log: 80 * mib,
			limit: 64 * mib},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			got := group.NewBudget(test.total, true, test.durable)
			want := group.Budget{
				Entries:  test.total - test.decoded - test.log,
				Log:      test.log,
				LogLimit: test.limit,
				Decoded:  test.decoded,
				Explicit: true,
			}
			if got != want {
				t.Errorf("got %+v, want %+v", got, want)
			}
		})
	}
}
