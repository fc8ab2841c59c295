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
func (eng *Engine) CloseStarted() context.Context { return eng.writes.closing }

// DiscardInvalidations keeps Close from waiting for pending invalidations, and from checking out.
func (eng *Engine) DiscardInvalidations() {
	if eng.checkIns != nil {
		eng.checkIns.Stop()
	}
	_ = eng.invalidations.Flush(noWait) // the errors are kept, and Close returns them
	_ = eng.writes.finish(noWait)
}

// beginClose waits for the running writes, then until the pending invalidations are applied, and marks the engine as
// closed. If none is lost, it checks this process out. All but the first step share one timeout.
func (eng *Engine) beginClose(ctx context.Context) (wasClosed bool, lost error) {
	running := eng.writes.finish(ctx)
	if running != nil {
		eng.node.StayMember()
	}
	ctx, cancel := context.WithTimeout(ctx, max(eng.Config.Timeout, minCloseTimeout))
	defer cancel()
	notRepeated := eng.awaitRepeats(ctx)
	// Wait even if the node has found no cluster so far. It may be about to, and the entries there would stay stale.
	lost = errors.Join(running, notRepeated, eng.invalidations.Flush(ctx))
	wasClosed = eng.closed.Swap(true)
	if lost != nil {
		return wasClosed, lost
	}
	eng.checkOutOnce.Do(func() { eng.checkOut(ctx) })
	if eng.numWaiting.Load() > 0 { // stopping the node would end their wait early
		eng.node.Confirmations.Await(ctx)
	}
	return wasClosed, nil
}

// Close stops the node. It calls stopObservers first, so that nothing reports on a stopped node.
func (eng *Engine) Close(stopObservers func()) error {
	_, lost := eng.beginClose(context.Background())
	return errs.Wrap("closing", "", errors.Join(lost, eng.shutDown(stopObservers, eng.node.Close)))
}

// Leave is like Close, but also removes the node from its cluster.
func (eng *Engine) Leave(ctx context.Context, stopObservers func()) error {
	if eng.IsClient() {
		return errs.Wrap("leaving", "", eng.Err())
	}
	if !eng.closed.Load() { // a closing node stays a member
		eng.node.AnnounceLeave()
	}
	wasClosed, lost := eng.beginClose(ctx)
	if wasClosed {
		return errs.Wrap("leaving", "", errs.ErrClosed)
	}
	err := eng.shutDown(stopObservers, func() error { return eng.node.Leave(ctx) })
	return errs.Wrap("leaving", "", errors.Join(lost, err))
}

func (eng *Engine) shutDown(stopObservers func(), stopNode func() error) error {
	defer eng.Config.Close()
	eng.goroutines.Close()
	eng.cancel()
	stopObservers()
	err := stopNode()
	finished := wait.WithTimeout(maxCallbackWait, eng.goroutines.Wait)
	if !finished {
		eng.Log.Warn("cache closed while a refresh or an Update callback was still running",
			"event", "callback_still_running")
	}
	return err
}
