// Package guard keeps the methods of the application's contexts and errors out of the engine.
//
// Those methods are application code. They can panic, for example on a nil receiver, and a panic inside the engine
// stops the node. Every such value is therefore converted where it enters.
package guard

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// ErrBadContext is wrapped by the error of a context that is nil, or whose methods panic.
var ErrBadContext = errors.New("context is nil or broken")

// Context returns a context with the deadline and the cancellation of ctx, but without its values. The result
// never calls a method of ctx, so it stays valid if a server reuses ctx for another request. If a method
// panics now, the result is done, and its error wraps [ErrBadContext].
//
// Context allocates only if ctx has a deadline, or is done.
func Context(ctx context.Context) (guarded context.Context) {
	defer func() {
		if p := recover(); p != nil {
			guarded = doneContext{closed, fmt.Errorf("%w: %s", ErrBadContext, Sprint(p))}
		}
	}()
	if err := ctx.Err(); errors.Is(err, context.DeadlineExceeded) {
		return doneContext{closed, context.DeadlineExceeded}
	} else if err != nil {
		return doneContext{closed, context.Canceled}
	}
	done := cancelContext(ctx.Done())
	if deadline, ok := ctx.Deadline(); ok {
		return &deadlineContext{cancelContext: done, deadline: deadline}
	}
	return done
}

// IsActive reports whether ctx is usable and not done. It does not allocate.
func IsActive(ctx context.Context) bool {
	defer IgnorePanic()
	return ctx.Err() == nil
}

// Value returns ctx.Value(key), or nil if ctx is nil or that method panics.
func Value(ctx context.Context, key any) any {
	defer IgnorePanic()
	return ctx.Value(key)
}

// A cancelContext is canceled when its channel is closed.
type cancelContext <-chan struct{}

func (c cancelContext) Done() <-chan struct{}     { return c }
func (cancelContext) Deadline() (time.Time, bool) { return time.Time{}, false }
func (cancelContext) Value(any) any               { return nil }

func (c cancelContext) Err() error {
	select {
	case <-c:
		return context.Canceled
	default:
		return nil
	}
}

// A deadlineContext is a cancelContext whose channel is closed at a deadline, if not before.
type deadlineContext struct {
	cancelContext
	deadline time.Time

	once sync.Once // sets err, which must not change when the deadline passes
	err  error
}

func (c *deadlineContext) Deadline() (time.Time, bool) { return c.deadline, true }

func (c *deadlineContext) Err() error {
	if c.cancelContext.Err() == nil {
		return nil
	}
	c.once.Do(func() {
		c.err = context.DeadlineExceeded
		if time.Now().Before(c.deadline) {
			c.err = context.Canceled
		}
	})
	return c.err
}

// A doneContext was done from the start.
type doneContext struct {
	cancelContext
	err error
}

func (c doneContext) Err() error { return c.err }

var closed = func() cancelContext {
	c := make(chan struct{})
	close(c)
	return c
}()
