package forward

import (
	"slices"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// Restored notifies the queue that this node has installed a snapshot with the given timestamp. The lookup
// function returns a batch's results if the snapshot contains them; such a batch was applied no later than
// timestamp.
//
// Batches without results are resent. If one is then rejected as too late, its outcome is unknown, because
// it may have been applied and its results since discarded.
func (q *Queue) Restored(timestamp int64, lookup func(first uint64, count int) ([]command.Result, bool)) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, b := range slices.Clone(q.batches) {
		if !b.mayBeLogged {
			continue
		}
		if results, ok := lookup(b.first, len(b.opEnds)); ok {
			q.resolve(b, results, timestamp)
		} else {
			b.mayBeRestored = true
			b.cancelAttempt()
		}
	}
}

// Restart prepares the queue for a new incarnation of the node, as when it rejoins the cluster. Batches
// that may be in a leader's log fail with unknownErr; the others remain queued.
func (q *Queue) Restart(unknownErr error) { q.reset(nil, unknownErr) }

// Close fails all queued batches: with unknownErr if they may be in a leader's log, and otherwise with err.
// Subsequent operations fail with err until [Queue.Reopen] is called.
func (q *Queue) Close(err, unknownErr error) { q.reset(err, unknownErr) }

// Reopen makes a closed queue accept operations again. Sequence numbers continue where they left
// off.
func (q *Queue) Reopen() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closeErr.Store(nil)
}

// Err returns the error with which the queue was closed, or nil if it is open. It takes no lock, because reads call it.
func (q *Queue) Err() error {
	if err := q.closeErr.Load(); err != nil {
		return *err
	}
	return nil
}

func (q *Queue) reset(err, unknownErr error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.epoch++
	if err != nil {
		q.closeErr.Store(&err)
		defer q.sweeper.Stop() // deferred, so that the timer still wakes the callers if cancelAttempt panics
	}
	var kept []*batch
	for _, b := range q.batches {
		switch {
		case b.mayBeLogged:
			b.err = unknownErr
		case err != nil:
			b.err = err
		default:
			b.cancelAttempt()
			b.hasBase = false
			kept = append(kept, b)
			continue
		}
		b.sealed = true
		b.cancelAttempt()
		b.complete()
	}
	q.batches = kept
}
