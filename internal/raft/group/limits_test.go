package group

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/memory"
)

// The placement table promises a higher limit that never arrives, for example because a replica of the
// lending group is stuck.
func TestEvictionsResumeIfTheLimitDoesNotRise(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, requests := memory.NewBudget(1<<20, false), 0
		b.Entries, b.PinnedLimit, b.CanGrow = 1000, 1000, true
		g := NewMetadata(MetadataConfig{
			Config: Config{Budget: b, RequestMemory: func() { requests++ }, Log: hclog.NewNullLogger()},
			Source: clock.Default(),
		})
		g.Clock.Start(int64(time.Hour))
		defer g.Clock.Reset()
		write := func() {
			t.Helper()
			index, now := g.State.Index()+1, g.Clock.Now()
			d := command.Decisions{Limit: g.Budget().Restrict(command.Budget{Bytes: b.Capacity}),
				Defer: g.Deferral()}
			set := command.AppendSet(nil, command.Set, 1000, command.Target{Name: "m"}, "k", command.TTL{},
				make([]byte, 5000), nil)

			batch := command.Batch{Origin: index, FirstPending: 1, First: 1, Base: now, Count: 1, Ops: set}
			entry := command.AppendBatch(command.AppendLogEntry(nil, now, 0, &d, 1), &batch)
			if err := g.State.Apply(index, entry); err != nil {
				t.Fatal(err)
			}
		}
		want := func(when string, want command.Deferral, wantRequests int) {
			t.Helper()
			if got := g.Deferral(); got != want || requests != wantRequests {
				t.Errorf("%s: deferral %b after %d requests, want %b after %d", when, got, requests, want, wantRequests)
			}
		}
		write()
		want("at first", command.DeferRejection|command.DeferEviction, 1)
		time.Sleep(2 * maxEvictionDelay)
		write()
		want("without progress", command.DeferRejection, 2)

		b.Entries, b.CanGrow = 2000, false
		g.SetBudget(b)
		want("before the last limit is logged", command.DeferRejection, 2)
		write()
		want("at the last limit", 0, 3)
	})
}
