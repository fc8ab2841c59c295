package node

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// readIndexTimeout bounds one read index request.
	readIndexTimeout = time.Second
	// readIndexRetryInterval is the delay after a failed request.
	readIndexRetryInterval = 10 * time.Millisecond
	// maxReadIndexReaders is the number of concurrent readers above which a node without a data directory
	// switches from read indexes to barriers. A barrier is an empty write that goes through the log. A read
	// index takes only 60% as long, but with many readers it is cheaper to share one barrier in the write
	// queue. A node with a data directory always uses a read index.
	maxReadIndexReaders = 4
	// barrierFallbackTimeout is how long a node without a data directory waits for a read index. It then
	// falls back to a barrier, which is retried across leader changes like any other write.
	barrierFallbackTimeout = 50 * time.Millisecond
)

// readIndexBatcher lets concurrent linearizable reads share a read index request.
type readIndexBatcher struct {
	wake    chan struct{} // signaled when a request is ready to be sent
	waiting atomic.Int32  // number of linearizable reads in progress

	mu   sync.Mutex        // guards next
	next *readIndexRequest // the unsent request that new reads join, or nil
}

// A readIndexRequest serves all reads that started before it was sent.
type readIndexRequest struct {
	start     forward.Moment     // when the request was created
	done      chan struct{}      // closed when the fields below are set
	member    *membership.Member // the member that sent the request; nil if there was none
	readIndex group.ReadIndex
	err       error
}

// join returns the next request to be sent, and creates it if necessary. A read must not use a request that
// was sent before the read started.
func (b *readIndexBatcher) join(c clock.Source) *readIndexRequest {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.next == nil {
		b.next = &readIndexRequest{start: currentMoment(c), done: make(chan struct{})}
		wait.Notify(b.wake)
	}
	return b.next
}

// take removes and returns the unsent request, or nil if there is none.
func (b *readIndexBatcher) take() *readIndexRequest {
	b.mu.Lock()
	defer b.mu.Unlock()
	req := b.next
	b.next = nil
	return req
}

// readIndexLoop sends read index requests one at a time. Reads that arrive while one is in flight join the
// next.
func (r *Reads) readIndexLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.batcher.wake:
		}
		req := r.batcher.take()
		if req == nil {
			continue
		}
		req.member = r.member.Load()
		if req.member != nil {
			reqCtx, cancel := context.WithTimeout(ctx, readIndexTimeout)
			req.readIndex, req.err = req.member.ReadIndex(reqCtx)
			cancel()
		}
		close(req.done)
	}
}

// retryReadIndex calls awaitReadIndex until it succeeds or times out. It returns the cluster time that the
// leader sent with the read index, and the local moment at which the read index was requested.
func (r *Reads) retryReadIndex(ctx context.Context) (int64, forward.Moment, error) {
	ctx, cancel := r.metadata.Writes.WithTimeout(ctx)
	defer cancel()
	ctx, stop := r.metadata.Writes.UntilQuorumLost(ctx)
	defer stop()
	for ctx.Err() == nil && r.metadata.Writes.Err() == nil {
		if req := r.awaitReadIndex(ctx); req != nil {
			return req.readIndex.Time, req.start, nil
		}
		wait.Sleep(ctx, readIndexRetryInterval)
	}
	return 0, forward.Moment{}, r.metadata.Writes.NotSentError(ctx)
}

// tryReadIndex is awaitReadIndex with a short timeout.
func (r *Reads) tryReadIndex(ctx context.Context) *readIndexRequest {
	ctx, cancel := context.WithTimeout(ctx, barrierFallbackTimeout)
	defer cancel()
	return r.awaitReadIndex(ctx)
}

// awaitReadIndex requests a read index, and waits until this node has applied the log up to it. It returns
// nil on failure.
func (r *Reads) awaitReadIndex(ctx context.Context) *readIndexRequest {
	req := r.batcher.join(r.clock)
	select {
	case <-req.done:
	case <-ctx.Done():
		return nil
	case <-r.stopped:
		return nil
	}
	if req.member == nil || req.err != nil {
		return nil
	}
	applied := req.member.Metadata().AwaitApplied(ctx, req.readIndex.Index)
	if !applied {
		return nil
	}
	r.metadata.State.Visibility.FinishReplay()
	return req
}

// Barrier waits until this replica has applied every write that any node acknowledged before the call.
func (r *Reads) Barrier(ctx context.Context) error {
	_, err := r.barrier(ctx)
	return err
}

// barrier implements [Reads.Barrier]. If it uses a read index, readTime is the cluster time that the leader
// sent with it; otherwise readTime is 0.
func (r *Reads) barrier(ctx context.Context) (readTime int64, err error) {
	defer func(start time.Time) {
		if err == nil {
			r.metrics.ReadBarriers.Add(time.Since(start), 1)
		} else {
			r.metrics.FailedReadBarriers.Add(1)
		}
	}(time.Now())
	var requested forward.Moment
	resets := r.Resets()
	readers := r.batcher.waiting.Add(1)
	defer r.batcher.waiting.Add(-1)
	switch {
	case !r.usesBarriers:
		readTime, requested, err = r.retryReadIndex(ctx)
	case readers <= maxReadIndexReaders:
		if req := r.tryReadIndex(ctx); req != nil {
			readTime = req.readIndex.Time
			requested = req.start
			break
		}
		fallthrough
	default:
		requested, err = r.metadata.Writes.Barrier(ctx)
	}
	if err == nil {
		r.freshness.advance(requested, resets)
	}
	return readTime, err
}
