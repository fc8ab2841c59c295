package watch

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// BenchmarkWatchedApply compares the duration of a Set in the state machine with and without watchers.
// -benchtime 20x sets the number of rounds. The result is the median ratio.
func BenchmarkWatchedApply(b *testing.B) {
	const keys, batch = 100_000, 64
	r, value := newFixture(b), make([]byte, 100)
	r.Balancer.LimitChanges(4 << 20)
	var entries [][]byte
	for first := 0; first < keys; first += batch {
		var ops []byte
		for i := range batch {
			ops = command.AppendSet(ops, command.Set, 1000, target, fmt.Sprintf("%016d", first+i), command.TTL{}, value,
				nil)
		}
		entries = append(entries, ops)
	}
	took := func(watchers int) float64 {
		ctx, stop := context.WithCancel(context.Background())
		defer stop()
		for range watchers {
			w := r.registry.Watch(r.table, target.Type, nil, func([]fsm.Change) bool { return ctx.Err() != nil })
			defer w.Close()
			w.Next()
		}
		var times []time.Duration // the median excludes interference from other goroutines
		for _, ops := range entries {
			times = append(times, r.apply(ops, batch))
		}
		slices.Sort(times)
		return times[len(times)/2].Seconds()
	}
	took(0)
	ratios := make(map[int][]float64)
	for b.Loop() {
		for _, watchers := range []int{1, 1000} {
			ratios[watchers] = append(ratios[watchers], took(watchers)/took(0))
		}
	}
	b.ReportMetric(0, "ns/op")
	for watchers, all := range ratios {
		slices.Sort(all)
		b.ReportMetric(all[len(all)/2], fmt.Sprint(watchers, "-watchers:none"))
	}
}
