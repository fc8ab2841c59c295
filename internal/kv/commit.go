package kv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/guard"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// This file runs the function of AroundCommit in a scope (scope.go), and sends what the scope has collected. After a
// failure, it does so twice (repeat.go).

// cancelDelay is how long a write continues after its request has ended. A statement that is canceled may commit
// although it returns an error, and its caller then rarely gets as far as Invalidate.
const cancelDelay = 5 * time.Second

// AroundCommit calls write in a new scope, and sends the scope's invalidations however write ends. It takes the
// application's context.
func (s *Engine) AroundCommit(ctx context.Context, write func(context.Context) error) (err error) {
	s.writes.begin() // before the check: either Close sees this write, or the write sees Close
	defer s.writes.end()
	outer := scopeOf(ctx)
	request := guard.Context(ctx)
	if err := s.checkCommit(request, outer, write); err != nil {
		return errs.Wrap("starting a database write", "", err)
	}

	scope := beginScope(outer)
	ctx = context.WithValue(context.WithoutCancel(ctx), commitScopeKey{}, scope)
	ctx, cancel := s.delayCancel(ctx, request)
	hasSucceeded := false // also after a panic
	defer func() {
		cancel() // first, which rolls back a transaction that write has left open
		sendErr := sendCollected(scope.end(), hasSucceeded)
		if sendErr != nil {
			err = errors.Join(err, fmt.Errorf("after a database write that may have committed: %w", sendErr))
		}
	}()
	err = write(ctx)
	hasSucceeded = err == nil && ctx.Err() == nil
	return err
}

// checkCommit returns an error if write must not start.
func (s *Engine) checkCommit(request context.Context, outer *commitScope, write func(context.Context) error) error {
	switch {
	case write == nil:
		return errs.Invalidf("function is nil")
	case s.IsClosed():
		return errs.ErrClosed
	case s.writes.isClosing() && outer == nil: // a running write may finish
		return errs.ErrClosed
	case request.Err() != nil: // or each write of a loop would get its own cancelDelay, and the loop would never end
		return errs.WithContext(request, errs.ErrTimeout)
	}
	return nil
}

// delayCancel returns a child of ctx that is done cancelDelay after request.
func (s *Engine) delayCancel(ctx, request context.Context) (context.Context, context.CancelFunc) {
	deadline, hasDeadline := request.Deadline()
	var cancel context.CancelFunc
	if hasDeadline {
		ctx, cancel = context.WithDeadline(ctx, deadline.Add(cancelDelay))
	} else {
		ctx, cancel = context.WithCancel(ctx)
	}
	stop := panics.AfterDone(s.Fail, request, func() {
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

// sendCollected sends the removals of a scope that has ended. Unless its write has succeeded, it queues their repeats.
func sendCollected(removals []removal, hasSucceeded bool) error {
	err := sendTogether(removals)
	for _, r := range removals {
		if r.mayRepeat() && !hasSucceeded {
			r.engine.queueRepeat(r)
		}
		r.engine.writes.end()
	}
	return err
}

// jointWaits holds what the invalidations of a scope would each have waited for. It travels in their context; see
// [Engine.awaitInvalidation].
type jointWaits map[*Engine]*jointWait

type jointWaitsKey struct{}

// add adds a ticket of s.
func (j jointWaits) add(s *Engine, t *invalidation.Ticket, everywhere bool) {
	if j[s] == nil {
		j[s] = new(jointWait)
	}
	w := j[s]
	w.tickets = append(w.tickets, t)
	w.everywhere = w.everywhere || everywhere
}

// sendTogether sends removals in order, waits once for all of them, and returns the first error.
func sendTogether(removals []removal) (err error) {
	if len(removals) == 0 {
		return nil
	}
	waits := make(jointWaits)
	ctx, cancel := context.WithTimeout(context.Background(), invalidation.MaxWait) // for all calls of confirmMismatch
	defer cancel()
	ctx = context.WithValue(ctx, jointWaitsKey{}, waits)
	// A client waits for each removal. After a timeout, it skips the others of that map, which could each take as long.
	type target struct {
		engine *Engine
		m      *Shared
	}
	hasTimedOut := make(map[target]bool)
	for _, r := range removals {
		var sendErr error
		t := target{r.engine, r.m}
		switch {
		case !r.engine.IsClient():
			sendErr = r.send(ctx)
		case !hasTimedOut[t]:
			sendErr = r.send(context.Background())
			hasTimedOut[t] = errors.Is(sendErr, context.DeadlineExceeded)
		}
		err = cmp.Or(err, sendErr)
	}
	for s, w := range waits {
		err = cmp.Or(err, s.awaitJointly(*w))
	}
	return err
}

func (s *Engine) awaitJointly(w jointWait) (err error) {
	defer errs.Catch(s.Fail, &err)
	_, err = s.awaitTickets(context.Background(), w)
	return errs.Wrap("invalidating entries", "", err)
}
