package invalidation

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/telemetry/loglimit"
)

// Config holds what a [Manager] depends on.
type Config struct {
	Node       Node
	Memory     Memory
	Goroutines *panics.Group   // runs the queues; must stay open until Flush has returned
	Closing    context.Context // stops the queues
	Timeout    time.Duration   // the longest timeout of an attempt, and how long Flush waits
	Log        hclog.Logger
	LogLimiter *loglimit.Limiter
}

// Node is the node that applies the removals.
type Node interface {
	// Context returns a context that is canceled if the node fails.
	Context() context.Context
	// Failure returns nil unless the node has failed.
	Failure() error
}

// Memory is the account of the failing queues, whose last attempt failed.
type Memory interface {
	// Limit returns the number of bytes that they may hold. Call [Manager.Shrink] after it has been lowered.
	Limit() int64
	// Reserve adds bytes, which may be negative, to the account.
	Reserve(bytes int64)
}

// A Manager owns the queues of all sets of a node.
type Manager struct {
	cfg Config

	mu            sync.Mutex
	queues        map[*Queue]struct{}
	reservedBytes atomic.Int64  // bytes held by the queues whose last attempt failed; written with mu held
	drained       chan struct{} // nil until the cache closes; closed when no queue is left

	flushOnce sync.Once
	flushErr  error
}

// NewManager returns a manager without queues.
func NewManager(cfg Config) *Manager {
	return &Manager{cfg: cfg, queues: make(map[*Queue]struct{})}
}

// Add queues the removal of the keys in batches[i] from shard i, and hides them until then. The caller must await
// all returned tickets.
func (m *Manager) Add(r Remover, batches [][]Key) (tickets []Ticket, err error) {
	outages := make([]bool, len(batches)) // computed before locking, because the state machine may wait for the mutex
	for i, keys := range batches {
		outages[i] = len(keys) > 0 && r.Outage(Position{i, len(batches)}) != 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.drained != nil {
		return nil, errs.ErrClosed
	}
	failing := false
	for i, keys := range batches {
		if len(keys) > 0 {
			t, isFailing := m.enqueue(r, Position{i, len(batches)}, keys, outages[i])
			tickets = append(tickets, t)
			failing = failing || isFailing
		}
	}
	if failing {
		m.warnOverflow(m.enforceMemoryLimit())
	}
	return tickets, nil
}

// Requeue lets [Remover.Remove] pass keys on to the queues of other shards. If keys is empty, it queues a Clear.
//
// Unlike Add, it works during Flush, which is still waiting for the caller's queue to drain.
func (m *Manager) Requeue(r Remover, shards []Position, keys []Key) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, at := range shards {
		t, _ := m.enqueue(r, at, keys, false)
		t.abandon(len(keys) == 0)
	}
}

// enqueue adds keys to the queue of a shard, which it starts if necessary. The caller holds mu.
func (m *Manager) enqueue(r Remover, at Position, keys []Key, outage bool) (t Ticket, failing bool) {
	s := r.Set()
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.IndexFunc(s.queues, func(q *Queue) bool { return q.at == at && q.remover.SharesQueue(r) })
	if i < 0 {
		q := &Queue{manager: m, remover: r, set: s, at: at, keys: make(map[string]pendingKey, len(keys)),
			oldestAt: time.Now(), round: 1}
		i = len(s.queues)
		s.queues = append(s.queues, q)
		m.queues[q] = struct{}{}
		s.active.Store(true)
		m.cfg.Goroutines.Go(q.run) // cannot fail, because Flush comes before the group is closed
	}
	q := s.queues[i]
	q.failing = q.failing || outage
	for _, key := range keys {
		q.add(key)
	}
	q.waiters++
	return Ticket{queue: q, round: q.round, countedAsWaiter: true}, q.failing
}

// update calls f, which changes q, with both mutexes held.
func (m *Manager) update(q *Queue, f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	wasFailing := q.failing
	func() {
		q.set.mu.Lock()
		defer q.set.mu.Unlock()
		f()
	}()
	if wasFailing || q.failing {
		m.warnOverflow(m.enforceMemoryLimit())
	}
}

// retire removes an empty queue. The caller holds both mutexes.
func (m *Manager) retire(q *Queue) {
	s := q.set
	s.queues = slices.DeleteFunc(s.queues, func(other *Queue) bool { return other == q })
	s.active.Store(len(s.queues) > 0)
	delete(m.queues, q)
	if len(m.queues) == 0 && m.drained != nil {
		close(m.drained)
	}
}

// isStopped reports whether the queues must make no more attempts.
func (m *Manager) isStopped() bool { return m.cfg.Closing.Err() != nil || m.cfg.Node.Failure() != nil }

// Shrink enforces the memory limit after it may have been lowered.
func (m *Manager) Shrink() {
	if m.reservedBytes.Load() <= m.cfg.Memory.Limit() {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.warnOverflow(m.enforceMemoryLimit())
}

// enforceMemoryLimit keeps the memory of failing queues, whose last attempt failed, within its limit. Starting
// with the largest Set, it replaces the keys of such queues with a Clear until the rest fit. It
// returns the removers of the affected sets. The caller holds mu.
func (m *Manager) enforceMemoryLimit() (overflowed []Remover) {
	sizes := make(map[*Set]int64)
	var total int64
	for q := range m.queues {
		if q.failing { // failing and bytes change only while both mutexes are held
			sizes[q.set] += q.bytes
			total += q.bytes
		}
	}
	for limit := m.cfg.Memory.Limit(); total > limit; {
		var largest *Set
		for s, size := range sizes {
			if size > sizes[largest] {
				largest = s
			}
		}
		total -= sizes[largest]
		delete(sizes, largest)
		overflowed = append(overflowed, largest.collapse())
	}
	previous := m.reservedBytes.Swap(total)
	m.cfg.Memory.Reserve(total - previous)
	return overflowed
}

func (m *Manager) warnOverflow(overflowed []Remover) {
	for _, r := range overflowed {
		key, value := r.LogField()
		if m.cfg.LogLimiter.Allow("overflow\n" + key + value) {
			m.cfg.Log.Warn("too many pending invalidations; invalidating all potentially affected entries",
				"event", "invalidations_overflowed", key, value)
		}
	}
}

func (m *Manager) logDropped(r Remover, err error) {
	key, value := r.LogField()
	if m.cfg.LogLimiter.Allow("invalidate\n" + key + value) {
		m.cfg.Log.Error("dropped invalidations because the cluster rejected them",
			"event", "invalidations_dropped", key, value, "error", err)
	}
}

// Pending returns the number of this node's invalidations that it has not yet seen applied, and the age of the
// oldest.
func (m *Manager) Pending() (n int, age time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	inAllShards := 0 // counted separately, because each is queued once per shard
	for q := range m.queues {
		age = max(age, time.Since(q.oldestAt))
		count := len(q.keys) + q.replacedByClear
		if q.set.AllShards {
			inAllShards = max(inAllShards, count)
		} else {
			n += count
		}
	}
	return n + inAllShards, age
}

// Flush makes Add fail from now on, and waits until the pending removals are applied, for at most
// [Config.Timeout]. Only the first call waits; the others return its result.
func (m *Manager) Flush(ctx context.Context) error {
	m.flushOnce.Do(func() {
		ctx, cancel := context.WithTimeout(ctx, m.cfg.Timeout)
		defer cancel()
		select {
		case <-m.close():
		case <-ctx.Done():
		case <-m.cfg.Node.Context().Done():
		}
		if n, _ := m.Pending(); n > 0 {
			m.flushErr = fmt.Errorf("%d invalidations are lost, so other nodes may serve stale values: %w", n,
				cmp.Or(m.cfg.Node.Failure(), errs.WithContext(ctx, errs.ErrTimeout)))
		}
	})
	return m.flushErr
}

// close makes further invalidations fail, and returns a channel that is closed when no removal is pending.
func (m *Manager) close() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.drained = make(chan struct{})
	if len(m.queues) == 0 {
		close(m.drained)
	}
	return m.drained
}
