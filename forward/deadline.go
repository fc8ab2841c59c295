package forward

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
)

// deadline is the time until which a caller waits. If the caller's context has no deadline, the
// queue keeps the time, with one timer for all callers. A context and a timer for each of them
// took a tenth of a write's processor time, and a fifth of its garbage.
type deadline struct {
	queue *Queue
	ctx   context.Context
	began time.Time // the beginning of this attempt
	until time.Time
	own   bool // the context has this deadline
}

// err returns nil while the caller waits, else the reason why it does not.
func (d deadline) err() error {
	if err := d.interrupted(); err != nil || d.own || time.Now().Before(d.until) {
		return err
	}
	return context.DeadlineExceeded
}

// interrupted is err without the queue's timeout.
func (d deadline) interrupted() error {
	if err := contextErr(d.ctx); err != nil {
		return err
	}
	return d.queue.FailFast(d.ctx)
}

// wrap adds the reason why the caller does not wait any more to err.
func (d deadline) wrap(err error) error {
	return withCause(err, d.err())
}

// withCause adds the reason why a caller has stopped waiting, if any, to err.
func withCause(err, cause error) error {
	switch {
	case cause == nil:
		return err
	case cause != errFailFast:
		return fmt.Errorf("%w: %w", err, cause)
	case errors.Is(err, errs.ErrUnknownOutcome): // ErrNoLeader would deny that the write was sent
		return fmt.Errorf("%w: %w", err, errs.ErrQuorumLost)
	}
	return cause
}

// await waits until woken is closed. It returns false if the context has ended before.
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
