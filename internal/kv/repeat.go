package kv

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// Suppose that a COMMIT times out, and the scope sends its invalidations. A request loads the old row again, and then
// the database commits after all. So the invalidations of a failed write are repeated once, later.
//
// Every error counts as a failure, because an errgroup, a driver or a %v can hide a timeout.

const (
	// repeatDelay is the time from a failed write to its repeat.
	repeatDelay = time.Minute
	// sameFailure is the time within which nested scopes share a repeat. An error that passes through three scopes
	// would otherwise take three times the room.
	sameFailure = 5 * time.Second
	// catchUpInterval is how often a repeat that is due looks whether the node has caught up.
	catchUpInterval = 100 * time.Millisecond
	// maxRepeatBytes limits the memory of a queue of repeats, because all writes fail while the database is down. It
	// suffices for about 50,000 calls with one short key each. See queueRepeats for larger writes.
	maxRepeatBytes = 12 << 20
	// repeatOverhead and keyOverhead estimate the memory of a repeat and of a key, apart from the text of the key.
	repeatOverhead = 192
	keyOverhead    = 40
)

var (
	errTooManyRepeats = errors.New("too many repeats are waiting")
	errMapsUnknown    = errors.New("this instance stopped before it had caught up with its cluster")
)

// RetainedSize estimates the memory of an encoded key that a scope has collected.
func RetainedSize(key string) int { return keyOverhead + len(key) }

// A repeat is a removal that waits to be sent again.
type repeat struct {
	removal
	due   time.Time
	bytes int // its part of repeatQueue.bytes
}

func (r removal) size() int { return repeatOverhead + r.keyBytes }

// findSessions tells whether a repeat of r could remove entries that were stored later, and that nothing can reload.
func (r removal) findSessions() invalidation.Sessions {
	switch {
	case r.m == nil:
		return r.engine.findTaggedSessions()
	case r.m.Shared.observed.Load(): // this instance loads the entries
		return invalidation.NoSessions
	}
	return r.m.findSessions()
}

// A repeatQueue holds repeats in the order of their due times. One goroutine serves it while it is not empty.
type repeatQueue struct {
	drained wait.Signal

	mu      sync.Mutex // guards the fields below
	repeats []repeat
	bytes   int
}

// queueRepeats queues the repeats of a failed write. A large one, such as an import, counts as less than half of the
// queue: the process has held its keys until now anyway, and other writes need room too.
func queueRepeats(removals []removal) {
	now := time.Now()
	var unqueued []removal
	total := 0
	for _, r := range removals {
		last := r.queuedAt.Load()
		if last == nil || now.Sub(*last) >= sameFailure {
			r.queuedAt.Store(&now)
			unqueued = append(unqueued, r)
			total += r.size()
		}
	}
	divisor := 1 + total/(maxRepeatBytes/2)
	for _, r := range unqueued {
		r.engine.queueRepeat(r, max(r.size()/divisor, 1))
	}
}

// queueRepeat has r sent again after repeatDelay, or when Close starts.
func (eng *Engine) queueRepeat(r removal, bytes int) {
	if eng.IsClient() || eng.IsClosed() { // neither works in the background
		return
	}
	eng.pushRepeat(&eng.repeats, repeat{r, time.Now().Add(repeatDelay), bytes}, eng.sendWhenDue)
}

// pushRepeat appends r to q, and has q served by send.
func (eng *Engine) pushRepeat(q *repeatQueue, r repeat, send func(repeat) error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.bytes >= maxRepeatBytes {
		eng.warnNotRepeated(errTooManyRepeats)
		return
	}
	if len(q.repeats) == 0 {
		isStarted := eng.Go(func() { eng.serveRepeats(q, send) })
		if !isStarted {
			return
		}
	}
	q.repeats = append(q.repeats, r)
	q.bytes += r.bytes
}

// serveRepeats calls send for each repeat, until q is empty.
func (eng *Engine) serveRepeats(q *repeatQueue, send func(repeat) error) {
	for hasMore := true; hasMore; {
		if err := send(q.first()); err != nil {
			eng.warnNotRepeated(err)
		}
		hasMore = q.dropFirst()
	}
}

// sendWhenDue sends r, unless it could remove a session.
func (eng *Engine) sendWhenDue(r repeat) error {
	wait.Sleep(eng.writes.closing, time.Until(r.due))
	switch r.findSessions() { // only now, because any instance may have opened such a map meanwhile
	case invalidation.NoSessions:
		return sendTogether(noWait, []removal{r.removal})
	case invalidation.UnknownSessions: // the repeats of loaded maps must not wait behind it
		eng.pushRepeat(&eng.undecidedRepeats, r, eng.sendWhenCaughtUp)
	case invalidation.HasSessions:
	}
	return nil
}

// sendWhenCaughtUp waits for as long as a pending invalidation would.
func (eng *Engine) sendWhenCaughtUp(r repeat) error {
	for !eng.node.IsCaughtUp() {
		if eng.Err() != nil || eng.invalidations.IsClosed() {
			return errMapsUnknown
		}
		wait.Sleep(eng.closing, catchUpInterval)
	}
	return eng.sendWhenDue(r)
}

func (eng *Engine) warnNotRepeated(err error) {
	if eng.LogLimiter.Allow("repeat") {
		eng.Log.Warn("did not repeat the invalidations of a failed database write, so a late commit can stay stale",
			"event", "invalidations_not_repeated", "error", err)
	}
}

// awaitRepeats waits until all repeats have been sent. Close must have started, or that takes up to repeatDelay.
func (eng *Engine) awaitRepeats(ctx context.Context) error {
	for _, q := range []*repeatQueue{&eng.repeats, &eng.undecidedRepeats} { // the first feeds the second
		isDrained := q.drained.Await(ctx, q.isEmpty)
		if !isDrained {
			return fmt.Errorf("the invalidations of failed database writes were not all repeated: %w",
				errs.WithContext(ctx, errs.ErrTimeout))
		}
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
	q.bytes -= q.repeats[0].bytes
	q.repeats[0] = repeat{}
	q.repeats = q.repeats[1:]
	if len(q.repeats) == 0 {
		q.repeats = nil // releases the array
		q.drained.Broadcast()
	}
	return q.repeats != nil
}
