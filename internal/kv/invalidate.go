package kv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	opInvalidate = "invalidating entries"

	// maxInvalidateWait is how long Invalidate waits for its removals to be applied. It is also the timeout
	// of a removalQueue's first attempt.
	maxInvalidateWait = time.Second
	// removalRetryInterval is the delay after a failed attempt.
	removalRetryInterval = 50 * time.Millisecond
	// maxRemovalKeys limits the keys of one operation, which are copied on every attempt.
	maxRemovalKeys = 4096
)

// invalidations tracks the pending removals of all maps. Lock order: invalidations.mu, then pendingSet.mu.
// "Both mutexes" in this file refers to these two.
type invalidations struct {
	mu            sync.Mutex
	queues        map[*removalQueue]struct{}
	reservedBytes atomic.Int64  // bytes held by the queues whose last attempt failed; written with mu held
	drained       chan struct{} // nil until the cache closes; closed when no queue is left
}

// Invalidate makes reads on this node miss keys immediately, and queues their removal from the cluster. The
// removal is retried, so it may be applied more than once.
func (m *Map) Invalidate(ctx context.Context, keys []Key) (err error) {
	defer errs.Catch(m.Store.Fail, &err)
	batches, err := m.checkRemovals(keys)
	if err != nil {
		return m.Wrap(opInvalidate, err)
	}
	awaited, err := m.Store.invalidations.add(m.Store, m, batches)
	if err != nil {
		return m.Wrap(opInvalidate, err)
	}
	m.forget(keys...) // must follow add, so that a load that starts later sees the keys as pending
	_, err = awaitTickets(ctx, awaited)
	return m.Wrap(opInvalidate, err)
}

// awaitTickets waits for at most maxInvalidateWait, and reports whether all removals have been applied.
func awaitTickets(ctx context.Context, tickets []ticket) (applied bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, maxInvalidateWait)
	defer cancel()
	applied = true
	for _, t := range tickets {
		ok, ticketErr := t.await(ctx)
		applied, err = applied && ok, cmp.Or(ticketErr, err)
	}
	return applied, err
}

// checkRemovals performs the checks of Delete that need no leader, and groups the keys by shard.
func (m *Map) checkRemovals(keys []Key) ([][]Key, error) {
	if err := cmp.Or(m.Store.Err(), CheckCount(len(keys)), m.router.checkType()); err != nil {
		return nil, err
	}
	shards := m.router.current()
	batches := make([][]Key, max(m.router.count(), 1))
	sizes := make([]int, len(batches))
	for _, key := range keys {
		if err := key.Check(); err != nil {
			return nil, err
		}
		i := key.ShardIndex(len(batches))
		batches[i], sizes[i] = append(batches[i], key), sizes[i]+keySize(key.Encoded)
		if len(shards) == len(batches) && sizes[i] > shards[i].Group.MaxOperation() {
			return nil, shards[i].tooLargeError(sizes[i])
		}
	}
	return batches, nil
}

// keySize returns the maximum size of a key in an operation's key list, including its length prefix.
func keySize(key string) int { return len(key) + 3 }

// A ticket lets a caller wait until a queue has applied the caller's removals. A round is a sequence number
// that the queue increments with each attempt; see [removalQueue].
type ticket struct {
	*removalQueue
	round           uint64
	countedAsWaiter bool // the holder is counted in the queue's waiters
}

// add queues the removal of the keys in batches[i] from shard i. The caller must await all returned
// tickets.
func (all *invalidations) add(s *Store, r remover, batches [][]Key) (tickets []ticket, err error) {
	outages := make([]bool, len(batches)) // computed before locking, because the state machine may wait for the mutex
	for i, keys := range batches {
		outages[i] = len(keys) > 0 && r.outageAt(position{i, len(batches)}) != 0
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.drained != nil {
		return nil, errs.ErrClosed
	}
	failing := false
	for i, keys := range batches {
		if len(keys) > 0 {
			t, isFailing := all.enqueue(s, r, position{i, len(batches)}, keys, outages[i])
			tickets, failing = append(tickets, t), failing || isFailing
		}
	}
	if failing {
		s.warnOverflow(all.enforceMemoryLimit(s))
	}
	return tickets, nil
}

func (all *invalidations) enqueue(s *Store, r remover, at position, keys []Key,
	outage bool) (t ticket, failing bool) {
	p := r.set()
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.IndexFunc(p.queues, func(q *removalQueue) bool { return q.position == at && q.sharesQueue(r) })
	if i < 0 {
		q := &removalQueue{store: s, remover: r, position: at, keys: make(map[string]pendingKey, len(keys)),
			oldestAt: time.Now(), round: 1}
		i, p.queues, all.queues[q] = len(p.queues), append(p.queues, q), struct{}{}
		p.active.Store(true)
		s.Go(q.run) // cannot fail, because Close drains the queues before it closes the group
	}
	q := p.queues[i]
	q.failing = q.failing || outage
	for _, key := range keys {
		q.add(key)
	}
	q.waiters++
	return ticket{q, q.round, true}, q.failing
}

func (m *Map) set() *pendingSet { return &m.Shared.pending }

func (m *Map) logField() (key, value string) { return "map", m.Name }

func (m *Map) sharesQueue(other remover) bool {
	o, ok := other.(*Map)
	return ok && o.Target.Type == m.Target.Type && o.IsReplicated() == m.IsReplicated()
}

func (m *Map) outageAt(p position) uint64 {
	if parts := m.Store.node.Partitions().All(); !m.IsReplicated() && len(parts) == p.total {
		return parts[p.index].Outage()
	}
	return m.Store.node.Outage()
}

// await waits until the removals are applied or ctx is done. If the shard's group has an outage (it has no
// reachable leader), await returns immediately.
func (t ticket) await(ctx context.Context) (applied bool, err error) {
	for waiting := t.outageAt(t.position) == 0; ; {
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
func (t ticket) poll(waiting bool) (progress <-chan struct{}, applied bool, err error) {
	t.set().mu.Lock()
	defer t.set().mu.Unlock()
	applied = t.appliedRound >= t.round
	if waiting && !applied && t.err == nil && !t.stopped {
		return t.progress.Next(), false, nil
	}
	if t.countedAsWaiter {
		t.waiters--
	}
	return nil, applied && t.err == nil, t.err
}

// AwaitRemovals waits until the pending invalidations of keys have been applied. It reports false if the
// deadline passes or ctx is done first, or if there is an outage.
func (s *Shard) AwaitRemovals(ctx context.Context, deadline time.Time, keys []string) bool {
	return !slices.ContainsFunc(keys, s.Hides) || s.awaitPending(ctx, deadline, s.pending.tickets(s.position))
}

func (s *Shard) awaitPending(ctx context.Context, deadline time.Time, tickets []ticket) bool {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for _, t := range tickets {
		_, _ = t.await(ctx) // errors are reported elsewhere: Invalidate returns them, or the queue logs them
	}
	return ctx.Err() == nil && s.Outage() == 0
}

// tickets returns tickets for all pending removals of a shard.
func (p *pendingSet) tickets(at position) (tickets []ticket) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	for _, q := range p.queues {
		if q.overlaps(at) {
			tickets = append(tickets, ticket{q, q.round, false})
		}
	}
	return tickets
}

// enforceMemoryLimit keeps the memory of failing queues, whose last attempt failed, within its limit. Starting
// with the largest pendingSet, it replaces the keys of such queues with a Clear until the rest fit. It
// returns the removers of the affected sets. The caller holds mu.
func (all *invalidations) enforceMemoryLimit(s *Store) (overflowed []remover) {
	sizes, total := make(map[*pendingSet]int64), int64(0)
	for q := range all.queues {
		if q.failing { // failing and bytes change only while both mutexes are held
			sizes[q.set()] += q.bytes
			total += q.bytes
		}
	}
	for limit := s.maxPendingBytes(); total > limit; {
		var largest *pendingSet
		for p, size := range sizes {
			if size > sizes[largest] {
				largest = p
			}
		}
		total -= sizes[largest]
		delete(sizes, largest)
		overflowed = append(overflowed, largest.collapse())
	}
	s.node.MetadataState().Local.Reserve(total - all.reservedBytes.Swap(total))
	return overflowed
}

// shrinkPending is called when the memory limit for pending removals may have been lowered, and enforces
// it.
func (s *Store) shrinkPending() {
	all := &s.invalidations
	if all.reservedBytes.Load() <= s.maxPendingBytes() {
		return
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	s.warnOverflow(all.enforceMemoryLimit(s))
}

func (s *Store) warnOverflow(overflowed []remover) {
	for _, r := range overflowed {
		if key, value := r.logField(); s.LogLimiter.Allow("overflow\n" + key + value) {
			s.Log.Warn("too many pending invalidations; invalidating all potentially affected entries",
				"event", "invalidations_overflowed", key, value)
		}
	}
}

// collapse replaces the keys of all failing queues with Clears, and returns one of the set's removers.
func (p *pendingSet) collapse() remover {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, q := range p.queues {
		if q.failing {
			q.collapse()
		}
	}
	return p.queues[0].remover
}

// run sends the queue's removals until none is left, or the node stops.
func (q *removalQueue) run() {
	s := q.store
	for timeout, more := maxInvalidateWait, true; more; {
		start := time.Now()
		round := q.startAttempt()
		err := q.attempt(round, timeout)
		if more = q.finishAttempt(round, start, err); err != nil && more {
			timeout = min(2*timeout, max(s.Config.Timeout, maxInvalidateWait)) // the cluster may just be slow
			wait.Sleep(s.closing, removalRetryInterval)
		}
	}
}

// update calls f with both mutexes held.
func (q *removalQueue) update(f func()) {
	all := &q.store.invalidations
	all.mu.Lock()
	defer all.mu.Unlock()
	wasFailing := q.failing
	func() {
		q.set().mu.Lock()
		defer q.set().mu.Unlock()
		f()
	}()
	if wasFailing || q.failing {
		q.store.warnOverflow(all.enforceMemoryLimit(q.store))
	}
}

func (q *removalQueue) startAttempt() (round uint64) {
	q.set().mu.Lock()
	defer q.set().mu.Unlock()
	q.round++
	return q.round - 1
}

// attempt sends the removals that were added in the given round or earlier. timeout applies to each
// operation.
func (q *removalQueue) attempt(round uint64, timeout time.Duration) error {
	for {
		keys, clear := q.next(round)
		if len(keys) == 0 && !clear {
			return nil
		}
		ctx, cancel := context.WithTimeout(q.store.closing, timeout)
		removed, err := q.remove(ctx, q.position, keys)
		cancel()
		q.update(func() {
			for _, key := range removed {
				q.complete(key, round)
			}
			if err == nil && clear && q.clearRound <= round {
				q.setClear(0)
			}
			q.failing = q.failing && err != nil
		})
		if err != nil {
			return err
		}
	}
}

// next returns the keys for the next operation. If clear is true, the next operation is a Clear instead.
func (q *removalQueue) next(round uint64) (keys []Key, clear bool) {
	q.set().mu.RLock()
	defer q.set().mu.RUnlock()
	if q.clearRound != 0 && q.clearRound <= round {
		return nil, true
	}
	for key, k := range q.keys {
		if k.round > round {
			continue
		}
		if keys = append(keys, Key{key, k.route}); len(keys) == maxRemovalKeys {
			break
		}
	}
	return keys, false
}

// remove implements remover. Failures do not count as failed writes, because no caller sees them.
func (m *Map) remove(ctx context.Context, at position, keys []Key) (removed []string, err error) {
	shards, err := m.Shards(ctx)
	if err != nil {
		return nil, err
	}
	batches, sizes := make([][]string, len(shards)), make([]int, len(shards))
	for _, key := range keys {
		i, size := key.ShardIndex(len(shards)), keySize(key.Encoded)
		if sizes[i] == 0 || sizes[i]+size <= shards[i].Group.MaxOperation() { // keys that do not fit stay queued
			batches[i], sizes[i] = append(batches[i], key.Encoded), sizes[i]+size
		}
	}
	shards = slices.DeleteFunc(slices.Clone(shards), func(s *Shard) bool {
		return !at.overlaps(s.position) || len(keys) > 0 && sizes[s.index] == 0
	})
	results := panics.ForEach(shards, func(_ int, s *Shard) error {
		kind := command.Delete
		if len(keys) == 0 {
			kind = command.Clear
		}
		_, err := s.submitDeclared(ctx, sizes[s.index], func(dst []byte, timeout uint64) []byte {
			if kind == command.Clear {
				return command.AppendClear(dst, timeout, m.Target)
			}
			return command.AppendDelete(dst, timeout, m.Target, batches[s.index])
		})
		if err == nil {
			s.count(kind, nil)
		}
		return err
	})
	for i, s := range shards {
		if results[i] == nil {
			removed = append(removed, batches[s.index]...)
		}
	}
	return removed, errors.Join(results...)
}

// finishAttempt records the result of an attempt, and reports whether the queue needs another.
func (q *removalQueue) finishAttempt(round uint64, start time.Time, err error) (more bool) {
	s, unreported := q.store, false
	q.update(func() {
		switch {
		case err == nil && q.clearRound == 0:
			q.appliedRound, q.oldestAt = round, start
		case errors.Is(err, errs.ErrMapMismatch) || errors.Is(err, errs.ErrInvalid):
			q.err, unreported = err, q.waiters == 0
			q.setClear(0)
			q.dropKeys()
		case errors.Is(err, errs.ErrTooLarge): // a member with a smaller memory budget joined
			q.collapse()
		case err != nil:
			q.failing = true
		}
		if more = q.clearRound != 0 || len(q.keys) > 0; !more {
			q.appliedRound = q.round
			s.invalidations.retire(q)
		} else if s.closing.Err() != nil || s.node.Failure() != nil {
			q.stopped, more = true, false // the removals stay queued, so that Close can report them as lost
		}
		q.progress.Broadcast()
	})
	if errors.Is(err, errs.ErrTooLarge) {
		s.warnOverflow([]remover{q.remover})
	}
	if unreported {
		s.logDropped(q.remover, err)
	}
	return more
}

func (s *Store) logDropped(r remover, err error) {
	if key, value := r.logField(); s.LogLimiter.Allow("invalidate\n" + key + value) {
		s.Log.Error("dropped invalidations because the cluster rejected them",
			"event", "invalidations_dropped", key, value, "error", err)
	}
}

// retire removes an empty queue. The caller holds both mutexes.
func (all *invalidations) retire(q *removalQueue) {
	p := q.set()
	p.queues = slices.DeleteFunc(p.queues, func(other *removalQueue) bool { return other == q })
	p.active.Store(len(p.queues) > 0)
	if delete(all.queues, q); len(all.queues) == 0 && all.drained != nil {
		close(all.drained)
	}
}

// PendingInvalidations returns the number of this node's invalidations that it has not yet seen applied,
// and the age of the oldest.
func (s *Store) PendingInvalidations() (n int, age time.Duration) {
	s.invalidations.mu.Lock()
	defer s.invalidations.mu.Unlock()
	tags := 0 // counted separately, because each tag is queued once per Raft group
	for q := range s.invalidations.queues {
		if age = max(age, time.Since(q.oldestAt)); q.set() == &s.tags.pending {
			tags = max(tags, len(q.keys)+q.replacedByClear)
		} else {
			n += len(q.keys) + q.replacedByClear
		}
	}
	return n + tags, age
}

// close makes further invalidations fail, and returns a channel that is closed when no removal is pending.
func (all *invalidations) close() <-chan struct{} {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.drained = make(chan struct{}); len(all.queues) == 0 {
		close(all.drained)
	}
	return all.drained
}

// FlushInvalidations makes Invalidate fail from now on, and waits until the pending removals are
// applied, for at most the cache's timeout. Only the first call waits; the others return its result.
func (s *Store) FlushInvalidations(ctx context.Context) error {
	s.flushOnce.Do(func() {
		ctx, cancel := context.WithTimeout(ctx, s.Config.Timeout)
		defer cancel()
		select {
		case <-s.invalidations.close():
		case <-ctx.Done():
		case <-s.node.Context().Done():
		}
		if n, _ := s.PendingInvalidations(); n > 0 {
			s.flushErr = fmt.Errorf("%d invalidations are lost, so other nodes may serve stale values: %w", n,
				cmp.Or(s.node.Failure(), errs.WithContext(ctx, errs.ErrTimeout)))
		}
	})
	return s.flushErr
}
