package forward

import (
	"slices"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// Restored tells the queue that this node has replaced its state by one that it received,
// which has the time stamp. answered returns the results of a batch, if the state has them.
// Their stamp was no later than that of the state.
//
// A batch without results is sent again. If it is then too late for the batch, this says
// nothing: the batch may have been applied, and its results forgotten.
func (q *Queue) Restored(stamp int64, answered func(first uint64, count int) ([]command.Result, bool)) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, b := range slices.Clone(q.queue) {
		if !b.mayBeLogged {
			continue
		}
		if results, ok := answered(b.first, len(b.ends)); ok {
			q.resolve(b, results, stamp)
		} else {
			b.mayBeRestored = true
			b.forget()
		}
	}
}

// Restart ends every batch that may be in the log of the incarnation that has ended, with the
// error unknown. The other batches stay for the next incarnation.
func (q *Queue) Restart(unknown error) { q.end(nil, unknown) }

// Close ends every batch: with the error unknown if it may have been logged, else with err. From
// then on every call returns err.
func (q *Queue) Close(err, unknown error) { q.end(err, unknown) }

// Reopen takes calls again after Close. Their sequence numbers follow those of the former calls.
func (q *Queue) Reopen() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = nil
}

// Err returns the error that every call returns since Close, nil before.
func (q *Queue) Err() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.closed
}

func (q *Queue) end(err, unknown error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.epoch++
	if err != nil {
		q.closed = err
		defer q.sweeper.Stop() // not before: if forget panics, it wakes the callers
	}
	var stay []*batch
	for _, b := range q.queue {
		switch {
		case b.mayBeLogged:
			b.err = unknown
		case err != nil:
			b.err = err
		default:
			b.forget()
			b.based = false
			stay = append(stay, b)
			continue
		}
		b.sealed = true
		b.forget()
		b.decide()
	}
	q.queue = stay
}
