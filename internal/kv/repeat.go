package kv

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// Suppose that a COMMIT times out, and the scope sends its invalidations. A request loads the old row again, and then
// the database commits after all. So the invalidations of a failed write are repeated once, later.
//
// Every error counts as a failure, because an errgroup, a driver or a %v can hide a timeout.

const (
	// repeatDelay is the time from a failed write to its repeat.
	repeatDelay = time.Minute
	// maxRepeatBytes limits the memory of the waiting repeats, because all writes fail while the database is down. It
	// suffices for about 50,000 calls with one short key each.
	maxRepeatBytes = 12 << 20
	// repeatOverhead and keyOverhead estimate the memory of a repeat and of a key, apart from the text of the key.
	repeatOverhead = 192
	keyOverhead    = 40
)

var errTooManyRepeats = errors.New("too many database writes have failed in the last minute")

// RetainedSize estimates the memory of an encoded key that a scope has collected.
func RetainedSize(key string) int { return keyOverhead + len(key) }

// A repeat is a removal that waits to be sent again.
type repeat struct {
	removal
	due time.Time
}

func (r repeat) size() int { return repeatOverhead + r.keyBytes }

// A repeatQueue holds repeats in the order of their due times. One goroutine serves it while it is not empty.
type repeatQueue struct {
	drained wait.Signal

	mu      sync.Mutex // guards the fields below
	repeats []repeat
	bytes   int
}

// queueRepeat has r sent again after repeatDelay, or when Close starts.
func (s *Engine) queueRepeat(r removal) {
	if s.IsClient() || s.IsClosed() { // neither works in the background
		return
	}
	q := &s.repeats
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.bytes >= maxRepeatBytes {
		s.warnNotRepeated(errTooManyRepeats)
		return
	}
	if len(q.repeats) == 0 {
		isStarted := s.Go(s.sendRepeats)
		if !isStarted {
			return
		}
	}
	added := repeat{r, time.Now().Add(repeatDelay)}
	q.repeats = append(q.repeats, added)
	q.bytes += added.size()
}

// sendRepeats serves the queue until it is empty.
func (s *Engine) sendRepeats() {
	for hasMore := true; hasMore; {
		r := s.repeats.first()
		wait.Sleep(s.writes.closing, time.Until(r.due))
		if err := r.send(noWait); err != nil {
			s.warnNotRepeated(err)
		}
		hasMore = s.repeats.dropFirst()
	}
}

func (s *Engine) warnNotRepeated(err error) {
	if s.LogLimiter.Allow("repeat") {
		s.Log.Warn("did not repeat the invalidations of a failed database write, so a late commit can stay stale",
			"event", "invalidations_not_repeated", "error", err)
	}
}

// await waits until all repeats have been sent. Close must have started, or that takes up to repeatDelay.
func (q *repeatQueue) await(ctx context.Context) error {
	isDrained := q.drained.Await(ctx, q.isEmpty)
	if !isDrained {
		return fmt.Errorf("the invalidations of failed database writes were not all repeated: %w",
			errs.WithContext(ctx, errs.ErrTimeout))
	}
	return nil
}

func (q *repeatQueue) isEmpty() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.repeats) == 0
}

func (q *repeatQueue) first() repeat {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.repeats[0]
}

// dropFirst removes the first repeat, and reports whether there is another.
func (q *repeatQueue) dropFirst() (hasMore bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.bytes -= q.repeats[0].size()
	q.repeats[0] = repeat{}
	q.repeats = q.repeats[1:]
	if len(q.repeats) == 0 {
		q.repeats = nil // releases the array
		q.drained.Broadcast()
	}
	return q.repeats != nil
}
