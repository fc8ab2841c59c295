package forward

import (
	"context"
	"fmt"

	"github.com/inelpandzic/imdgo/internal/errs"
)

// To fail fast, as in gRPC, means to return an error instead of waiting for a leader that cannot be
// elected. Calls fail fast while Config.NoQuorum returns an error. [Queue.Do] and [Queue.Barrier] check that
// themselves. Other code that waits for a leader must use [Queue.FailFast] or [Queue.UntilQuorumLost].

type waitForLeaderKey struct{}

// WaitForLeader returns a context whose calls wait for a leader even if the quorum is lost. It is for
// administrative requests and background work. Calls without it fail immediately, so a caller that retries
// them must back off.
func WaitForLeader(ctx context.Context) context.Context {
	return context.WithValue(ctx, waitForLeaderKey{}, true)
}

func waitsForLeader(ctx context.Context) bool { return ctx.Value(waitForLeaderKey{}) != nil }

// A failFastError is the error of a call that failed fast, and was not sent.
type failFastError struct{ reason error } // from Config.NoQuorum

func (e failFastError) Error() string   { return fmt.Sprintf("%v: %v", errs.ErrNoLeader, e.reason) }
func (e failFastError) Unwrap() []error { return []error{errs.ErrNoLeader, e.reason} }

// FailFast returns an error that wraps [errs.ErrNoLeader] if a call with this context must not wait
// for a leader. Otherwise it returns nil.
func (q *Queue) FailFast(ctx context.Context) error {
	if q.cfg.NoQuorum == nil {
		return nil
	}
	reason := q.cfg.NoQuorum()
	if reason == nil || waitsForLeader(ctx) {
		return nil
	}
	return failFastError{reason}
}

// UntilQuorumLost returns a copy of ctx that is canceled as soon as its call must fail fast.
// [Queue.NotSentError] then returns the error of [Queue.FailFast].
func (q *Queue) UntilQuorumLost(ctx context.Context) (context.Context, context.CancelFunc) {
	if waitsForLeader(ctx) {
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	q.mu.Lock()
	defer q.mu.Unlock()
	q.failFastCancels[ctx] = cancel
	if err := q.FailFast(ctx); err != nil {
		cancel(err)
	}
	return ctx, func() {
		cancel(nil)
		q.mu.Lock()
		defer q.mu.Unlock()
		delete(q.failFastCancels, ctx)
	}
}

// Interrupt makes the waiting calls fail fast. It must be called once NoQuorum returns reason.
func (q *Queue) Interrupt(reason error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, b := range q.batches {
		b.wake()
	}
	for _, cancel := range q.failFastCancels {
		cancel(failFastError{reason})
	}
}

// contextErr is like ctx.Err, but returns a failFastError if [Queue.UntilQuorumLost] canceled ctx. Returning
// context.Canceled would wrongly suggest that the caller canceled it.
func contextErr(ctx context.Context) error {
	err := ctx.Err()
	if err == nil {
		return nil
	}
	if cause, ok := context.Cause(ctx).(failFastError); ok {
		return cause
	}
	return err
}
