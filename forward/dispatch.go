package forward

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// resendAfter is the time after which a batch is sent once more if its leader has neither
// refused nor logged it. A batch is never applied twice, so this only costs bytes. No schedule
// is known that needs it.
const resendAfter = 3 * time.Second

// slowestRate is the rate, in bytes per second, at which a large batch may travel to the leader and
// on to a quorum without being resent. Resending restarts it from its first byte.
const slowestRate = 8 << 10

// nextBatch returns the next batch for a leader. It returns nil if there is none, or if the leader
// has enough of them.
func (q *Queue) nextBatch(to *leaderConn) *dispatch {
	q.mu.Lock()
	defer q.mu.Unlock()
	if to.epoch != q.epoch {
		return nil // the connection belongs to an incarnation that has ended
	}
	if to.stream != nil {
		q.endOwn()
	}
	sent, crowded, timeout := 0, false, resendAfter
	for _, b := range q.queue {
		if len(b.ops) > rpc.MaxBody { // later batches wait behind this one
			timeout += time.Duration(len(b.ops)/slowestRate) * time.Second
		}
		if b.sentBy != nil && time.Since(b.sentBy.at) > timeout {
			b.forget()
		}
		if b.sentBy != nil {
			if sent++; sent == maxInFlight {
				return nil
			}
			// The readers of this batch will want another marker at the same time.
			crowded = b.marker >= 0 && b.waiting >= minGather && time.Since(b.sentBy.at) < maxRetry
			continue
		}
		if crowded && b.hasOnlyMarker() && !b.sealed {
			return nil
		}
		if b.first-q.firstPending()+uint64(len(b.ends)) > command.MaxWindow {
			// Operations use sequences also if their callers give up. While a caller waits for
			// the oldest operation, no replica keeps results for more than MaxWindow.
			return nil
		}
		q.seal(b)
		d := &dispatch{to: to, at: time.Now(), mayBeLogged: b.mayBeLogged,
			Batch: command.Batch{
				FirstPending: q.firstPending(),
				First:        b.first,
				Base:         b.base,
				Count:        len(b.ends),
				Ops:          b.ops,
				Level:        b.level,
			}}
		d.request = rpc.Request{Body: d, Done: d.done}
		b.sentBy = d
		b.mayBeLogged = true
		b.sends++
		return d
	}
	return nil
}

// endOwn ends the batches that only this node could log, because another node leads. The caller
// holds the queue's mutex.
func (q *Queue) endOwn() {
	isOwn := func(b *batch) bool { return b.own }
	for i := slices.IndexFunc(q.queue, isOwn); i >= 0; i = slices.IndexFunc(q.queue, isOwn) {
		b := q.queue[i]
		if b.err = errs.ErrNoLeader; b.mayBeLogged {
			b.err = errs.ErrUnknownOutcome
		}
		q.drop(b)
		b.decide()
	}
}

// refused takes a leader's refusal of a batch.
func (q *Queue) refused(by *leaderConn, first uint64, why command.Rejection) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, b := range q.queue {
		if b.first != first || b.sentBy == nil || b.sentBy.to != by {
			continue
		}
		if why != command.Lost {
			b.mayBeLogged = b.sentBy.mayBeLogged
		}
		b.forget()
		if why == command.ClockAhead {
			// So the log has no copy of the batch, whatever became of earlier attempts. The stamp
			// of a copy would be close to the base. This leader has applied all stamps, and would
			// take the batch.
			q.clock.SetDoubtful(true)
			b.based = false
		}
		switch {
		case why == command.Invalid:
			b.err = fmt.Errorf("%w: the leader could not decode the operation", errs.ErrInvalid)
		case why != command.Oversized && why != command.OldMember && why != command.NoSpace:
			return
		case b.mayBeLogged:
			b.err = fmt.Errorf("%w: a former leader may have logged the operation, which the present one refuses: %v",
				errs.ErrUnknownOutcome, why)
		case why == command.OldMember:
			b.err = errs.ErrOldMember
		case why == command.NoSpace:
			b.err = errNoSpace
		default:
			b.results = []command.Result{{Code: command.TooLarge}}
		}
		q.drop(b)
		b.decide()
		return
	}
}

// requeue takes back the batches that a former leader has got. The leader may have logged them or
// not. They are sent again.
func (q *Queue) requeue(from *leaderConn) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, b := range q.queue {
		if b.sentBy != nil && b.sentBy.to == from {
			b.forget()
		}
	}
}

// currentEpoch returns the number of incarnations that have ended.
func (q *Queue) currentEpoch() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.epoch
}

// isEmpty reports whether there is nothing to send.
func (q *Queue) isEmpty() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.queue) == 0
}

// seal prepares a batch for sending. Abandoned operations are replaced by empty ones, so that
// the others keep their sequences. A batch that may have been logged stays as it is.
func (q *Queue) seal(b *batch) {
	b.sealed = true
	if b.gone != nil && !b.mayBeLogged {
		b.removeAbandoned()
	}
	if !b.based {
		waited := q.clock.Source.Elapsed() - b.Elapsed
		now, _ := q.clock.LowerBound()
		base := min(max(now-int64(waited), 0), math.MaxInt64/2)
		if b.mayBeLogged {
			base = min(base, b.base) // a later copy must not outlive the result of an earlier one
		}
		b.base = base
		b.based = true
	}
}
