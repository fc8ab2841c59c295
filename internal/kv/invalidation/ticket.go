package invalidation

import (
	"cmp"
	"context"
	"time"
)

// MaxWait is how long a caller waits for its removals to be applied. It is also the timeout of a queue's first
// attempt.
const MaxWait = time.Second

// A Ticket lets a caller wait until a queue has applied the caller's removals.
type Ticket struct {
	queue           *Queue
	round           uint64 // the round of the caller's removals; see [Queue]
	countedAsWaiter bool   // the holder is counted in the queue's waiters
}

// AwaitAll waits for at most MaxWait, and reports whether all removals have been applied.
func AwaitAll(ctx context.Context, tickets []Ticket) (applied bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, MaxWait)
	defer cancel()
	applied = true
	for _, t := range tickets {
		ok, ticketErr := t.Await(ctx)
		applied = applied && ok
		err = cmp.Or(ticketErr, err)
	}
	return applied, err
}

// Await waits until the removals are applied or ctx is done. If the shard's group has an outage (it has no
// reachable leader), Await returns immediately. It fails only if the cluster has rejected the removals.
func (t Ticket) Await(ctx context.Context) (applied bool, err error) {
	waiting := t.queue.remover.Outage(t.queue.at) == 0
	for {
		progress, applied, err := t.poll(waiting)
		if progress == nil {
			return applied, err
		}
		select {
		case <-progress:
		case <-ctx.Done():
			waiting = false
		}
	}
}

// poll returns the ticket's result. If there is none yet and waiting is true, it returns a channel instead,
// which is closed after the queue's next attempt.
func (t Ticket) poll(waiting bool) (progress <-chan struct{}, applied bool, err error) {
	q := t.queue
	q.set.mu.Lock()
	defer q.set.mu.Unlock()
	applied = q.appliedRound >= t.round
	hasResult := applied || q.err != nil || q.stopped
	if waiting && !hasResult {
		return q.progress.Next(), false, nil
	}
	if t.countedAsWaiter {
		q.waiters--
	}
	return nil, applied && q.err == nil, q.err
}

// abandon releases a ticket that no caller will await. If removeAll is set, it also replaces the queue's
// keys with a Clear. The caller holds Manager.mu.
func (t Ticket) abandon(removeAll bool) {
	q := t.queue
	q.set.mu.Lock()
	defer q.set.mu.Unlock()
	q.waiters--
	if removeAll {
		q.collapse()
		q.replacedByClear++
	}
}
