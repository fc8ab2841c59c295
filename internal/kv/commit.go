package kv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/guard"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// This file implements AroundCommit. Its context may hold a transaction, which is true whichever cache receives that
// context. So a scope applies to all caches of the process.

const (
	// cancelDelay is how long a write continues after its request has ended. A statement that is canceled may commit
	// although it returns an error, and its caller then rarely gets as far as Invalidate.
	cancelDelay = 5 * time.Second
	// repeatDelay is when the invalidations of a failed write are repeated, because it may still commit. Every error
	// counts: an errgroup, a driver or a %v can hide a timeout.
	repeatDelay = time.Minute
	// maxRepeats limits the removals that wait for their repeat, because all writes fail while the database is down.
	maxRepeats = 50_000
	// maxWriteWait is how long Close waits for running writes: a second for the commit, and one for its invalidations.
	maxWriteWait = 2 * invalidation.MaxWait
)

// noWait is the context of a call that must not wait.
var noWait = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// OpenScopes counts the scopes that have not ended. It spares a hit the search of its context. Other packages only read
// it.
var OpenScopes atomic.Int64

// A commitScope is one call of AroundCommit, as the calls within it see it.
type commitScope struct {
	outer    *commitScope // may be nil, or have ended
	hasEnded atomic.Bool  // written with mu held; a goroutine may keep the context beyond the call

	mu       sync.Mutex // guards removals
	removals []removal  // in the order of their calls, including those of inner scopes
}

// A removal is an invalidation that waits for the end of a scope. It counts as a running write of its store.
type removal struct {
	store     *Store
	send      func(context.Context) error
	mayRepeat bool
	due       time.Time // of the repeat
}

type commitScopeKey struct{}

// InScope reports whether ctx belongs to a call of AroundCommit that is still running.
func InScope(ctx context.Context) bool { return scopeOf(ctx) != nil }

// scopeOf returns the innermost scope of ctx that has not ended, or nil.
func scopeOf(ctx context.Context) *commitScope {
	if OpenScopes.Load() == 0 {
		return nil
	}
	c, _ := guard.Value(ctx, commitScopeKey{}).(*commitScope)
	for c != nil && c.hasEnded.Load() {
		c = c.outer
	}
	return c
}

// collect adds r to c, unless c has ended, and reports whether it has.
func (c *commitScope) collect(r removal) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hasEnded.Load() {
		return false
	}
	r.store.writes.add(1)
	c.removals = append(c.removals, r)
	return true
}

// end returns what c has collected.
func (c *commitScope) end() (removals []removal) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hasEnded.Store(true)
	OpenScopes.Add(-1)
	removals, c.removals = c.removals, nil
	return removals
}

// AroundCommit calls write in a new scope, and sends the scope's invalidations however write ends.
func (s *Store) AroundCommit(ctx context.Context, write func(context.Context) error) (err error) {
	const op = "starting a database write"
	c := &commitScope{outer: scopeOf(ctx)}
	request := guard.Context(ctx)
	s.writes.add(1) // before the check: either Close sees this write, or the write sees Close
	defer s.writes.add(-1)
	switch {
	case write == nil:
		return errs.Wrap(op, "", errs.Invalidf("function is nil"))
	case errors.Is(request.Err(), guard.ErrBadContext):
		return errs.Wrap(op, "", errs.Invalidf("%w", request.Err()))
	case s.IsClosed() || (s.writes.ending.Err() != nil && c.outer == nil):
		return errs.Wrap(op, "", errs.ErrClosed)
	case request.Err() != nil: // or each write of a loop would get its own cancelDelay, and the loop would never end
		return errs.Wrap(op, "", errs.WithContext(request, errs.ErrTimeout))
	}

	ctx, cancel := s.delayCancel(context.WithValue(context.WithoutCancel(ctx), commitScopeKey{}, c), request)
	hasReturned := false
	OpenScopes.Add(1)
	defer func() {
		hasFailed := !hasReturned || err != nil || ctx.Err() != nil
		cancel() // first, which rolls back a transaction that write has left open
		if sendErr := c.finish(hasFailed); sendErr != nil {
			err = errors.Join(err, fmt.Errorf("after a database write that may have committed: %w", sendErr))
		}
	}()
	err = write(ctx)
	hasReturned = true
	return err
}

// delayCancel returns a child of ctx that is done cancelDelay after request.
func (s *Store) delayCancel(ctx, request context.Context) (context.Context, context.CancelFunc) {
	deadline, hasDeadline := request.Deadline()
	var cancel context.CancelFunc
	if hasDeadline {
		ctx, cancel = context.WithDeadline(ctx, deadline.Add(cancelDelay))
	} else {
		ctx, cancel = context.WithCancel(ctx)
	}
	stop := panics.AfterDone(s.Fail, request, func() {
		if !hasDeadline || request.Err() == context.Canceled {
			wait.Sleep(ctx, cancelDelay)
			cancel()
		}
	})
	return ctx, func() {
		stop()
		cancel()
	}
}

// finish ends c, and sends its removals.
func (c *commitScope) finish(hasFailed bool) error {
	removals := c.end()
	err := sendTogether(removals)
	for _, r := range removals {
		s := r.store
		mustRepeat := hasFailed && r.mayRepeat && !s.IsClient() && !s.IsClosed() // a client retries nothing
		if mustRepeat && s.queueRepeat(r) {
			continue
		}
		s.writes.add(-1)
		if mustRepeat && s.LogLimiter.Allow("repeat") {
			s.Log.Warn("too many database writes fail to repeat their invalidations; a late commit can stay stale",
				"event", "invalidations_not_repeated")
		}
	}
	return err
}

// A jointWait holds what the invalidations of one store would each have waited for; see [Store.awaitInvalidation].
type jointWait struct {
	tickets    []*invalidation.Ticket
	everywhere bool
}

type jointWaitsKey struct{}

// sendTogether sends removals in order, waits once for all of them, and returns the first error.
func sendTogether(removals []removal) (err error) {
	waits := make(map[*Store]jointWait)
	ctx := context.WithValue(context.Background(), jointWaitsKey{}, waits)
	var unreachable *Store // a client without a cluster, each of whose calls would take its whole timeout
	for _, r := range removals {
		if r.store == unreachable {
			continue
		}
		sendErr := r.send(ctx)
		if errors.Is(sendErr, errs.ErrTimeout) {
			unreachable = r.store
		}
		err = cmp.Or(err, sendErr)
	}
	for s, w := range waits {
		_, waitErr := s.awaitTickets(context.Background(), w)
		err = cmp.Or(err, waitErr)
	}
	return err
}

// queueRepeat has r sent again after repeatDelay, or when Close starts. It reports whether it will be.
func (s *Store) queueRepeat(r removal) bool {
	w := &s.writes
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.repeats) == maxRepeats || (len(w.repeats) == 0 && !s.Go(s.sendRepeats)) {
		return false
	}
	r.due = time.Now().Add(repeatDelay)
	w.repeats = append(w.repeats, r)
	return true
}

// sendRepeats runs while there are repeats.
func (s *Store) sendRepeats() {
	w := &s.writes
	for r, ok := w.nextRepeat(0); ok; r, ok = w.nextRepeat(1) {
		wait.Sleep(w.ending, time.Until(r.due))
		_ = r.send(noWait) // the first error has been reported
		w.add(-1)
	}
}

// nextRepeat drops the first numSent repeats, and returns the next one, if any.
func (w *runningWrites) nextRepeat(numSent int) (removal, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	clear(w.repeats[:numSent])
	w.repeats = w.repeats[numSent:]
	if len(w.repeats) == 0 {
		w.repeats = nil
		return removal{}, false
	}
	return w.repeats[0], true
}

// AfterCommit calls send at the end of each scope of ctx, because any of them may contain the commit, and perhaps
// again. Without a scope, it calls send now. The methods below take the application's context, like this one.
func (s *Store) AfterCommit(ctx context.Context, send func(context.Context) error) error {
	return s.collectOrSend(ctx, removal{store: s, send: send, mayRepeat: true})
}

func (s *Store) collectOrSend(ctx context.Context, r removal) error {
	isCollected := false
	if !s.IsClosed() { // after Close, the error of send may still cause a rollback
		for c := scopeOf(ctx); c != nil; c = c.outer {
			isCollected = c.collect(r) || isCollected
		}
	}
	if isCollected {
		return nil
	}
	return r.send(guard.Context(ctx))
}

// afterCommit is [Store.AfterCommit], except with Authoritative. Nothing reloads such an entry before the commit, its
// caller needs the error, and a repeat would delete its successor.
func (m *Map) afterCommit(ctx context.Context, send func(context.Context) error) error {
	if m.Authoritative {
		return send(guard.Context(ctx))
	}
	return m.Store.AfterCommit(ctx, send)
}

// InvalidateAfterCommit is [Map.Invalidate] at the end of the scope of ctx. It may modify and retain the slice.
func (m *Map) InvalidateAfterCommit(ctx context.Context, keys []Key) error {
	if !InScope(ctx) {
		return m.Invalidate(guard.Context(ctx), keys)
	}
	for i, key := range keys {
		keys[i] = key.clone()
	}
	return m.afterCommit(ctx, func(ctx context.Context) error { return m.Invalidate(ctx, slices.Clone(keys)) })
}

// InvalidateAllAfterCommit is [Map.InvalidateAll] at the end of the scope of ctx.
func (m *Map) InvalidateAllAfterCommit(ctx context.Context) error {
	return m.afterCommit(ctx, m.InvalidateAll)
}

// InvalidateTagsAfterCommit is [Store.InvalidateTags] at the end of the scope of ctx. It rejects invalid tags at once.
//
// It is never repeated: a tag applies to all maps of the cluster, so a repeat could remove a later session.
func (s *Store) InvalidateTagsAfterCommit(ctx context.Context, names []string) error {
	if err := checkTagNames(names); err != nil {
		return errs.Wrap("invalidating tags", "", err)
	}
	own := make([]string, len(names))
	for i, name := range names {
		own[i] = strings.Clone(name)
	}
	return s.collectOrSend(ctx, removal{store: s, send: func(ctx context.Context) error {
		_, err := s.InvalidateTags(ctx, own)
		return err
	}})
}

// runningWrites tells Close whether an invalidation may still be missing.
type runningWrites struct {
	ending  context.Context // canceled when Close starts
	end     context.CancelFunc
	count   atomic.Int64 // the calls of AroundCommit, and the removals that have yet to be sent or repeated
	changed wait.Signal

	mu      sync.Mutex // guards repeats
	repeats []removal  // in the order of their due times

	finishOnce sync.Once
	finishErr  error
}

func (w *runningWrites) add(n int64) {
	w.count.Add(n)
	w.changed.Broadcast()
}

// finish refuses further writes, and waits for the running ones. Only the first call waits; the others return its
// result.
//
// It does not send the removals of a write that is still running: they would only bring the old row back.
func (w *runningWrites) finish(ctx context.Context) error {
	w.finishOnce.Do(func() {
		w.end()
		ctx, cancel := context.WithTimeout(ctx, maxWriteWait)
		defer cancel()
		if !w.changed.Await(ctx, func() bool { return w.count.Load() == 0 }) {
			w.finishErr = fmt.Errorf("AroundCommit is still running, so the cluster treats this exit as a crash: %w",
				errs.WithContext(ctx, errs.ErrTimeout))
		}
	})
	return w.finishErr
}
