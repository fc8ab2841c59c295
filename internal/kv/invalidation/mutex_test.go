package invalidation

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
)

// If a writer waited for such a reader, a busy process would pass only one writer per turn of the scheduler.
func TestWriterDoesNotWaitForAReaderThatHasYetToRun(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const rounds = 100
	q := NewQueue(Config{})
	waited := 0
	for range rounds {
		var started, finished atomic.Bool
		var reader sync.WaitGroup
		q.locked(func() {
			reader.Go(func() {
				started.Store(true)
				q.Pending()
				finished.Store(true)
			})
			for !started.Load() {
				runtime.Gosched()
			}
		})
		q.locked(func() {})
		if finished.Load() {
			waited++
		}
		reader.Wait()
	}
	if waited > rounds/2 { // a preemption can let the reader run first
		t.Errorf("the writer waited in %d of %d rounds", waited, rounds)
	}
}
