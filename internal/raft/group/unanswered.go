package group

import (
	"sync"

	"github.com/inelpandzic/imdgo/internal/panics"
)

// unanswered are the questions to other voters and to Raft whose callers may have given up. The
// replica waits for all answers before it ends.
type unanswered struct {
	mu      sync.Mutex // guards ended
	ended   bool
	running panics.Group
}

// run calls f in a goroutine, unless end has been called.
func (u *unanswered) run(f func()) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.ended {
		u.running.Go(f)
	}
}

func (u *unanswered) end() {
	u.refuse()
	u.running.Wait()
}

func (u *unanswered) refuse() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.ended = true
}
