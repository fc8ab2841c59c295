package forward

import (
	"context"
	"math"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// maxBatchBytes and maxBatchOps are the sizes from which on a batch takes no more
	// operations.
	maxBatchBytes = 128 << 10
	maxBatchOps   = 4096
	// maxInFlight is the number of batches that a leader may have at once. While one batch is
	// being replicated, the next one must already be with the leader. The number also keeps
	// the sequences in use far below command.MaxWindow.
	maxInFlight = 4
	// maxQueueBytes bounds the operations that wait, mostly while there is no leader. Further
	// callers wait before their operation is encoded.
	maxQueueBytes = 64 << 20
	// If at least minGather callers wait for one outcome, or have just got it, the next batch waits
	// for them. maxGatherYields bounds the wait in Gather.
	minGather       = 8
	maxGatherYields = 16
)

// A Queue batches the operations submitted on this node and tracks them until they complete. It
// keeps each batch until the batch is applied or all of its callers have given up. It is safe for
// concurrent use.
type Queue struct {
	// Saw is called with the log index at which another node applied one of the queue's batches. It
	// may be nil if this node applies all of them itself.
	Saw func(index uint64)
	// Measure, if not nil, records the latency of operations.
	Measure *metrics.Node
	// Fail is called to stop the node after a panic.
	Fail func(error)
	// QuorumLost, if not nil, reports whether calls fail fast. It must not block or use the queue.
	QuorumLost func() bool

	clock       *clock.Clock
	wake        chan struct{} // has a token when the sender has something to do
	space       *semaphore.Weighted
	timeout     time.Duration
	maxEntry    func() int64 // the maximum size of a log entry
	leaderKnown atomic.Bool
	returning   atomic.Int64 // callers that have just got an outcome, and may call again at once

	mu     sync.Mutex // guards all below, and every batch in the queue
	queue  []*batch   // by sequence; only the last one takes operations
	next   uint64     // the next sequence
	epoch  uint64     // the number of incarnations that have ended
	closed error      // why the queue takes nothing any more; nil: it does
	free   []buffers  // of batches that have been applied

	waits map[context.Context]context.CancelCauseFunc // see UntilQuorumLost

	sweeper *time.Timer // runs sweep
	sweepAt time.Time   // when it does; zero: not at all
}

// NewQueue returns an empty Queue. The timeout applies to calls whose context has no deadline. The
// maxEntry function returns the maximum size of a log entry in bytes; if it is nil, there is no
// limit.
func NewQueue(clock *clock.Clock, timeout time.Duration, maxEntry func() int64) *Queue {
	if maxEntry == nil {
		maxEntry = func() int64 { return math.MaxInt64 }
	}
	q := &Queue{
		clock:    clock,
		wake:     make(chan struct{}, 1),
		space:    semaphore.NewWeighted(maxQueueBytes),
		timeout:  timeout,
		maxEntry: maxEntry,
		next:     1,
		waits:    make(map[context.Context]context.CancelCauseFunc),
	}
	if clock.Began == nil { // else the sender notices by itself
		clock.Began = func() { wait.Notify(q.wake) }
	}
	q.sweeper = panics.AfterFunc(func(err error) { q.Fail(err) }, time.Hour, q.sweep)
	q.sweeper.Stop()
	return q
}

// add puts an operation of about size bytes into the open batch. It returns the batch, the
// place of the operation in it, and a channel that is closed when the caller has to look at
// the batch.
//
// A large operation has a batch of its own. So the leader can refuse the operation, and no other
// one, if a member with a smaller memory budget has joined meanwhile. The same holds for an
// operation with terms.
func (q *Queue) add(d deadline, size int, encode Encode, t terms) (*batch, int, <-chan struct{}, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed != nil {
		return nil, 0, nil, q.closed
	}
	maxBytes := int(min(maxBatchBytes, q.maxEntry()/2))
	b := q.openBatch()
	if b != nil && (size >= maxBytes || t != terms{}) {
		b.sealed, b = true, nil
	}
	if b == nil {
		b = q.newBatch(d.began)
		q.queue = append(q.queue, b)
		// Once is enough: whatever keeps the sender from sending the batch wakes the sender
		// when it is over.
		wait.Notify(q.wake)
	} else if b.hasOnlyMarker() {
		wait.Notify(q.wake) // nextBatch may have held the batch back for more readers
	}
	before := len(b.ops)
	b.ops = encode(b.ops, b.timeout(d.began, d.until.Sub(d.began)))
	if command.Kind(b.ops[before]) == command.Barrier {
		b.marker = len(b.ends)
	}
	b.ends = append(b.ends, len(b.ops))
	b.waiting++
	q.next++
	q.returned()
	b.terms = t
	b.sealed = len(b.ops) >= maxBytes || len(b.ends) >= maxBatchOps || t != terms{}
	return b, len(b.ends) - 1, q.watch(b, d), nil
}

// Gather yields briefly so that callers that have just received an outcome can add their next
// operation to the batch that is about to be sent or proposed. It takes at most a few microseconds
// and reports whether it waited.
//
// Without it, concurrent callers split into two groups, each of which waits while the other's batch
// is replicated. With 64 callers, that lowers throughput from 195,000 to 160,000 writes per second.
func (q *Queue) Gather() (waited bool) {
	for i := 0; i < maxGatherYields && q.returning.Load() > 0; i++ {
		runtime.Gosched()
		waited = true
	}
	if waited {
		q.returning.Store(0)
	}
	return waited
}

// Crowded reports whether many callers have just received an outcome and are likely to submit again
// immediately.
func (q *Queue) Crowded() bool { return q.returning.Load() > 0 }

// returned counts a caller that has joined a batch. The caller holds the queue's mutex.
func (q *Queue) returned() {
	if q.returning.Load() > 0 {
		q.returning.Add(-1)
	}
}

// openBatch returns the batch that takes operations, or nil.
func (q *Queue) openBatch() *batch {
	if n := len(q.queue); n > 0 && !q.queue[n-1].sealed {
		return q.queue[n-1]
	}
	return nil
}

// drop removes a batch from the queue.
func (q *Queue) drop(b *batch) {
	for i, other := range q.queue {
		if other == b {
			b.sealed = true
			b.forget() // if this panics, the batch is still in the queue, and [Queue.Close] wakes its callers
			q.queue = append(q.queue[:i], q.queue[i+1:]...)
			return
		}
	}
}

// Applied delivers the results of the applied batch that starts at sequence number first. It copies
// results, so the caller may reuse the slice.
func (q *Queue) Applied(first uint64, results []command.Result, stamp int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, b := range q.queue {
		if b.first == first {
			q.resolve(b, append([]command.Result(nil), results...), stamp)
			q.recycle(b)
			return
		}
	}
}

// Withheld reports that the batch that starts at sequence number first was applied, but that this node
// may not acknowledge it yet. If this node is the leader, no other response will come, so the queue
// resends the batch, as it does after [Answers.Lost].
func (q *Queue) Withheld(first uint64) {
	if c := q.sentLocally(first); c != nil {
		c.refused(first, command.Lost)
	}
}

// sentLocally returns the connection that carries a batch if it leads to this node, and nil otherwise.
func (q *Queue) sentLocally(first uint64) *leaderConn {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, b := range q.queue {
		if b.first == first && b.sentBy != nil && b.sentBy.to.stream == nil {
			return b.sentBy.to
		}
	}
	return nil
}

// resolve hands the results of a batch to its callers. They may read at once what they have
// written. So the clock by which reads are judged is set first.
func (q *Queue) resolve(b *batch, results []command.Result, stamp int64) {
	q.clock.AdoptOwn(stamp)
	b.results, b.stamp = results, stamp
	q.measure(b)
	if b.waiting >= minGather {
		q.returning.Store(int64(b.waiting))
	}
	q.drop(b)
	b.decide()
	wait.Notify(q.wake)
}

// measure counts how long the operations of a batch have taken, apart from the marker of readers.
func (q *Queue) measure(b *batch) {
	n := len(b.ends)
	if b.marker >= 0 {
		n--
	}
	switch {
	case q.Measure == nil || n == 0:
	case b.sentBy != nil && b.sentBy.to.stream == nil:
		q.Measure.Leading.Add(time.Since(b.At), n)
	default:
		q.Measure.Following.Add(time.Since(b.At), n)
	}
}

// Waiting returns the number of calls that are waiting for an outcome.
func (q *Queue) Waiting() (n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, b := range q.queue {
		n += b.waiting
	}
	return n
}

// firstPending returns the lowest sequence for which a caller may still wait.
func (q *Queue) firstPending() uint64 {
	if len(q.queue) == 0 {
		return q.next
	}
	return q.queue[0].first
}

func (q *Queue) newBatch(now time.Time) *batch {
	b := &batch{
		first:  q.next,
		start:  start{Moment: Moment{At: now, Elapsed: q.clock.Source.Elapsed()}},
		marker: -1,
		woken:  make(chan struct{}),
	}
	if n := len(q.free); n > 0 {
		b.ops, b.ends = q.free[n-1].ops, q.free[n-1].ends
		q.free[n-1] = buffers{}
		q.free = q.free[:n-1]
	}
	return b
}

// recycle keeps the buffers of an applied batch for another one. If the batch was sent more than
// once, a copy may still be in the queue of a leader on this node.
func (q *Queue) recycle(b *batch) {
	if b.sends == 1 && len(q.free) <= maxInFlight && cap(b.ops) <= 2*maxBatchBytes {
		q.free = append(q.free, buffers{b.ops[:0], b.ends[:0]})
	}
	b.ops, b.ends = nil, nil
}

// watch returns the channel that wakes a caller of a batch, and has the caller woken when its
// time is up. The caller holds the queue's mutex.
func (q *Queue) watch(b *batch, d deadline) <-chan struct{} {
	if q.FailFast(d.ctx) != nil { // the caller may have missed Interrupt
		woken := make(chan struct{})
		close(woken)
		return woken
	}
	if !d.own && (b.dueAt.IsZero() || d.until.Before(b.dueAt)) {
		b.dueAt = d.until
		if q.sweepAt.IsZero() || b.dueAt.Before(q.sweepAt) {
			q.sweepAt = b.dueAt
			q.sweeper.Reset(time.Until(b.dueAt))
		}
	}
	return b.woken
}

// watchAgain is watch for a caller that was woken and has time left.
func (q *Queue) watchAgain(b *batch, d deadline) <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	if b.decided.Load() {
		return b.woken
	}
	return q.watch(b, d)
}

// sweep wakes all callers of each batch in which a caller's time is up. It runs about once per
// timeout.
func (q *Queue) sweep() {
	q.mu.Lock()
	defer q.mu.Unlock()
	now, next := time.Now(), time.Time{}
	for _, b := range q.queue {
		if !b.dueAt.IsZero() && !b.dueAt.After(now) {
			b.dueAt = time.Time{}
			b.wake()
		}
		if !b.dueAt.IsZero() && (next.IsZero() || b.dueAt.Before(next)) {
			next = b.dueAt
		}
	}
	if q.sweepAt = next; !next.IsZero() {
		q.sweeper.Reset(time.Until(next))
	}
}
