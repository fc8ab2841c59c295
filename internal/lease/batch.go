package lease

import (
	"context"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// maxBatchDelay is how long a batch waits for the response to the previous one. Without this limit, a
// request to a distant leader would take up to two round trips.
const maxBatchDelay = 2 * time.Millisecond

// batcher collects this node's requests to the leader of one group. An idle batcher sends a request
// immediately; the requests that arrive before its response form the next batch.
type batcher struct {
	mu   sync.Mutex
	last *batch // the newest batch, or nil
}

type batch struct {
	// The batcher's mutex guards these fields until the batch is sealed, which happens just before it is
	// sent.
	request     batchRequest
	keys, bytes int
	sealed      bool

	done     chan struct{} // closed when the fields below are set; nil if the batch was served locally
	response batchResponse
	err      error
}

// accepts reports whether a request with the given number of keys and bytes may join the batch.
func (b *batch) accepts(keys, bytes int) bool {
	return !b.sealed && b.keys+keys <= MaxKeys && b.bytes+bytes <= MaxBytes
}

// submit calls add to append a request for keys to the current batch, and returns that batch.
func (c *Client) submit(keys []string, add func(*batchRequest)) *batch {
	// A local call gains nothing from batching, unless it must wait for the replica: its caller could not give up.
	if r := c.group.Replica(); r != nil && r.IsLeader() && r.HasApplied(c.seenIndex(r)) {
		b := new(batch)
		add(&b.request)
		b.request.requestHeader = requestHeader{c.group.Number(), c.seenIndex(r)}
		local := rpc.Call{Method: uint8(methodBatch), Request: &b.request, Response: &b.response}
		b.err = c.manager.handle(c.manager.ctx, c.group.Origin, local)
		c.markSeen(&b.response)
		return b
	}
	size := 0
	for _, key := range keys {
		size += len(key)
	}
	size += len(c.mapName) + requestOverhead

	batches := &c.state.batches
	batches.mu.Lock()
	defer batches.mu.Unlock()
	b := batches.last
	if b == nil || !b.accepts(len(keys), size) {
		previous := b
		next := &batch{done: make(chan struct{})}
		c.manager.senders.Go(func() { c.send(next, previous) })
		b = next
		batches.last = next
	}
	b.keys += len(keys)
	b.bytes += size
	add(&b.request)
	return b
}

// requestOverhead is an upper bound on the encoded size of a request without its keys and map name.
const requestOverhead = 96

func (c *Client) send(b, previous *batch) {
	defer close(b.done)
	if previous != nil {
		// The error, if any, is reported to the callers of the previous batch.
		_ = c.await(c.manager.ctx, time.Now().Add(maxBatchDelay), previous)
	}
	c.state.batches.seal(b)
	b.response, b.err = call(c.manager.ctx, c, loadTTL, methodBatch, b.request)
	c.state.batches.forget(b)
}

func (b *batcher) seal(sent *batch) {
	b.mu.Lock()
	defer b.mu.Unlock()
	sent.sealed = true
}

func (b *batcher) forget(sent *batch) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.last == sent {
		b.last = nil
	}
}

// await waits for the response to a batch.
func (c *Client) await(ctx context.Context, deadline time.Time, b *batch) error {
	if b.done == nil {
		return b.err
	}
	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()
	select {
	case <-b.done:
		return b.err
	case <-timer.C:
		return errs.ErrTimeout
	case <-ctx.Done():
		return errs.WithContext(ctx, errs.ErrTimeout)
	}
}
