package wait

import (
	"runtime"
	"sync/atomic"
	"time"
)

const (
	// slowYield is the duration from which a yield shows that the application keeps all processors busy.
	slowYield = 3 * time.Millisecond
	// After a slow yield, there is none for yieldPauseFactor times as long, but at most for maxYieldPause.
	yieldPauseFactor = 50
	maxYieldPause    = 10 * time.Second
)

// yieldsResumeAt is the end of that pause, in Unix nanoseconds. It is global, because the scheduler is.
var yieldsResumeAt atomic.Int64

// Yield lets other goroutines run, so that they can add to a batch, and reports whether yielding is cheap. In a
// busy process, a yield waits for every runnable goroutine of the application. Yield then returns false, and does
// nothing for a while.
func Yield() (cheap bool) {
	start := time.Now()
	pause := time.Duration(yieldsResumeAt.Load() - start.UnixNano())
	if pause > 0 && pause <= maxYieldPause { // a longer one means that the clock was set back
		return false
	}
	runtime.Gosched()
	took := time.Since(start)
	if took < slowYield {
		return true
	}
	yieldsResumeAt.Store(time.Now().Add(min(yieldPauseFactor*took, maxYieldPause)).UnixNano())
	return false
}
