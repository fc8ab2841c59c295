package rpc

import (
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/panics"
)

// maxIdleWorkers is the maximum number of goroutines that are kept for reuse.
const maxIdleWorkers = 4

// workers reuses goroutines, because starting one and growing its stack for each replicated log entry costs 3% of a
// write's CPU time.
type workers struct {
	jobs    chan func() // received by idle workers
	idle    atomic.Int32
	stopped <-chan struct{} // closed when the idle workers must exit
}

// run runs f on an idle worker. If there is none, it starts one in owner, and returns false if owner is closed.
func (w *workers) run(owner *panics.Group, f func()) bool {
	select {
	case w.jobs <- f:
		return true
	default:
		return owner.Go(func() { w.work(f) })
	}
}

// work runs f, and then further jobs.
func (w *workers) work(f func()) {
	for f != nil {
		f()
		f = w.nextJob()
	}
}

// nextJob waits for a job. It returns nil if maxIdleWorkers are already idle, or if the workers are stopped.
func (w *workers) nextJob() func() {
	idle := w.idle.Add(1)
	defer w.idle.Add(-1)
	if idle > maxIdleWorkers {
		return nil
	}
	select {
	case f := <-w.jobs:
		return f
	case <-w.stopped:
		return nil
	}
}
