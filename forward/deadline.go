package forward

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
)

// A deadline bounds how long a caller waits. If the caller's context has no deadline, the queue enforces
// its default timeout with one timer for all callers. A context and a timer for each caller would add to
// the CPU time and the allocations of every write.
type deadline struct {
	queue       *Queue
	ctx         context.Context
	start       time.Time // when the current attempt to submit the operation started
	expiry      time.Time
	fromContext bool // the deadline comes from ctx, not from the queue's default timeout
}

// err returns the reason why the caller must stop waiting, or nil.
func (d deadline) err() error {
	if err := d.interrupted(); err != nil || d.fromContext || time.Now().Before(d.expiry) {
		return err
	}
	return context.DeadlineExceeded
}

// interrupted returns an error if the context is done or the call must fail fast. Unlike err, it ignores
// the queue's default timeout.
func (d deadline) interrupted() error {
	if err := contextErr(d.ctx); err != nil {
		return err
	}
	return d.queue.FailFast(d.ctx)
}

// wrap adds the reason why the caller stopped waiting to err.
func (d deadline) wrap(err error) error {
	return withCause(err, d.err())
}

// withCause adds cause, the reason why a caller stopped waiting, to err. The cause may be nil.
func withCause(err, cause error) error {
	failFast, hasFailedFast := cause.(failFastError)
	switch {
	case !hasFailedFast:
		return errs.WithCause(err, cause)
	case errors.Is(err, errs.ErrUnknownOutcome): // ErrNoLeader would imply that the write was not sent
		return fmt.Errorf("%w: %w", err, failFast.reason)
	}
	return cause
}

// await blocks until woken is closed. It returns false if the context is done first.
func (d deadline) await(woken <-chan struct{}) bool {
	done := d.ctx.Done()
	if done == nil {
		<-woken
		return true
	}
	select {
	case <-woken:
		return true
	case <-done:
		return false
	}
}
