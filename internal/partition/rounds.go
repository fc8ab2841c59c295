package partition

import (
	"sync"

	"github.com/inelpandzic/imdgo/internal/wait"
)

// roundTracker numbers the coordinator's rounds, and holds the last result.
type roundTracker struct {
	mu        sync.Mutex  // guards the fields below
	started   int         // the last round that started
	finished  int         // the last round that finished
	missing   string      // the last round's missing replica or leader, or ""
	roundDone wait.Signal // broadcast when a round finishes
}

// start returns the number of a new round.
func (t *roundTracker) start() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.started++
	return t.started
}

// finish records the result of a round.
func (t *roundTracker) finish(number int, missing string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.finished = number
	t.missing = missing
	t.roundDone.Broadcast()
}

// resultAfter returns the result of a round later than number. If there is none yet, it returns a channel that is
// closed when the next round finishes.
func (t *roundTracker) resultAfter(number int) (missing string, next <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.finished > number {
		return t.missing, nil
	}
	return "", t.roundDone.Next()
}

// lastStarted returns the number of the last round that started.
func (t *roundTracker) lastStarted() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.started
}
