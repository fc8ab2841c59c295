package forward

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// Outcome is the result of an operation, and the stamp of its batch. If the result arrived with
// a whole state, the stamp may be later.
type Outcome struct {
	command.Result
	Stamp int64
}

// Do has one operation of about size bytes applied, and waits until this node has applied it. If
// ctx has no deadline, the queue's timeout applies. If a leader got the operation and the result
// did not come in time, the error is ErrUnknownOutcome. After any other error the operation is
// never applied.
func (q *Queue) Do(ctx context.Context, size int, encode Encode) (Outcome, error) {
	return q.do(ctx, size, encode, terms{})
}

// DoAsLeader is Do for an operation on a map of imdgo itself. Only the leader may log it, and
// leaders refuse such operations of other nodes. If this node does not lead any more, DoAsLeader
// returns at once.
func (q *Queue) DoAsLeader(ctx context.Context, size int, encode Encode) (Outcome, error) {
	return q.do(ctx, size, encode, terms{own: true})
}

// DoSince is Do for an operation that needs a level, see [command.Since]. If the group has a lower
// level, the error is ErrOldMember.
func (q *Queue) DoSince(ctx context.Context, level uint8, size int, encode Encode) (Outcome, error) {
	return q.do(ctx, size, encode, terms{level: level})
}

func (q *Queue) do(ctx context.Context, size int, encode Encode, t terms) (Outcome, error) {
	d := q.deadline(ctx)
	if ctx.Err() != nil {
		return Outcome{}, d.wrap(errs.ErrTimeout)
	}
	weight := int64(min(size+64, maxQueueBytes))
	if !q.space.TryAcquire(weight) {
		if !q.awaitSpace(d, weight) {
			return Outcome{}, d.wrap(q.notSent())
		}
		d.began = time.Now()
	}
	defer q.space.Release(weight)
	for {
		b, i, woken, err := q.add(d, size, encode, t)
		if err != nil {
			return Outcome{}, err
		}
		outcome, err := q.wait(d, b, i, woken)
		if errors.Is(err, errNoSpace) {
			if err := retryAlone(&d, &t); err != nil {
				return Outcome{}, err
			}
			continue
		}
		if err != nil || outcome.Code != command.TooLate && outcome.Code != command.Retry {
			return outcome, err
		}
		// The operation was not applied: the cluster's clock was further ahead than this node
		// knew, or more entries had to be evicted than the leader had expected. While there
		// is time left, the operation is sent anew.
		if outcome.Code == command.TooLate {
			wait.Pause(d.ctx, latePause)
		}
		if d.err() != nil {
			return Outcome{}, d.wrap(errs.ErrTimeout)
		}
		d.began = time.Now()
	}
}

// latePause is the pause after an operation was too late. Until this node knows the time, the next
// one is too late as well, and without a pause the node would send thousands of them.
const latePause = time.Millisecond

// errNoSpace is the outcome of a batch that was rejected with [command.NoSpace].
var errNoSpace = fmt.Errorf("%w: %v", errs.ErrTimeout, command.NoSpace)

// retryAlone prepares the next attempt after errNoSpace, or fails if the deadline has passed. The
// operation gets a batch of its own, because the leader may have objected only to another one.
func retryAlone(d *deadline, t *terms) error {
	if t.alone {
		wait.Pause(d.ctx, min(maxRetry, time.Until(d.until)))
	}
	if d.err() != nil {
		return d.wrap(errNoSpace)
	}
	d.began, t.alone = time.Now(), true
	return nil
}

func (q *Queue) awaitSpace(d deadline, weight int64) bool {
	ctx, cancel := context.WithDeadline(d.ctx, d.until)
	defer cancel()
	return q.space.Acquire(ctx, weight) == nil
}

// Bound returns ctx with the queue's timeout, unless ctx has a deadline.
func (q *Queue) Bound(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, q.timeout)
}

// Mark waits until this node has applied everything that was acknowledged anywhere before the call.
// Callers that wait at the same time share one operation. The operation changes nothing. So Mark
// sends another one if the outcome is unknown, and never returns ErrUnknownOutcome.
//
// The returned moment is no later than the sending of that operation. This node has also applied
// everything that was acknowledged before that moment.
func (q *Queue) Mark(ctx context.Context) (Moment, error) {
	d := q.deadline(ctx)
	if ctx.Err() != nil {
		return Moment{}, d.wrap(errs.ErrTimeout)
	}
	for t := (terms{}); ; {
		m, err := q.mark(d, t)
		if errors.Is(err, errNoSpace) {
			if err := retryAlone(&d, &t); err != nil {
				return m, err
			}
			continue
		}
		if !errors.Is(err, errs.ErrUnknownOutcome) {
			return m, err
		}
		if d.err() != nil {
			return m, d.wrap(q.notSent())
		}
	}
}

func (q *Queue) mark(d deadline, t terms) (Moment, error) {
	b, i, woken := q.joinMarker(d, t)
	if b == nil {
		var err error
		if b, i, woken, err = q.add(d, 0, command.AppendBarrier, t); err != nil {
			return Moment{}, err
		}
	}
	_, err := q.wait(d, b, i, woken)
	return b.Moment, err
}

// joinMarker makes a reader wait for the marker in the open batch. It returns nil if there is none.
func (q *Queue) joinMarker(d deadline, t terms) (b *batch, i int, woken <-chan struct{}) {
	if t.alone {
		return nil, 0, nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	b = q.openBatch()
	if b == nil || b.marker < 0 {
		return nil, 0, nil
	}
	b.waiting++
	q.returned()
	return b, b.marker, q.watch(b, d)
}

// wait returns the outcome of operation i of a batch.
func (q *Queue) wait(d deadline, b *batch, i int, woken <-chan struct{}) (Outcome, error) {
	for !d.await(woken) || !b.decided.Load() {
		if d.err() == nil {
			woken = q.watchAgain(b, d) // another caller's time was up
		} else if err := q.giveUp(d, b, i); err != nil {
			return Outcome{}, err
		} else {
			break
		}
	}
	if b.err != nil {
		return Outcome{}, b.err
	}
	if b.mayBeRestored && b.results[i].Code == command.TooLate {
		return Outcome{}, d.wrap(errs.ErrUnknownOutcome)
	}
	return Outcome{b.results[i], b.stamp}, nil
}

// giveUp withdraws operation i. It returns nil if the batch was decided at the same moment: then
// the outcome counts.
func (q *Queue) giveUp(d deadline, b *batch, i int) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if b.decided.Load() {
		return nil
	}
	b.waiting--
	if i != b.marker { // other readers may be waiting for the marker
		b.abandon(i)
	}
	if !b.mayBeLogged && 2*b.lost > len(b.ends) {
		b.removeAbandoned() // or one patient caller would keep the bytes of all operations
	}
	if b.waiting == 0 {
		// Without the batch, this node's first pending sequence moves on. A copy of the batch
		// that is still on its way then counts as answered, and is not applied.
		q.drop(b)
	}
	if b.mayBeLogged {
		return d.wrap(errs.ErrUnknownOutcome)
	}
	return d.wrap(q.notSent())
}

// Unreached returns the error of a caller that waited for the cluster in vain.
func (q *Queue) Unreached(ctx context.Context) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed != nil {
		return q.closed
	}
	return fmt.Errorf("%w: %w", q.notSent(), ctx.Err())
}

// notSent returns the error for an operation that no leader got.
func (q *Queue) notSent() error {
	if q.leaderKnown.Load() {
		return errs.ErrTimeout
	}
	return errs.ErrNoLeader
}

func (q *Queue) deadline(ctx context.Context) deadline {
	now := time.Now()
	if until, ok := ctx.Deadline(); ok {
		return deadline{ctx, now, until, true}
	}
	return deadline{ctx, now, now.Add(q.timeout), false}
}
