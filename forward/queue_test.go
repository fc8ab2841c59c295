package forward

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
)

// queueTest wraps a Queue, and lets the test act as its leader.
type queueTest struct {
	*testing.T
	*Queue
	conn  *leaderConn
	calls sync.WaitGroup
}

func newQueueTest(t *testing.T) *queueTest {
	clock := clock.New(bubbleClock{time.Now()}, clock.Hooks{})
	clock.Start(int64(time.Hour))
	return &queueTest{T: t, Queue: NewQueue(Config{Clock: clock, Timeout: time.Minute}), conn: new(leaderConn)}
}

// bubbleClock is the clock of a synctest bubble.
type bubbleClock struct{ start time.Time }

func (bubbleClock) Now() time.Time           { return time.Now() }
func (c bubbleClock) Elapsed() time.Duration { return time.Since(c.start) }
func set(dst []byte, timeout uint64) []byte  { return setOf("v")(dst, timeout) }

// errRemoved is a reason for restarting the queue.
var errRemoved = errors.New("removed")

func ignore(Outcome, error) {}
func timeoutContext(d time.Duration) (context.Context, func()) {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	return ctx, cancel
}

func setOf(value string) Encode {
	return func(dst []byte, timeout uint64) []byte {
		return command.AppendSet(dst, command.Set, timeout, command.Target{Name: "m"}, "k", command.TTL{},
			[]byte(value), nil)

	}
}

// call submits an operation with a timeout, and passes its outcome to onDone.
func (b *queueTest) call(d time.Duration, encode Encode, onDone func(Outcome, error)) {
	b.calls.Go(func() {
		ctx, cancel := timeoutContext(d)
		defer cancel()
		onDone(b.Do(ctx, 10, encode))
	})
	synctest.Wait()
}

// takeBatch returns the next batch that would be sent to the leader.
func (b *queueTest) takeBatch() command.Batch {
	b.Helper()
	d := b.nextBatch(b.conn)
	if d == nil {
		b.Fatal("the queue has no batch for the leader")
	}
	if err := d.Check(); err != nil {
		b.Fatalf("the leader would reject the batch: %v", err)
	}
	return d.Batch
}

func (b *queueTest) expectNoBatch() {
	b.Helper()
	if d := b.nextBatch(b.conn); d != nil {
		b.Fatalf("the leader got %[2]d operations from sequence %[1]d, want no batch", d.First, d.Count)
	}
}

// apply reports to the queue that this node has applied p.
func (b *queueTest) apply(p command.Batch, code command.Code) {
	results := make([]command.Result, p.Count)
	for i := range results {
		results[i] = command.Result{Code: code, Version: p.First + uint64(i)}
	}
	b.Applied(p.First, results, 42)
	synctest.Wait()
}

func (b *queueTest) checkError(err error, wanted ...error) {
	b.Helper()
	for _, w := range wanted {
		if !errors.Is(err, w) {
			b.Errorf("got error %v, want %v", err, w)
		}
	}
	if len(wanted) == 0 && err != nil {
		b.Errorf("got error %v", err)
	}
}

func kindsOf(t *testing.T, p command.Batch) (kinds []command.Kind) {
	ops, op := command.ReadOps(p.Ops), command.Op{}
	for ops.Next(&op) {
		kinds = append(kinds, op.Kind)
	}
	if ops.Err() != nil {
		t.Fatal(ops.Err())
	}
	return kinds
}

func TestConcurrentOperationsShareABatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		var versions [3]uint64
		for i := range versions {
			b.call(time.Second, set, func(o Outcome, err error) {
				b.checkError(err)
				versions[i] = o.Version
			})
		}
		p := b.takeBatch()
		if p.Count != 3 || p.FirstPending != p.First {
			t.Errorf("Count = %d, First = %d, FirstPending = %d; want Count 3 and FirstPending == First",
				p.Count, p.First,
				p.FirstPending)
		}
		b.expectNoBatch()
		b.apply(p, command.Applied)
		b.calls.Wait()
		if versions != [3]uint64{1, 2, 3} {
			t.Errorf("got versions %v, want [1 2 3]", versions)
		}
	})
}

func TestOperationThatWasNotSentIsNeverApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		b.call(time.Second, set, func(_ Outcome, err error) {
			b.checkError(err, errs.ErrNoLeader, context.DeadlineExceeded)
		})
		b.call(time.Minute, set, func(_ Outcome, err error) { b.checkError(err) })
		time.Sleep(2 * time.Second) // the first caller gives up
		p := b.takeBatch()
		if kinds := kindsOf(t, p); len(kinds) != 2 || kinds[0] != command.NoOp || kinds[1] != command.Set {
			t.Errorf("the batch has the operations %v, want a no-op and a set", kinds)
		}
		b.apply(p, command.Applied)
		b.calls.Wait()
	})
}

func TestErrorIsTimeoutIfTheLeaderIsKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		b.leaderKnown.Store(true)
		b.call(time.Second, set, func(_ Outcome, err error) {
			b.checkError(err, errs.ErrTimeout, context.DeadlineExceeded)
		})
		b.calls.Wait()
		b.expectNoBatch()
	})
}

func TestSentOperationWithoutResultHasUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		b.call(time.Second, set, func(_ Outcome, err error) {
			b.checkError(err, errs.ErrUnknownOutcome, context.DeadlineExceeded)
		})
		first := b.takeBatch()
		b.calls.Wait()
		// No caller waits for the operation. The next batch says so in FirstPending, so a late duplicate is
		// not applied.
		b.call(time.Second, set, ignore)
		if next := b.takeBatch(); next.FirstPending <= first.First {
			t.Errorf("FirstPending = %d, want more than %d after its caller gave up", next.FirstPending, first.First)
		}
		b.calls.Wait()
	})
}

func TestRejectedOperationCountsAsNotSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		b.call(time.Second, set, func(_ Outcome, err error) { b.checkError(err, errs.ErrNoLeader) })
		b.handleRejection(b.conn, b.takeBatch().First, command.NotLeader)
		b.calls.Wait()
		b.expectNoBatch()
	})
}

func TestLostBatchIsResentUnchanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		b.call(time.Minute, set, func(_ Outcome, err error) { b.checkError(err) })
		first := b.takeBatch()
		b.handleRejection(b.conn, first.First, command.LeadershipLost)
		again := b.takeBatch()
		if string(again.Ops) != string(first.Ops) || again.First != first.First || again.Base != first.Base {
			t.Errorf("sent %+v, then %+v; want the same batch twice", first, again)
		}
		b.apply(again, command.Applied)
		b.calls.Wait()
	})
}

// A leader logs the batch and crashes. The node resends it to another node, which rejects it because it is
// not the leader. The batch may still be in the log.
func TestRejectionDoesNotUndoAnEarlierSend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		b.call(time.Second, set, func(_ Outcome, err error) { b.checkError(err, errs.ErrUnknownOutcome) })
		b.takeBatch()
		b.requeue(b.conn)
		b.handleRejection(b.conn, b.takeBatch().First, command.NotLeader)
		b.calls.Wait()
	})
}

func TestRejectionFromPreviousConnectionIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		b.call(time.Second, set, func(_ Outcome, err error) { b.checkError(err, errs.ErrUnknownOutcome) })
		p := b.takeBatch()
		b.handleRejection(new(leaderConn), p.First, command.NotLeader)
		b.expectNoBatch()
		b.calls.Wait()
	})
}

func TestBatchesInFlightAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		var parts []command.Batch
		for range maxInFlight {
			b.call(time.Minute, set, ignore)
			parts = append(parts, b.takeBatch())
		}
		b.call(time.Minute, set, ignore)
		b.expectNoBatch()
		b.apply(parts[1], command.Applied) // results may arrive in another order
		last := b.takeBatch()
		if last.FirstPending != parts[0].First {
			t.Errorf("FirstPending = %d, want %d, which has no result yet", last.FirstPending, parts[0].First)
		}
		for _, p := range []command.Batch{parts[0], parts[2], parts[3], last} {
			b.apply(p, command.Applied)
		}
		b.calls.Wait()
	})
}

func TestTooLateOperationIsSentAgainBeforeItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		b.call(time.Minute, set, func(o Outcome, err error) {
			b.checkError(err)
			if o.Code != command.Applied {
				t.Errorf("got outcome %+v, want Applied", o)
			}
		})
		first := b.takeBatch()
		b.apply(first, command.TooLate)
		synctest.Wait()
		b.expectNoBatch()
		time.Sleep(tooLateBackoff)
		synctest.Wait()
		again := b.takeBatch()
		if again.First <= first.First {
			t.Errorf("sent again with sequence %d, which already has a result", again.First)
		}
		b.apply(again, command.Applied)
		b.calls.Wait()
	})
}

func TestReadersShareBarrierUntilItIsSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		barrier := func() {
			b.calls.Go(func() {
				_, err := b.Barrier(context.Background())
				b.checkError(err)
			})
			synctest.Wait()
		}
		barrier()
		barrier()
		first := b.takeBatch()
		barrier() // the first barrier may have been proposed before this call
		second := b.takeBatch()
		if first.Count != 1 || second.Count != 1 || first.First == second.First {
			t.Errorf("got batches %+v and %+v, want two batches with one barrier each", first, second)
		}
		b.apply(first, command.Applied)
		b.apply(second, command.Applied)
		b.calls.Wait()
	})
}

// A barrier changes nothing, so if its outcome is unknown, the reader retries until its deadline.
func TestReaderNeverGetsUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		b.leaderKnown.Store(true)
		barrier := func(d time.Duration, wanted ...error) {
			b.calls.Go(func() {
				ctx, cancel := timeoutContext(d)
				defer cancel()
				_, err := b.Barrier(ctx)
				b.checkError(err, wanted...)
				if errors.Is(err, errs.ErrUnknownOutcome) {
					b.Errorf("got error %v", err)
				}
			})
			synctest.Wait()
		}
		barrier(time.Second, errs.ErrTimeout, context.DeadlineExceeded)
		b.takeBatch()
		b.calls.Wait()
		barrier(time.Minute)
		b.takeBatch()
		b.Restart(errors.Join(errs.ErrUnknownOutcome, errRemoved))
		synctest.Wait()
		b.conn = &leaderConn{epoch: b.currentEpoch()}
		b.apply(b.takeBatch(), command.Applied)
		b.calls.Wait()
		barrier(time.Minute, errs.ErrClosed)
		b.takeBatch()
		b.Close(errs.ErrClosed, errors.Join(errs.ErrUnknownOutcome, errs.ErrClosed))
		b.calls.Wait()
	})
}

func TestRestartKeepsOperationsThatWereNotSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		b.call(time.Minute, set, func(_ Outcome, err error) { b.checkError(err, errs.ErrUnknownOutcome, errRemoved) })
		b.takeBatch()
		b.call(time.Minute, set, func(_ Outcome, err error) { b.checkError(err) })
		b.Restart(errors.Join(errs.ErrUnknownOutcome, errRemoved))
		b.expectNoBatch() // for the previous incarnation's connection
		b.conn = &leaderConn{epoch: b.currentEpoch()}
		b.apply(b.takeBatch(), command.Applied)
		b.calls.Wait()
	})
}

func TestClosedQueueRejectsOperations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		b.call(time.Minute, set, func(_ Outcome, err error) { b.checkError(err, errs.ErrClosed) })
		b.Close(errs.ErrClosed, errs.ErrUnknownOutcome)
		b.call(time.Minute, set, func(_ Outcome, err error) { b.checkError(err, errs.ErrClosed) })
		b.calls.Wait()
		b.expectNoBatch()
	})
}

func TestTimeoutCountsFromTheBatchBase(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		start := b.cfg.Clock.Now()
		b.call(10*time.Second, set, ignore)
		time.Sleep(3 * time.Second)
		b.call(10*time.Second, set, ignore)
		p := b.takeBatch()
		ops, op := command.ReadOps(p.Ops), command.Op{}
		for _, want := range []time.Duration{10 * time.Second, 13 * time.Second} {
			ops.Next(&op)
			if got := time.Duration(p.NotAfter(op.Timeout) - start); got < want || got > want+2*time.Millisecond {
				t.Errorf("the operation may be applied for %v, want %v", got, want)
			}
		}
		b.apply(p, command.Applied)
		b.calls.Wait()
	})
}

// One caller waits while others keep giving up. Replicas keep the results of command.MaxWindow sequence
// numbers, so they could not apply a batch that is further ahead of the first pending one.
func TestCallersThatGiveUpDoNotExceedTheWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		b.call(time.Hour, set, func(_ Outcome, err error) { b.checkError(err) })
		first := b.takeBatch()
		b.mu.Lock()
		b.nextSeq += command.MaxWindow - 2 // as if that many callers had given up
		b.mu.Unlock()
		b.call(time.Hour, set, ignore)
		b.call(time.Hour, set, ignore)
		b.call(time.Hour, set, ignore)
		b.expectNoBatch()
		b.apply(first, command.Applied)
		b.apply(b.takeBatch(), command.Applied)
		b.calls.Wait()
	})
}

func TestBatchReleasesBytesOfCallersThatGaveUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		big := setOf(string(make([]byte, 1000)))
		b.call(time.Hour, set, func(_ Outcome, err error) { b.checkError(err) })
		for range 50 {
			b.call(time.Second, big, func(_ Outcome, err error) { b.checkError(err, errs.ErrNoLeader) })
		}
		time.Sleep(2 * time.Second)
		synctest.Wait()
		b.mu.Lock()
		kept := len(b.batches[0].ops)
		b.mu.Unlock()
		if kept > 30_000 {
			t.Errorf("the batch takes %d bytes for one small operation, want at most 30000", kept)
		}
		p := b.takeBatch()
		if p.Count != 51 {
			t.Errorf("the batch has %d operations, want 51", p.Count)
		}
		b.apply(p, command.Applied)
		b.calls.Wait()
	})
}

func TestTimeoutIsCapped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		for range 2 {
			b.call(1<<63-1, set, ignore)
			time.Sleep(time.Minute)
		}
		p := b.takeBatch() // takeBatch checks that the timeouts are valid
		b.apply(p, command.Applied)
		b.calls.Wait()
	})
}
