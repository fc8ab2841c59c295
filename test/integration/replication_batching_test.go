package integration

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
)

// A single node commits without a round trip, so only the order in which the scheduler runs the sender and the writers
// keeps their writes together; see Queue.resolve in package forward. With one thread, that order is repeatable.
func TestLoopingWritersShareLogEntries(t *testing.T) {
	if raceDetector {
		t.Skip("the race detector randomizes the scheduler")
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		const rounds = 100
		cache := newSingleNode(t)
		m := open[string, int](t, cache, "m")
		for _, writers := range []int{16, 32} { // the gatherer waits only for the larger number
			before := cache.Stats().AppliedIndex
			var wg sync.WaitGroup
			for i := range writers {
				wg.Go(func() {
					for n := range rounds {
						if err := m.Set(ctx, key(i), n); err != nil {
							t.Error(err)
						}
					}
				})
			}
			wg.Wait()
			if entries := cache.Stats().AppliedIndex - before; entries > 2*rounds {
				t.Errorf("%d writers took %d log entries for %d writes each, want about one per round",
					writers, entries, rounds)
			}
		}
	})
}
