package imdgo

import (
	"context"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// maxUserWait is how long Close waits for functions of the user that ignore their context.
const maxUserWait = 5 * time.Second

// background owns the goroutines that work for the maps of a cache: loads, updates, renewals, and
// the hubs of watchers.
type background struct {
	closing context.Context // ends when the cache closes
	close   context.CancelFunc

	mu  sync.RWMutex // held for writing while the cache closes, so that no goroutine starts afterwards
	all panics.Group
}

func newBackground(fail func(error)) *background {
	b := &background{all: panics.Group{Fail: fail}}
	b.closing, b.close = context.WithCancel(context.Background())
	return b
}

// start calls f in a goroutine. It returns false if the cache is closing.
func (b *background) start(f func()) bool {
	b.mu.RLock()
	defer b.mu.RUnlock()
	if b.closing.Err() != nil {
		return false
	}
	b.all.Go(f)
	return true
}

// end ends closing.
func (b *background) end() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.close()
}

// finished waits for the goroutines, at most for maxUserWait. It reports whether all have ended.
func (b *background) finished() bool { return wait.AtMost(maxUserWait, b.all.Wait) }
