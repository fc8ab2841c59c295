package integration

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// The test counts turns of the scheduler, so the speed of the machine does not matter. In one turn, the
// application's runnable goroutines compute for 5 ms.
func TestWriteInBusyProcessTakesFewTurns(t *testing.T) {
	testtier.Long(t)
	if raceDetector {
		t.Skip("the race detector randomizes the scheduler")
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	cache := newSingleNode(t, imdgo.WithMemoryBytes(podBudget))
	ok(t, cache.Set("k", "v"))
	const turns, burst = 200, 32
	var turn, waited atomic.Int64
	var wg sync.WaitGroup
	total := 0
	for range turns {
		for start := time.Now(); time.Since(start) < 5*time.Millisecond; {
			continue
		}
		start := turn.Add(1)
		writes := 1
		if start%40 == 1 {
			writes = burst
		}
		total += writes
		for range writes {
			wg.Go(func() {
				if err := cache.Set("k", "v"); err != nil {
					t.Error(err)
				}
				waited.Add(turn.Load() - start)
			})
		}
		runtime.Gosched()
	}
	wg.Wait()
	atMost(t, "turns per Set", float64(waited.Load())/float64(total), 2)
}
