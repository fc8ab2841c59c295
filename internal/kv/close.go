package kv

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// maxCallbackWait is how long Close waits for user callbacks that ignore their context.
const maxCallbackWait = 5 * time.Second

// minCloseTimeout keeps a timeout that was chosen for requests from making Close count as a crash.
const minCloseTimeout = time.Second

// maxWriteWait is how long Close waits for running writes: a second for the commit, and one for its invalidations.
const maxWriteWait = 2 * invalidation.MaxWait

// noWait is the context of a call that must not wait.
var noWait = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// runningWrites tells Close whether an invalidation may still be missing.
type runningWrites struct {
	count   atomic.Int64 // the calls of AroundCommit, and the removals that have yet to be sent
	drained wait.Signal

	closing    context.Context // canceled when Close starts
	startClose context.CancelFunc
	finishOnce sync.Once
	finishErr  error
}

func (w *runningWrites) begin() { w.count.Add(1) }

func (w *runningWrites) end() {
	left := w.count.Add(-1)
	if left == 0 {
		w.drained.Broadcast()
	}
}

func (w *runningWrites) isClosing() bool { return w.closing.Err() != nil }

// finish refuses further writes, and waits for the running ones. Only the first call waits; the others return its
// result.
//
// It does not send the removals of a write that is still running: they would only bring the old row back.
func (w *runningWrites) finish(ctx context.Context) error {
	w.finishOnce.Do(func() {
		w.startClose()
		ctx, cancel := context.WithTimeout(ctx, maxWriteWait)
		defer cancel()
		isDrained := w.drained.Await(ctx, func() bool { return w.count.Load() == 0 })
		if !isDrained {
			w.finishErr = fmt.Errorf("AroundCommit is still running, so the cluster treats this exit as a crash: %w",
				errs.WithContext(ctx, errs.ErrTimeout))
		}
	})
	return w.finishErr
}

// CloseStarted returns a context that is canceled before Close waits for the running writes.
func (s *Engine) CloseStarted() context.Context { return s.writes.closing }

// DiscardInvalidations keeps Close from waiting for pending invalidations, and from checking out.
func (s *Engine) DiscardInvalidations() {
	if s.checkIns != nil {
		s.checkIns.Stop()
	}
	_ = s.invalidations.Flush(noWait) // the errors are kept, and Close returns them
	_ = s.writes.finish(noWait)
}

// beginClose waits for the running writes, then until the pending invalidations are applied, and marks the engine as
// closed. If none is lost, it checks this process out. All but the first step share one timeout.
func (s *Engine) beginClose(ctx context.Context) (wasClosed bool, lost error) {
	running := s.writes.finish(ctx)
	if running != nil {
		s.node.StayMember()
	}
	ctx, cancel := context.WithTimeout(ctx, max(s.Config.Timeout, minCloseTimeout))
	defer cancel()
	notRepeated := s.repeats.await(ctx)
	// Wait even if the node has found no cluster so far. It may be about to, and the entries there would stay stale.
	lost = errors.Join(running, notRepeated, s.invalidations.Flush(ctx))
	wasClosed = s.closed.Swap(true)
	if lost != nil {
		return wasClosed, lost
	}
	s.checkOutOnce.Do(func() { s.checkOut(ctx) })
	if s.numWaiting.Load() > 0 { // stopping the node would end their wait early
		s.node.Confirmations.Await(ctx)
	}
	return wasClosed, nil
}

// Close stops the node. It calls stopObservers first, so that nothing reports on a stopped node.
func (s *Engine) Close(stopObservers func()) error {
	_, lost := s.beginClose(context.Background())
	return errs.Wrap("closing", "", errors.Join(lost, s.shutDown(stopObservers, s.node.Close)))
}

// Leave is like Close, but also removes the node from its cluster.
func (s *Engine) Leave(ctx context.Context, stopObservers func()) error {
	if s.IsClient() {
		return errs.Wrap("leaving", "", s.Err())
	}
	if !s.closed.Load() { // a closing node stays a member
		s.node.AnnounceLeave()
	}
	wasClosed, lost := s.beginClose(ctx)
	if wasClosed {
		return errs.Wrap("leaving", "", errs.ErrClosed)
	}
	err := s.shutDown(stopObservers, func() error { return s.node.Leave(ctx) })
	return errs.Wrap("leaving", "", errors.Join(lost, err))
}

func (s *Engine) shutDown(stopObservers func(), stopNode func() error) error {
	defer s.Config.Close()
	s.goroutines.Close()
	s.cancel()
	stopObservers()
	err := stopNode()
	finished := wait.WithTimeout(maxCallbackWait, s.goroutines.Wait)
	if !finished {
		s.Log.Warn("cache closed while a refresh or an Update callback was still running",
			"event", "callback_still_running")
	}
	return err
}
