package forward

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
)

// callWithContext submits an operation with ctx, and passes its duration and error to onDone.
func (b *queueTest) callWithContext(ctx context.Context, onDone func(took time.Duration, err error)) {
	start := time.Now()
	b.calls.Go(func() {
		_, err := b.Do(ctx, 10, set)
		onDone(time.Since(start), err)
	})
	synctest.Wait()
}

func TestCallWithoutDeadlineUsesTheQueueTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		gaveUp := func(took time.Duration, err error) {
			b.checkError(err, errs.ErrNoLeader, context.DeadlineExceeded)
			if took != time.Minute {
				t.Errorf("gave up after %v, want 1m", took)
			}
		}
		for range 3 { // in one batch, with different deadlines
			b.callWithContext(context.Background(), gaveUp)
			time.Sleep(10 * time.Second)
		}
		b.calls.Wait()
		b.expectNoBatch()
		b.callWithContext(context.Background(), func(took time.Duration, err error) {
			b.checkError(err, errs.ErrUnknownOutcome, context.DeadlineExceeded)
			if took != time.Minute {
				t.Errorf("gave up after %v, want 1m", took)
			}
		})
		b.takeBatch()
		b.calls.Wait()
	})
}

func TestTimeoutAffectsOnlyItsCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		b.callWithContext(context.Background(), func(_ time.Duration, err error) {
			b.checkError(err, errs.ErrUnknownOutcome)
		})
		time.Sleep(30 * time.Second)
		b.callWithContext(context.Background(), func(_ time.Duration, err error) { b.checkError(err) })
		b.call(time.Hour, set, func(_ Outcome, err error) { b.checkError(err) })
		p := b.takeBatch()
		time.Sleep(45 * time.Second)
		b.apply(p, command.Applied)
		b.calls.Wait()
	})
}

func TestCanceledContextStopsTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		ctx, cancel := context.WithCancel(context.Background())
		b.callWithContext(ctx, func(took time.Duration, err error) {
			b.checkError(err, errs.ErrNoLeader, context.Canceled)
			if took != time.Second {
				t.Errorf("gave up after %v, want 1s", took)
			}
		})
		time.Sleep(time.Second)
		cancel()
		b.calls.Wait()
	})
}

// The queue sends a batch, loses the connection to the leader, and resends the batch. One transmission is
// applied while the other is still queued in the local proposer. New callers must not overwrite its buffer.
func TestBufferIsNotReusedWhileADuplicateMayBeQueued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		b.call(time.Minute, setOf("first"), ignore)
		first := b.takeBatch()
		b.requeue(b.conn)
		again := b.takeBatch()
		original := string(first.Ops)
		b.apply(again, command.Applied)
		b.call(time.Minute, setOf("other"), ignore)
		if string(first.Ops) != original {
			t.Errorf("the queued duplicate has changed to %q", first.Ops)
		}
		b.apply(b.takeBatch(), command.Applied)
		b.calls.Wait()
	})
}

func TestBufferOfAppliedBatchIsReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		b.call(time.Minute, setOf("first"), ignore)
		first := b.takeBatch()
		b.apply(first, command.Applied)
		b.call(time.Minute, setOf("other"), ignore)
		if second := b.takeBatch(); &second.Ops[0] != &first.Ops[0] {
			t.Error("the second batch does not use the buffer of the first")
		} else {
			b.apply(second, command.Applied)
		}
		b.calls.Wait()
	})
}
