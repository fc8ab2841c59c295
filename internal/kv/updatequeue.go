package kv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/panics"
)

// updates tracks the Update calls on this node.
//
// An uncontended caller attempts one conditional write, based on the local value. If that fails, or if more
// callers arrive, a goroutine serves the key's queue. It acquires a lease from the leader, runs all waiting
// changes in order, and stores the result with one conditional write. Without the lease, callers on the
// leader would always win, because they see each version first.
type updates struct {
	mu     sync.Mutex // guards queues, and the mutable fields of all queues and updates
	queues map[updateKey]*updateQueue
}

type updateKey struct {
	shard *Shard
	key   string
}

// content is the encoded value of a key, if there is one.
type content struct {
	bytes  []byte
	found  bool
	format command.Format
	ttl    command.PairTTL // the result of TTLFunc; set only if an update computed the value
	tags   command.Tags
}

// mayHaveOtherFields reports whether c may contain struct fields that this process's value type lacks, and
// that an update must preserve. A matching schema version does not rule that out, because another release
// of the application can set the same number explicitly with SchemaVersion.
func (c content) mayHaveOtherFields() bool {
	return c.found && value.Encoding(c.format.Encoding()) == value.Msgpack
}

// update is one call of Update.
type update struct {
	deadline time.Time // when the caller gives up
	ttl      command.TTL
	change   func(s *Shard, old content) (content, error)
	done     chan struct{}

	state     updateState
	exclusive bool          // must be written alone, because a write combined with other updates did not fit
	changeErr error         // the error that the last call of change returned
	panic     *panics.Error // set if the last call of change panicked
	err       error         // why the update failed; may be set while change is still running
}

type updateState uint8

const (
	updateWaiting  updateState = iota
	updateRunning              // change is running
	updateSent                 // the result of change is part of a write in flight
	updateFinished             // the caller may return
)

// updateQueue holds the updates of one key. It exists while an uncontended caller or a goroutine serves
// them.
type updateQueue struct {
	*updates
	updateKey
	waiting []*update // in arrival order; may include finished updates
}

// do queues an update and waits until it is finished. It returns an error if the update did not take
// effect, or its outcome is unknown.
func (all *updates) do(ctx context.Context, key updateKey, u *update) (err error) {
	defer errs.Catch(key.shard.Engine.Fail, &err)
	deadline, ok := ctx.Deadline()
	if !ok { // avoid context.WithTimeout, whose timer would make an uncontended Update slower than a Set
		deadline = time.Now().Add(key.shard.Engine.Config.Timeout)
	}
	u.deadline = deadline
	u.done = make(chan struct{})
	q, first := all.add(key, u)
	if first {
		done := q.tryDirectly(ctx, u)
		if done {
			return u.err
		}
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	select {
	case <-u.done:
	case <-ctx.Done():
		all.abandon(ctx, key.shard, u)
		<-u.done // change may still be running
	}
	return u.err
}

func (all *updates) add(key updateKey, u *update) (q *updateQueue, first bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	q = all.queues[key]
	if q == nil {
		if all.queues == nil {
			all.queues = make(map[updateKey]*updateQueue)
		}
		q = &updateQueue{updates: all, updateKey: key}
		first = true
		all.queues[key] = q
	}
	if len(q.waiting) == cap(q.waiting) { // before growing, drop the updates whose callers gave up
		left := q.unfinished()
		q.waiting = slices.Grow(left, len(left))
	}
	q.waiting = append(q.waiting, u)
	return q, first
}

// abandon finishes an update whose context is done. If its change is running, run finishes it afterwards.
func (all *updates) abandon(ctx context.Context, s *Shard, u *update) {
	unsent := errs.Wrap(opUpdate, s.Target.Name, s.Leases.NotSentError(ctx))
	all.mu.Lock()
	defer all.mu.Unlock()
	switch u.state {
	case updateWaiting:
		u.finish(unsent)
	case updateRunning:
		u.err = unsent
	case updateSent:
		u.finish(errs.Wrap(opUpdate, s.Target.Name, errs.WithContext(ctx, errs.ErrUnknownOutcome)))
	}
}

// finish wakes the update's caller. The mutex must be held.
func (u *update) finish(err error) {
	if u.state != updateFinished {
		u.state = updateFinished
		u.err = err
		close(u.done)
	}
}

// tryDirectly makes one attempt on the caller's goroutine, without a lease, and reports whether the update
// is finished. On the leader, it makes no attempt if any node holds or awaits the key's lease, because the
// caller would overtake all of them.
func (q *updateQueue) tryDirectly(ctx context.Context, u *update) bool {
	defer q.handOff()
	return !q.shard.Leases.IsContended(q.key) && q.attempt(ctx, []*update{u}, node.Guarantee{})
}

// handOff starts a goroutine for the updates that are still waiting, or removes the queue. It must be
// deferred, because it recovers from panics.
func (q *updateQueue) handOff() {
	eng := q.shard.Engine
	eng.failOnPanic(recover())
	q.mu.Lock()
	defer q.mu.Unlock()
	closed := cmp.Or(eng.Err(), errs.ErrClosed)
	for _, u := range q.waiting {
		switch u.state {
		case updateRunning: // change called runtime.Goexit
			u.finish(errs.Wrap(opUpdate, q.shard.Target.Name, errs.ErrGoexit))
		case updateSent: // left by a panic during the write
			u.finish(errs.Wrap(opUpdate, q.shard.Target.Name, fmt.Errorf("%w: %w", errs.ErrUnknownOutcome, closed)))
		}
	}
	unfinished := q.unfinished()
	if len(unfinished) > 0 && eng.Err() == nil {
		started := eng.Go(q.serve)
		if started {
			return
		}
	}
	for _, u := range q.waiting {
		u.finish(errs.Wrap(opUpdate, q.shard.Target.Name, closed))
	}
	delete(q.queues, q.updateKey)
}

// unfinished drops the finished updates, and returns the others. The caller holds the mutex.
func (q *updateQueue) unfinished() []*update {
	q.waiting = slices.DeleteFunc(q.waiting, func(u *update) bool { return u.state == updateFinished })
	return q.waiting
}

// serve processes the queue. It checks for an empty queue only after it has reacquired the lease, which
// takes long enough for a caller that updates in a loop to queue its next update. If serve exited as soon
// as the queue became empty, that caller would find no queue, write without the lease, and overtake the
// other nodes.
func (q *updateQueue) serve() {
	defer q.handOff()
	closing := q.shard.Engine.closing
	lease := q.shard.Leases.Update(q.key)
	defer lease.Release(closing)
	failed := false
	for {
		// After a failed write, read linearizably: this node and the leader may disagree on whether the
		// entry has expired.
		guarantee := node.Guarantee{Linearizable: !lease.Reacquire(closing) || failed}
		batch, deadline := q.nextBatch()
		if len(batch) == 0 {
			return
		}
		ctx, cancel := context.WithDeadline(context.Background(), deadline)
		failed = !q.attempt(ctx, batch, guarantee)
		cancel()
	}
}

// nextBatch returns the updates for one attempt, and the latest of their deadlines.
func (q *updateQueue) nextBatch() (batch []*update, deadline time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	batch = q.unfinished()
	if len(batch) > 0 && batch[0].exclusive {
		batch = batch[:1]
	}
	for _, u := range batch {
		if u.deadline.After(deadline) {
			deadline = u.deadline
		}
	}
	return slices.Clone(batch), deadline
}

// attempt runs a batch of changes in order on the current value, and stores the result if the entry has not
// changed in between. It returns false if it must be retried.
func (q *updateQueue) attempt(ctx context.Context, batch []*update, guarantee node.Guarantee) bool {
	base, err := q.shard.lookupForUpdate(ctx, q.key, guarantee)
	if err != nil {
		return q.finishAll(batch, errs.Wrap(opUpdate, q.shard.Target.Name, err))
	}
	next := content{bytes: base.Bytes, found: base.Found(), format: base.Format, tags: base.Tags}
	ttl := batch[0].ttl
	var writers []*update
	for _, u := range batch {
		existed := next.found
		changed := q.run(u, &next)
		if changed {
			writers = append(writers, u)
			if !existed { // the change creates the entry, which an earlier one may have removed
				ttl = u.ttl
				ttl.Keep = false
			}
		}
	}
	writes := len(writers) > 0 && (next.found || base.Found())
	if !writes && !guarantee.Linearizable { // without a write, nothing verifies that the value is current
		return q.attempt(ctx, batch, node.Guarantee{Linearizable: true})
	}
	if !q.markSent(writers) {
		return false
	}
	if !writes {
		return q.finishAll(batch, nil)
	}
	if next.ttl > 0 {
		ttl = next.ttl.Or(command.TTL{})
	}
	applied, err := q.write(ctx, base.Version, next, ttl)
	switch {
	case len(writers) > 1 && (errors.Is(err, errs.ErrTooLarge) || errors.Is(err, errs.ErrFull)):
		for _, u := range batch {
			u.exclusive = true
		}
	case err != nil: // the rest of the batch saw values that may never be stored, so it is retried
		return q.finishAll(writers, err)
	case applied:
		return q.finishAll(batch, nil)
	}
	q.markUnsent(writers)
	return false
}

// run applies the change function of u to *next, unless the caller of u has given up. It reports whether it
// replaced *next.
func (q *updateQueue) run(u *update, next *content) bool {
	claimed := q.transition(u, updateWaiting, updateRunning)
	if !claimed {
		return false
	}
	changed, ok := u.call(q.shard, *next)
	q.mu.Lock()
	defer q.mu.Unlock()
	u.state = updateWaiting
	if u.err != nil {
		u.finish(u.err)
		return false
	}
	if ok {
		*next = changed
	}
	return ok
}

// call calls change, and reports whether it succeeded. A panic is recorded like an error instead of being
// propagated, because change may have been given a stale value, and may succeed when it is retried.
func (u *update) call(s *Shard, old content) (next content, ok bool) {
	defer func() { u.panic, _ = recover().(*panics.Error) }()
	next, u.changeErr = panics.Call(func() (content, error) { return u.change(s, old) })
	return next, u.changeErr == nil
}

// transition moves an update from one state to another. It returns false if the update is not in state
// from.
func (q *updateQueue) transition(u *update, from, to updateState) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if u.state != from {
		return false
	}
	u.state = to
	return true
}

// markSent records that the changes of writers are about to be sent. It returns false if one of their
// callers has given up. That caller was told that its change will never be applied, so the write must not
// be sent.
func (q *updateQueue) markSent(writers []*update) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if slices.ContainsFunc(writers, func(u *update) bool { return u.state == updateFinished }) {
		return false
	}
	for _, u := range writers {
		u.state = updateSent
	}
	return true
}

// markUnsent records that the write of writers was not applied.
func (q *updateQueue) markUnsent(writers []*update) {
	for _, u := range writers {
		q.transition(u, updateSent, updateWaiting)
	}
}

// finishAll finishes a batch of updates. It always returns true, so that attempt can return its result.
func (q *updateQueue) finishAll(batch []*update, err error) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, u := range batch {
		u.finish(err)
	}
	return true
}

// write replaces the entry if its version is old. It must not be retried after ErrUnknownOutcome.
func (q *updateQueue) write(ctx context.Context, old uint64, next content, ttl command.TTL) (applied bool, err error) {
	s := q.shard
	kind := command.SetIfVersion
	if !next.found {
		kind = command.DeleteIfVersion
	}
	size := len(q.key) + len(next.bytes) + len(next.tags)
	r, err := s.Do(ctx, kind, opUpdate, size, func(dst []byte, timeout uint64) []byte {
		if !next.found {
			return command.AppendDeleteIfVersion(dst, timeout, s.Target, q.key, old)
		}
		target := s.opened.WithOptions(s.Target)
		target.Format = next.format
		return command.AppendSetIfVersion(dst, timeout, target, q.key, old, ttl, next.bytes, next.tags)
	})
	return r.Code == command.Applied, err
}
