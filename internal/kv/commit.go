package kv

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/guard"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// This file runs the function of AroundCommit in a scope (scope.go), and sends again what the scope has collected
// (joint.go). After a failure, it repeats that later (repeat.go).

// cancelDelay is how long a write continues after its request has ended. A statement that is canceled may commit
// although it returns an error, and its caller then rarely gets as far as Invalidate.
const cancelDelay = 5 * time.Second

// AroundCommit calls write in a new scope, and sends the scope's invalidations however write ends. It takes the
// application's context.
func (eng *Engine) AroundCommit(ctx context.Context, write func(context.Context) error) (err error) {
	eng.writes.begin() // before the check: either Close sees this write, or the write sees Close
	defer eng.writes.end()
	outer := scopeOf(ctx)
	request := guard.Context(ctx)
	if err := eng.checkCommit(request, outer, write); err != nil {
		return errs.Wrap("starting a database write", "", err)
	}

	scope := beginScope(outer)
	ctx = context.WithValue(ctx, commitScopeKey{}, scope)
	var cancel context.CancelFunc
	if outer != nil || eng.IsNested(ctx) { // the outer scope has the delay, and a load's callers rely on its timeout
		ctx, cancel = context.WithCancel(ctx)
	} else {
		ctx, cancel = eng.delayCancel(context.WithoutCancel(ctx), request)
	}
	hasSucceeded := false // also after a panic
	defer func() {
		// Cancel first, so that no statement starts with ctx after the invalidations. database/sql then also rolls back
		// a transaction that write has left open, but pgx does not.
		cancel()
		sendErr := scope.finish(hasSucceeded)
		if sendErr != nil {
			err = errors.Join(err, fmt.Errorf("after a database write that may have committed: %w", sendErr))
		}
	}()
	err = write(ctx)
	hasSucceeded = err == nil && ctx.Err() == nil
	return err
}

// checkCommit returns an error if write must not start.
func (eng *Engine) checkCommit(request context.Context, outer *commitScope, write func(context.Context) error) error {
	switch {
	case write == nil:
		return errs.Invalidf("function is nil")
	case eng.IsClosed():
		return errs.ErrClosed
	case eng.writes.isClosing() && outer == nil: // a running write may finish
		return errs.ErrClosed
	case request.Err() != nil: // or each write of a loop would get its own cancelDelay, and the loop would never end
		return errs.WithContext(request, errs.ErrTimeout)
	}
	return nil
}

// delayCancel returns a child of ctx that is done cancelDelay after request.
func (eng *Engine) delayCancel(ctx, request context.Context) (context.Context, context.CancelFunc) {
	deadline, hasDeadline := request.Deadline()
	var cancel context.CancelFunc
	if hasDeadline {
		ctx, cancel = context.WithDeadline(ctx, deadline.Add(cancelDelay))
	} else {
		ctx, cancel = context.WithCancel(ctx)
	}
	stop := panics.AfterDone(eng.Fail, request, func() {
		if request.Err() == context.Canceled { // otherwise the deadline ends ctx, with the right error
			wait.Sleep(ctx, cancelDelay)
			cancel()
		}
	})
	return ctx, func() {
		stop()
		cancel()
	}
}

// finish ends c, and sends its removals again. Unless its write has succeeded, it queues their repeats. Within another
// scope, an instance does not wait, because that one's transaction may hold locks.
func (c *commitScope) finish(hasSucceeded bool) error {
	removals := c.end()
	waiting := context.Background()
	if c.outer.innermostOpen() != nil {
		waiting = noWait
	}
	err := sendTogether(waiting, removals)
	if !hasSucceeded {
		queueRepeats(removals)
	}
	for _, r := range removals {
		r.engine.writes.end()
	}
	return err
}
