package wait

import (
	"context"
	"sync"
	"sync/atomic"
)

// A Signal tells any number of goroutines that some state has changed. It is like a [sync.Cond] that works in a
// select statement, and needs no lock around the state. The zero value is ready for use.
//
// A writer changes the state, and then calls Broadcast. A waiter calls Next, and then checks the state. It may do so
// in the other order only if it holds the state's lock across both.
type Signal struct {
	armed atomic.Bool // next is not nil

	mu   sync.Mutex // guards next
	next chan struct{}
}

// Next returns a channel that the next call of Broadcast closes.
func (s *Signal) Next() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = make(chan struct{})
		s.armed.Store(true)
	}
	return s.next
}

// Broadcast wakes all waiters. It does not block. Without waiters, it costs one atomic load.
func (s *Signal) Broadcast() {
	if s.armed.Load() {
		s.wake()
	}
}

func (s *Signal) wake() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next != nil {
		close(s.next)
		s.next = nil
		s.armed.Store(false)
	}
}

// Await blocks until done returns true, which it checks first and after every broadcast. It returns false if ctx
// is done first.
func (s *Signal) Await(ctx context.Context, done func() bool) bool {
	if done() {
		return true // without allocating a channel
	}
	for {
		changed := s.Next()
		if done() {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}
