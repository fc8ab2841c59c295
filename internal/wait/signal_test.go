package wait_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/wait"
)

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func TestBroadcastWakesOnlyEarlierWaiters(t *testing.T) {
	var s wait.Signal
	s.Broadcast()
	first, second := s.Next(), s.Next()
	if isClosed(first) || isClosed(second) {
		t.Error("an earlier broadcast woke a waiter")
	}
	s.Broadcast()
	if !isClosed(first) || !isClosed(second) {
		t.Error("the broadcast did not wake all waiters")
	}
	if isClosed(s.Next()) {
		t.Error("the broadcast woke a later waiter")
	}
}

func TestSignalAllocatesOnlyForWaiters(t *testing.T) {
	var s wait.Signal
	ctx := t.Context()
	allocs := testing.AllocsPerRun(100, func() {
		s.Await(ctx, func() bool { return ctx != nil })
		s.Broadcast()
	})
	if allocs != 0 {
		t.Errorf("got %v allocations, want none", allocs)
	}
}

// Two goroutines take turns, so that one missed broadcast is a deadlock.
func TestAwaitMissesNoBroadcast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var (
			s       wait.Signal
			turn    atomic.Int32
			players sync.WaitGroup
		)
		for player := range int32(2) {
			players.Go(func() {
				for range 1000 {
					s.Await(t.Context(), func() bool { return turn.Load()%2 == player })
					turn.Add(1)
					s.Broadcast()
				}
			})
		}
		players.Wait()
	})
}

func TestAwaitEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var s wait.Signal
		if s.Await(ctx, func() bool { return false }) {
			t.Error("Await returned true, but the condition is false")
		}
	})
}
