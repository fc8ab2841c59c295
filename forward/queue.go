package forward

import (
	"context"
	"math"
	"slices"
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
	// A batch accepts no more operations once it reaches maxBatchBytes or maxBatchOps.
	maxBatchBytes = 128 << 10
	maxBatchOps   = 4096
	// maxInFlight is the maximum number of batches in flight to the leader. It is above 1 so that the
	// leader already has the next batch when it finishes replicating one. The limit also keeps the range of
	// sequence numbers in use far below command.MaxWindow. Optional batches do not count, because the leader
	// may hold them back.
	maxInFlight = 4
	// maxQueueBytes bounds the size of the queued operations, which pile up mostly while there is no
	// leader. Additional callers block before their operation is encoded.
	maxQueueBytes = 64 << 20
	// Operations of at least minLargeBytes also share maxLargeBytes. Queuing more of them than can be in flight would
	// only copy them early, and delay the small ones. Each counts as at most maxLargeWeight, so that they overlap.
	minLargeBytes  = 16 << 10
	maxLargeWeight = 1 << 20
	maxLargeBytes  = maxInFlight * maxLargeWeight
	// manyReaders is the number of readers of one barrier from which the next barrier waits for them.
	manyReaders = 8
)

// Config configures a [Queue].
type Config struct {
	// Clock tracks the cluster time.
	Clock *clock.Clock
	// Timeout applies to calls whose context has no deadline.
	Timeout time.Duration
	// MaxEntrySize returns the maximum size of a log entry in bytes. If it is nil, there is no limit.
	MaxEntrySize func() int64
	// OnRemoteApply is called with the log index at which another node applied one of the queue's batches. It
	// may be nil if this node applies all of them itself.
	OnRemoteApply func(index uint64)
	// NoQuorum, if not nil, returns the reason why calls should fail instead of waiting for a leader, or nil if they
	// should wait. It must not block or use the queue.
	NoQuorum func() error
	// Metrics, if not nil, records the latency of operations.
	Metrics *metrics.Node
	// Fail is called to stop the node after a panic.
	Fail func(error)
}

// A Queue batches the operations submitted on this node and tracks them until they complete. It
// keeps each batch until the batch is applied or all of its callers have given up. It is safe for
// concurrent use.
type Queue struct {
	cfg         Config
	wake        chan struct{} // signaled when the sender has work
	queueBytes  *semaphore.Weighted
	largeBytes  *semaphore.Weighted
	numBlocked  atomic.Int64 // the calls that wait for either
	leaderKnown atomic.Bool

	mu          sync.Mutex            // guards the fields below, and every queued batch
	batches     []*batch              // in sequence order; see openBatch
	nextSeq     uint64                // the next sequence number
	epoch       uint64                // incremented by Restart and Close
	closeErr    atomic.Pointer[error] // the error passed to Close; nil while open
	freeBuffers []buffers             // recycled from applied batches
	gatherer    gatherer

	failFastCancels map[context.Context]context.CancelCauseFunc // contexts that Interrupt cancels; see UntilQuorumLost

	sweeper *time.Timer // runs sweep, which wakes the callers that have timed out
	sweepAt time.Time   // when sweeper fires; zero if it is stopped
}

// NewQueue returns an empty Queue.
func NewQueue(cfg Config) *Queue {
	if cfg.MaxEntrySize == nil {
		cfg.MaxEntrySize = func() int64 { return math.MaxInt64 }
	}
	q := &Queue{
		cfg:             cfg,
		wake:            make(chan struct{}, 1),
		queueBytes:      semaphore.NewWeighted(maxQueueBytes),
		largeBytes:      semaphore.NewWeighted(maxLargeBytes),
		nextSeq:         1,
		failFastCancels: make(map[context.Context]context.CancelCauseFunc),
	}
	q.sweeper = panics.AfterFunc(cfg.Fail, time.Hour, q.sweep)
	q.sweeper.Stop()
	return q
}

// ClockKnown tells the queue that its clock has received its first timestamp, so that batches can be sent. Without this
// call, the sender finds out by polling. It does not block.
func (q *Queue) ClockKnown() { wait.Notify(q.wake) }

// add appends an operation of about size bytes to the open batch. It returns the batch, the operation's
// index in it, and a channel that is closed when the caller must check the batch.
//
// A large or constrained operation gets a batch of its own, so that the leader can reject it alone, for
// example if a member with a smaller memory budget has just joined.
func (q *Queue) add(d deadline, size int, encode Encode, c constraints) (*batch, int, <-chan struct{}, error) {
	optional := isOptional(d.ctx)
	q.mu.Lock()
	defer q.mu.Unlock()
	if err := q.Err(); err != nil {
		return nil, 0, nil, err
	}
	maxBytes := int(min(maxBatchBytes, q.cfg.MaxEntrySize()/2))
	b, later := q.openBatch(optional)
	overflows := optional && b != nil && len(b.ops)+size > command.OptionalBatchSize
	needsOwnBatch := size >= maxBytes || c != constraints{}
	if b != nil && (needsOwnBatch || overflows) {
		b.sealed = true
		b = nil
	}
	if b == nil {
		b = q.newBatch(d.start)
		b.optional = optional
		later = nil
		q.batches = append(q.batches, b)
		// One signal per batch is enough. If the sender cannot send the batch yet, for example because
		// there is no leader, it is woken again when that changes.
		wait.Notify(q.wake)
	} else if b.hasOnlyBarrier() {
		wait.Notify(q.wake) // nextBatch may have been delaying the batch until more readers joined
	}
	before := len(b.ops)
	b.ops = encode(b.ops, b.timeout(d.start, d.expiry.Sub(d.start)))
	if command.Kind(b.ops[before]) == command.Barrier {
		b.barrierIndex = len(b.opEnds)
	}
	b.opEnds = append(b.opEnds, len(b.ops))
	b.waiters++
	for _, unsent := range later {
		unsent.first++
	}
	q.nextSeq++
	b.constraints = c
	b.sealed = len(b.ops) >= maxBytes || len(b.opEnds) >= maxBatchOps || c != constraints{}
	return b, len(b.opEnds) - 1, q.watch(b, d), nil
}

// openBatch returns the batch of the given class that still accepts operations, or nil, and the batches after it.
// Batches are sealed and sent in order, so those have never been sent, and their sequence numbers can still change.
func (q *Queue) openBatch(optional bool) (open *batch, later []*batch) {
	for i, b := range slices.Backward(q.batches) {
		if b.optional == optional && !b.sealed {
			return b, q.batches[i+1:]
		}
		if b.optional == optional || b.sendCount > 0 {
			break
		}
	}
	return nil, nil
}

// drop removes a batch from the queue.
func (q *Queue) drop(b *batch) {
	for i, other := range q.batches {
		if other == b {
			b.sealed = true
			b.cancelAttempt() // if this panics, the batch is still in the queue, and [Queue.Close] wakes its callers
			q.batches = append(q.batches[:i], q.batches[i+1:]...)
			return
		}
	}
}

// Applied delivers the results of the applied batch that starts at sequence number first. It copies
// results, so the caller may reuse the slice.
func (q *Queue) Applied(first uint64, results []command.Result, timestamp int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, b := range q.batches {
		if b.first == first {
			q.resolve(b, append([]command.Result(nil), results...), timestamp)
			q.recycle(b)
			return
		}
	}
}

// Withheld reports that the batch that starts at sequence number first was applied, but that this node is
// not yet allowed to return its results to the callers. If this node is the leader, no other response will
// come, so the queue resends the batch, as it does after [Responder.Lost].
func (q *Queue) Withheld(first uint64) {
	if c := q.sentLocally(first); c != nil {
		c.handleRejection(first, command.LeadershipLost)
	}
}

// sentLocally returns the connection on which the batch that starts at sequence number first is in flight,
// provided that its leader is this node. Otherwise it returns nil.
func (q *Queue) sentLocally(first uint64) *leaderConn {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, b := range q.batches {
		if b.first == first && b.inFlight != nil && b.inFlight.conn.stream == nil {
			return b.inFlight.conn
		}
	}
	return nil
}

// resolve delivers a batch's results to its callers. A caller may immediately read what it wrote, so
// resolve first advances the clock against which reads check expiry to the batch's timestamp.
func (q *Queue) resolve(b *batch, results []command.Result, timestamp int64) {
	q.cfg.Clock.ObserveOwnWrite(timestamp)
	b.results = results
	b.timestamp = timestamp
	q.recordLatency(b)
	q.gatherer.expect(b)
	q.drop(b)
	b.complete()
	// Wake the sender even if no batch is left. It then usually runs after the callers that have just been woken, and
	// takes their next writes together. If the first of those writes woke it, the scheduler would run it ahead of the
	// other callers, and nearly every write would take a log entry of its own.
	wait.Notify(q.wake)
}

// recordLatency records the latency of a batch's operations, excluding its barrier.
func (q *Queue) recordLatency(b *batch) {
	n := len(b.opEnds)
	if b.barrierIndex >= 0 {
		n--
	}
	switch {
	case q.cfg.Metrics == nil || n == 0:
	case b.inFlight != nil && b.inFlight.conn.stream == nil:
		q.cfg.Metrics.LeaderWrites.Add(time.Since(b.At), n)
	default:
		q.cfg.Metrics.FollowerWrites.Add(time.Since(b.At), n)
	}
}

// Waiting returns the number of calls that are waiting for an outcome.
func (q *Queue) Waiting() (n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, b := range q.batches {
		n += b.waiters
	}
	return n + int(q.numBlocked.Load())
}

// firstPending returns the lowest sequence number that a caller may still be waiting for.
func (q *Queue) firstPending() uint64 {
	if len(q.batches) == 0 {
		return q.nextSeq
	}
	return q.batches[0].first
}

func (q *Queue) newBatch(now time.Time) *batch {
	b := &batch{
		first:        q.nextSeq,
		At:           now,
		Elapsed:      q.cfg.Clock.Source.Elapsed(),
		barrierIndex: -1,
		woken:        make(chan struct{}),
	}
	if n := len(q.freeBuffers); n > 0 {
		b.ops = q.freeBuffers[n-1].ops
		b.opEnds = q.freeBuffers[n-1].ends
		q.freeBuffers[n-1] = buffers{}
		q.freeBuffers = q.freeBuffers[:n-1]
	}
	return b
}

// recycle saves an applied batch's buffers for reuse. It skips a batch that was sent more than once,
// because a duplicate may still be queued in the local proposer.
func (q *Queue) recycle(b *batch) {
	if b.sendCount == 1 && len(q.freeBuffers) <= maxInFlight && cap(b.ops) <= 2*maxBatchBytes {
		q.freeBuffers = append(q.freeBuffers, buffers{b.ops[:0], b.opEnds[:0]})
	}
	b.ops = nil
	b.opEnds = nil
}

// watch returns the channel that wakes a caller of b, and arranges for it to be closed when the caller
// times out. q.mu must be held.
func (q *Queue) watch(b *batch, d deadline) <-chan struct{} {
	if q.FailFast(d.ctx) != nil { // Interrupt may have run before the caller joined b
		woken := make(chan struct{})
		close(woken)
		return woken
	}
	if !d.fromContext && (b.earliestTimeout.IsZero() || d.expiry.Before(b.earliestTimeout)) {
		b.earliestTimeout = d.expiry
		if q.sweepAt.IsZero() || b.earliestTimeout.Before(q.sweepAt) {
			q.sweepAt = b.earliestTimeout
			q.sweeper.Reset(time.Until(b.earliestTimeout))
		}
	}
	return b.woken
}

// watchAgain is like watch, for a caller that was woken before its deadline. It acquires q.mu.
func (q *Queue) watchAgain(b *batch, d deadline) <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	if b.done.Load() {
		return b.woken
	}
	return q.watch(b, d)
}

// sweep wakes the callers of every batch in which some caller has timed out. It runs about once per
// timeout.
func (q *Queue) sweep() {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	next := time.Time{}
	for _, b := range q.batches {
		if !b.earliestTimeout.IsZero() && !b.earliestTimeout.After(now) {
			b.earliestTimeout = time.Time{}
			b.wake()
		}
		if !b.earliestTimeout.IsZero() && (next.IsZero() || b.earliestTimeout.Before(next)) {
			next = b.earliestTimeout
		}
	}
	q.sweepAt = next
	if !next.IsZero() {
		q.sweeper.Reset(time.Until(next))
	}
}
