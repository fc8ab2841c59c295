package wait

import (
	"context"
	"sync"
)

// A Mutex is a lock that may be held across requests to other nodes. Unlike with a [sync.Mutex], a wait for it can be
// canceled, and does not keep synctest's clock from advancing. The zero value is unlocked.
type Mutex struct {
	once sync.Once
	held chan struct{}
}

// Lock locks m. It returns the error of ctx if that is done first.
func (m *Mutex) Lock(ctx context.Context) error {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	select {
	case m.held <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Unlock unlocks m, which must be locked.
func (m *Mutex) Unlock() { <-m.held }
