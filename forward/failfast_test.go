package forward

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
)

// newFailFastTest returns a queue, and the flag that marks its quorum as lost.
func newFailFastTest(t *testing.T) (*queueTest, *atomic.Bool) {
	b, lost := newQueueTest(t), new(atomic.Bool)
	b.cfg.NoQuorum = func() error { return quorumLostIf(lost.Load()) }
	b.leaderKnown.Store(true) // in a partition, a leader can be known although the quorum is lost
	return b, lost
}

func quorumLostIf(isLost bool) error {
	if isLost {
		return errs.ErrQuorumLost
	}
	return nil
}

// checkFailedFast checks that a call has failed at the given time, with one of the public errors.
func (b *queueTest) checkFailedFast(err error, at time.Time, want error) {
	b.Helper()
	b.checkError(err, want, errs.ErrQuorumLost)
	for _, other := range []error{errs.ErrNoLeader, errs.ErrUnknownOutcome, errs.ErrTimeout, context.Canceled} {
		if other != want && errors.Is(err, other) {
			b.Errorf("the error %v matches %v", err, other)
		}
	}
	if late := time.Since(at); late != 0 {
		b.Errorf("the call returned %v late", late)
	}
}

func TestWaitingCallsReturnWhenTheQuorumIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, lost := newFailFastTest(t)
		at := time.Now().Add(3 * time.Second)
		b.call(time.Minute, set, func(_ Outcome, err error) { b.checkFailedFast(err, at, errs.ErrUnknownOutcome) })
		b.calls.Go(func() {
			_, err := b.Barrier(context.Background())
			b.checkFailedFast(err, at, errs.ErrNoLeader)
		})
		synctest.Wait()
		b.takeBatch()
		for _, size := range []int{10, maxQueueBytes} { // the second size has to wait for space in the queue
			b.calls.Go(func() {
				_, err := b.Do(context.Background(), size, set)
				b.checkFailedFast(err, at, errs.ErrNoLeader)
			})
			synctest.Wait()
		}
		b.calls.Go(func() {
			ctx, stop := b.UntilQuorumLost(context.Background())
			defer stop()
			<-ctx.Done()
			b.checkFailedFast(b.NotSentError(ctx), at, errs.ErrNoLeader)
		})
		time.Sleep(time.Until(at))
		lost.Store(true)
		b.Interrupt(errs.ErrQuorumLost)
		b.calls.Wait()
		b.expectNoBatch()
	})
}

func TestOnlyExemptCallsWaitWhileTheQuorumIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, lost := newFailFastTest(t)
		lost.Store(true)
		start := time.Now()
		b.call(time.Minute, set, func(_ Outcome, err error) { b.checkFailedFast(err, start, errs.ErrNoLeader) })
		b.expectNoBatch()
		b.calls.Go(func() {
			_, err := b.Do(WaitForLeader(t.Context()), 10, set)
			b.checkError(err)
		})
		synctest.Wait()
		b.Interrupt(errs.ErrQuorumLost)
		time.Sleep(time.Second)

		lost.Store(false)
		b.call(time.Minute, set, func(_ Outcome, err error) { b.checkError(err) })
		b.apply(b.takeBatch(), command.Applied)
		b.calls.Wait()
	})
}

// The quorum is lost, and Interrupt runs, just after a call's first check.
func TestCallThatMissesTheInterruptFailsFast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, lost := newFailFastTest(t)
		b.cfg.NoQuorum = func() error { return quorumLostIf(lost.Swap(true)) }
		start := time.Now()
		_, err := b.Do(t.Context(), 10, set)
		b.checkFailedFast(err, start, errs.ErrNoLeader)
	})
}
