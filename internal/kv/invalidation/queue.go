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
	"github.com/inelpandzic/imdgo/internal/telemetry/logqueue"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// A call enters the queue in chunks of at most chunkItems keys or tags, and about chunkBytes. Chunks are much smaller
// than a full batch, so that they can be merged into one that is mostly full.
const (
	chunkItems = 1024
	chunkBytes = 16 << 10
)

// Config holds what a [Queue] depends on.
type Config struct {
	Node       Node
	Cluster    Cluster
	Memory     Memory
	Sessions   func() Sessions // tells whether tagged entries may be impossible to reload
	Goroutines *panics.Group   // sends the removals; must stay open until Flush has returned
	Closing    context.Context // stops the sending
	Timeout    time.Duration   // the longest timeout of an attempt, and how long Flush waits
	Log        hclog.Logger
	LogLimiter *logqueue.Limiter
}

// Node is the node that applies the removals.
type Node interface {
	// Context returns a context that is canceled if the node fails.
	Context() context.Context
	// Failure returns nil unless the node has failed.
	Failure() error
}

// A Queue holds the pending invalidations of a node, as a list of batches in the order of their calls. Each Raft group
// works through its parts of the batches at its own pace; see [cursor]. A Queue is safe for concurrent use.
type Queue struct {
	cfg Config

	tags          Set                         // summarizes the pending tags
	applied       atomic.Pointer[appliedTags] // the tail of the list; written with mu held
	reservedBytes atomic.Int64                // the memory of the failing groups; written with mu held
	dropped       atomic.Uint64               // see Dropped; written with mu held
	drained       wait.Signal                 // broadcast when no batch is left

	mu           rwMutex // guards the fields below, the batches, the cursors, and the errors of tickets
	batches      []*batch
	cursors      []*cursor            // by slot
	sequence     uint64               // the number of the last call
	maxOperation int                  // [Cluster.MaxOperation] at the last call
	waiters      map[*Ticket]struct{} // the callers that would report a rejection
	refusesTags  bool                 // see overflow.go
	closed       bool

	flushOnce sync.Once
	flushErr  error
}

// NewQueue returns an empty queue.
func NewQueue(cfg Config) *Queue {
	q := &Queue{cfg: cfg, cursors: []*cursor{{}}, waiters: make(map[*Ticket]struct{})}
	q.applied.Store(new(appliedTags))
	return q
}

// AddKeys queues the removal of keys, and hides them until then. It copies the keys. The caller must await the ticket.
func (q *Queue) AddKeys(m Map, keys []Key) (*Ticket, error) {
	return q.add(m, func(s stamp) (batches []*batch) {
		for len(keys) > 0 {
			n := chunkLen(keys)
			b := q.newBatch()
			for _, key := range keys[:n] {
				b.part(q.slotOf(m, key.Route), s).list(m).addCopy(key)
			}
			batches = append(batches, b)
			keys = keys[n:]
		}
		return batches
	})
}

// chunkLen returns the number of keys in the first chunk, which is at least 1.
func chunkLen(keys []Key) int {
	bytes := 0
	for i, key := range keys {
		bytes += len(key.Encoded)
		if i == chunkItems || (i > 0 && bytes > chunkBytes) {
			return i
		}
	}
	return len(keys)
}

// AddAll is like [Queue.AddKeys], for all keys of a map.
func (q *Queue) AddAll(m Map) (*Ticket, error) {
	return q.add(m, func(s stamp) []*batch {
		b := q.newBatch()
		for _, c := range q.cursorsOf(m) {
			b.part(c.slot(), s).list(m).widen()
		}
		return []*batch{b}
	})
}

// AddTags is like [Queue.AddKeys], for the entries that carry one of the tags, which are hashes.
func (q *Queue) AddTags(tags []uint64) (*Ticket, error) {
	var chunks [][]uint64
	for chunk := range slices.Chunk(tags, chunkItems) {
		sorted := slices.Clone(chunk)
		slices.Sort(sorted)
		chunks = append(chunks, slices.Compact(sorted))
	}
	return q.add(Map{}, func(s stamp) (batches []*batch) {
		for _, chunk := range chunks {
			b := q.newBatch()
			b.tags.add(chunk)
			for slot := range b.parts {
				b.setScope(b.part(slot, s), listedTags)
			}
			batches = append(batches, b)
		}
		return batches
	})
}

// add queues the batches of one call, which build returns. m is the zero value for tags.
func (q *Queue) add(m Map, build func(stamp) []*batch) (*Ticket, error) {
	t := &Ticket{queue: q, m: m, followsPartitions: m == Map{} || m.Type.IsPartitioned()}
	if err := q.enqueue(t, q.cfg.Cluster.MaxOperation(), build); err != nil {
		return nil, err
	}
	var unreachable []*cursor
	for _, c := range t.cursors {
		if q.cfg.Cluster.Outage(c.Group) != 0 { // without the mutex, for which the state machine may wait
			unreachable = append(unreachable, c)
		}
	}
	if len(unreachable) > 0 {
		q.markFailing(unreachable)
	}
	return t, nil
}

// enqueue appends the batches that build returns, and fills in their ticket.
func (q *Queue) enqueue(t *Ticket, maxOperation int, build func(stamp) []*batch) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return errs.ErrClosed
	}
	if q.refusesTags {
		q.enforceMemoryLimit() // the node may have ruled out sessions since
	}
	if q.refusesTags && t.m == (Map{}) {
		q.dropped.Add(1) // so that GetOrLoad reloads the values, as after a crash
		return fmt.Errorf("%w: too many tags are pending; retry when the cluster is available", errs.ErrFull)
	}
	q.followPartitions()
	q.maxOperation = maxOperation
	q.sequence++
	added := build(stamp{first: q.sequence, last: q.sequence, since: time.Now()})
	for slot, c := range q.cursors {
		if slices.ContainsFunc(added, func(b *batch) bool { return b.parts[slot] != nil }) {
			t.cursors = append(t.cursors, c)
			q.wake(c)
		}
	}
	t.sequence = q.sequence
	t.partitions = q.partitions()
	q.waiters[t] = struct{}{}

	tail := max(len(q.batches)-1, 0)
	q.batches = append(q.batches, added...)
	q.compact(tail)
	q.enforceMemoryLimit()
	return nil
}

func (q *Queue) newBatch() *batch {
	return &batch{parts: make([]*part, len(q.cursors)), tags: tagList{set: &q.tags}}
}

// compact drops the empty batches from index i on, and merges the neighbors that allow it. The caller holds mu.
func (q *Queue) compact(i int) {
	limit := q.batchSize()
	kept := q.batches[:i]
	for _, b := range q.batches[i:] {
		switch {
		case b.isEmpty():
		case len(kept) > 0 && kept[len(kept)-1].canMerge(b, limit):
			kept[len(kept)-1].merge(b)
		default:
			kept = append(kept, b)
		}
	}
	clear(q.batches[len(kept):])
	q.batches = kept
	if len(kept) == 0 {
		q.drained.Broadcast()
	}
}

// Pending returns the number of this node's invalidations that it has not yet seen applied, and the age of the
// oldest. A tag counts once for all groups, and so does a whole map. A repeat counts again only if its batch does not
// follow that of the original.
func (q *Queue) Pending() (n int, age time.Duration) {
	lock := q.mu.RLock()
	defer lock.Unlock()
	var previousTags []uint64
	previous := make([]*part, len(q.cursors))
	wholeMaps := make(map[Map]bool)
	for _, b := range q.batches {
		n += b.tags.replaced + b.tags.countNotIn(previousTags)
		if len(b.tags.hashes) > 0 {
			previousTags = b.tags.hashes
		}
		for slot, p := range b.parts {
			if p == nil {
				continue
			}
			age = max(age, time.Since(p.since))
			for _, l := range p.lists {
				n += l.replaced + l.countNotIn(previous[slot].find(l.m))
				if l.all && l.replaced == 0 {
					wholeMaps[l.m] = true
				}
			}
			previous[slot] = p
		}
	}
	return n + len(wholeMaps), age
}

// Dropped returns how often invalidations were dropped or refused, in a way that their caller cannot repair.
func (q *Queue) Dropped() uint64 { return q.dropped.Load() }

// Flush makes further invalidations fail, and waits until the pending removals are applied, for at most
// [Config.Timeout]. Only the first call waits; the others return its result.
func (q *Queue) Flush(ctx context.Context) error {
	q.flushOnce.Do(func() {
		ctx, cancel := context.WithTimeout(ctx, q.cfg.Timeout)
		defer cancel()
		select {
		case <-q.close():
		case <-ctx.Done():
		case <-q.cfg.Node.Context().Done():
		}
		if n, _ := q.Pending(); n > 0 {
			q.flushErr = fmt.Errorf("%d invalidations are lost, so other nodes may serve stale values: %w", n,
				cmp.Or(q.cfg.Node.Failure(), errs.WithCause(errs.ErrTimeout, context.Cause(ctx))))
		}
	})
	return q.flushErr
}

// IsClosed reports whether [Queue.Flush] has been called.
func (q *Queue) IsClosed() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.closed
}

// close makes further invalidations fail, and returns a channel that is closed when no removal is pending.
func (q *Queue) close() <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	drained := q.drained.Next()
	q.compact(0)
	return drained
}
