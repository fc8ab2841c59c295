// Package wait has the ways in which imdgo's goroutines wait for each other and for time.
// Every wait has a limit or a context.
package wait

import (
	"context"
	"time"

	"github.com/inelpandzic/imdgo/internal/panics"
)

// Notify puts a token into a channel with a capacity of 1. If the channel holds a token
// already, Notify does nothing: the receiver has yet to look.
func Notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Pause returns after d, or when ctx ends.
func Pause(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
}

// Beat returns the time until the next multiple of period, so at most period. Chores that pause
// for it run together. That is cheaper, because waking an idle process costs more than most chores.
func Beat(period time.Duration) time.Duration {
	now := time.Now()
	return period - now.Sub(now.Truncate(period))
}

// Every calls do at once, and then at each [Beat] of period, until ctx ends.
func Every(ctx context.Context, period time.Duration, do func(context.Context)) {
	for ; ctx.Err() == nil; Pause(ctx, Beat(period)) {
		do(ctx)
	}
}

// AtMost runs f and returns when f has returned, or after d. In the second case f goes on
// running. AtMost reports whether f has returned.
func AtMost(d time.Duration, f func()) bool {
	done := make(chan struct{})
	var running panics.Group
	running.Go(func() { defer close(done); f() })
	select {
	case <-done:
		running.Wait()
		return true
	case <-time.After(d):
		return false
	}
}
