package raftrpc

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// pipelineDepth is the maximum number of requests in flight. Two lets one request travel while the
	// follower stores the previous one. New log entries are batched until a slot is free.
	pipelineDepth = 2
	// maxUnconsumed is the maximum number of responses waiting for Raft. Raft consumes a response within
	// microseconds unless it has abandoned the pipeline.
	maxUnconsumed = 64
)

// pipeline is the raft.AppendPipeline to one follower. It survives reconnections; see package rpc.
//
// A pipeline shuts itself down when a request is rejected, when the follower makes no progress for
// appendTimeout, and when the transport is closed. The first case avoids a deadlock in raft 1.7 and 1.8
// that any deposed leader can hit. When the follower rejects request 1, Raft's consumer goroutine returns,
// so the response to request 2 is never consumed and no slot is freed for request 3. Raft's sending
// goroutine, the only one that closes pipelines, would block in AppendEntries forever. The follower would
// receive no more entries, and Shutdown would never return.
type pipeline struct {
	transport          *Transport
	follower           transport.NodeID
	stream             *rpc.Stream
	cancelAutoShutdown func() bool // cancels the shutdown that closing the transport would trigger

	inflight  chan struct{}          // semaphore with one token per request in flight
	completed chan raft.AppendFuture // responses for Raft; see Consumer
	responded atomic.Bool            // the follower has responded at least once
	responseQueue
	commitTracker

	closed atomic.Bool
	done   chan struct{} // closed by shutdown
	once   sync.Once
}

func newPipeline(t *Transport, follower transport.NodeID, stream *rpc.Stream) *pipeline {
	p := &pipeline{transport: t, follower: follower, stream: stream,
		inflight: make(chan struct{}, pipelineDepth), completed: make(chan raft.AppendFuture, maxUnconsumed),
		done: make(chan struct{})}
	t.Commits.add(p) // register before AfterDone, which may call shutdown, and so remove p, immediately
	p.cancelAutoShutdown = panics.AfterDone(t.cfg.Fail, t.ctx, p.shutdown)
	return p
}

// AppendEntries implements raft.AppendPipeline. It blocks while pipelineDepth requests are in flight.
//
// If args is full, AppendEntries also sends the rest of the log; see backlog. It then replaces args with the
// last request that it has sent.
func (p *pipeline) AppendEntries(args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) (future raft.AppendFuture, err error) {
	defer panics.CatchError(p.transport.cfg.Fail, &err)
	b, err := p.transport.backlogOf(p.follower, args)
	if err != nil {
		return nil, err
	}
	if !b.follows(args) {
		return p.sendParts(args, resp)
	}
	first := *args // a request must not change while it is in flight
	for q := &first; ; q = requestAfter(q) {
		if err := b.fill(q); err != nil {
			return nil, err
		}
		if !b.follows(q) {
			*args = *q
			return p.sendParts(args, resp)
		}
		if _, err := p.sendParts(q, new(raft.AppendEntriesResponse)); err != nil {
			return nil, err
		}
	}
}

// sendParts sends a request in as many messages as it needs. Transport.AppendEntries truncates the request
// instead, but in a pipeline, Raft would then not send the remainder until another entry is appended.
func (p *pipeline) sendParts(args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	rest := args
	for {
		n := countFitting(rest.Entries, p.transport.cfg.MaxRequest())
		if n == len(rest.Entries) {
			return p.send(rest, args, resp)
		}
		part := *rest
		part.Entries = rest.Entries[:n]
		if _, err := p.send(&part, nil, new(raft.AppendEntriesResponse)); err != nil {
			return nil, err
		}
		next := requestAfter(&part)
		next.Entries = rest.Entries[n:]
		rest = next
	}
}

// send sends one message. original is Raft's request if this message is its last part, and nil otherwise.
// Raft needs only the response to the last part, because a follower that rejects one part rejects the
// following ones too.
func (p *pipeline) send(args, original *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	reserved := p.reserve()
	if !reserved {
		p.shutdown()
		return nil, raft.ErrPipelineShutdown
	}
	f := &appendFuture{pipeline: p, start: time.Now(), request: args, original: original, response: resp,
		done: make(chan struct{})}
	p.addPending(f)
	q := appendRequest{p.transport.cfg.Cluster(), args}
	f.rpcRequest = rpc.Request{Body: q, Done: f.complete}
	if err := p.stream.Send(&f.rpcRequest, true); err != nil {
		p.shutdown()
		return nil, err
	}
	p.recordSent(args)
	p.sendCommit() // the entry may have been committed after Raft built the request
	return f, nil
}

// addPending appends f to the requests whose responses Raft has not received yet.
func (p *pipeline) addPending(f *appendFuture) {
	p.pendingMu.Lock()
	defer p.pendingMu.Unlock()
	p.pending = append(p.pending, f)
}

// reserve acquires an in-flight slot. It returns false if the pipeline is shut down, or if the follower
// makes no progress (a response or a fragment acknowledgment) within appendTimeout.
func (p *pipeline) reserve() bool {
	// Closing the transport shuts the pipeline down only later, which is too late for CloseForPlaceholder.
	if p.closed.Load() || p.transport.ctx.Err() != nil {
		return false
	}
	select {
	case p.inflight <- struct{}{}:
		return true
	default:
	}
	ticker := time.NewTicker(appendTimeout)
	defer ticker.Stop()
	for {
		progress := p.stream.Progress()
		select {
		case <-p.done:
			return false
		case p.inflight <- struct{}{}:
			return true
		case <-ticker.C:
			if p.stream.Progress() == progress {
				return false
			}
		}
	}
}

// shutdown closes the pipeline without blocking.
func (p *pipeline) shutdown() {
	p.once.Do(func() {
		p.closed.Store(true)
		close(p.done)
		p.stream.Close()
		p.transport.Commits.remove(p)
	})
}

// Consumer implements raft.AppendPipeline.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.completed }

// Close implements raft.AppendPipeline.
//
// Close signals Commits.Changed a second time, after shutdown. Each signal makes the leader append a barrier
// entry, and two are needed after a pipeline has shut itself down. Sending the first barrier makes Raft
// notice the shutdown and call Close. The second makes it resend the requests that were in flight, which it
// would otherwise do only after a timeout.
//
// Close skips the signal if the follower never responded, because a follower that rejects everything would
// otherwise cause an endless series of barriers.
func (p *pipeline) Close() error {
	p.cancelAutoShutdown()
	p.shutdown()
	if p.responded.Load() {
		wait.Notify(p.transport.Commits.Changed)
	}
	return nil
}

// responseQueue holds the requests whose responses Raft has not received yet, in send order.
type responseQueue struct {
	pendingMu sync.Mutex // guards the fields below
	pending   []*appendFuture
	rejected  bool // Raft has been given a rejection, and needs no later responses
}

// appendFuture is a pipelined request and its response. It implements raft.AppendFuture.
type appendFuture struct {
	pipeline   *pipeline
	rpcRequest rpc.Request
	start      time.Time
	request    *raft.AppendEntriesRequest // the message that was sent; may be only a part of Raft's request
	original   *raft.AppendEntriesRequest // Raft's whole request if this message is its last part; otherwise nil
	response   *raft.AppendEntriesResponse
	done       chan struct{} // closed on completion, after which Raft may reuse request and response
	accepted   bool          // the follower accepted the request
	err        error
}

// complete handles the response to f. On an error it shuts down the pipeline. It does not deliver the error to
// Raft, which would count that as contact with the follower.
func (f *appendFuture) complete(b []byte, err error) {
	p := f.pipeline
	var r reply
	if err == nil {
		r, err = decodeReply(b, p.transport.cfg.Term())
		p.responded.Store(true)
	}
	f.err = err
	r.toAppendResponse(f.response)
	if r.success {
		p.transport.recordMatch(p.follower, lastIndex(f.request))
	}
	f.accepted = r.success && r.term <= f.request.Term
	close(f.done)
	ok := err == nil && p.deliver()
	<-p.inflight
	if !ok {
		p.shutdown()
	}
}

// deliver passes completed responses to Raft in request order. It returns false if the pipeline must shut
// down.
//
// The order matters. If the response for entry 6 overtook that for entry 5, Raft would process 5 last and
// record 6 as the next entry to send, although it has already sent it. A leadership transfer would then
// wait for a second response for entry 6, which never comes.
func (p *pipeline) deliver() (ok bool) {
	p.pendingMu.Lock()
	defer p.pendingMu.Unlock()
	for !p.rejected && len(p.pending) > 0 {
		f := p.pending[0]
		select {
		case <-f.done:
		default:
			return true // an earlier response is outstanding
		}
		if f.err != nil {
			return false
		}
		p.pending = p.pending[1:]
		p.rejected = !f.accepted
		if f.original == nil && f.accepted {
			continue
		}
		select {
		case p.completed <- f:
		default:
			return false
		}
	}
	return !p.rejected
}

// Error implements raft.Future. It blocks until the response arrives, which never happens if the pipeline
// shuts down first.
func (f *appendFuture) Error() error {
	<-f.done
	return f.err
}

// Start implements raft.AppendFuture.
func (f *appendFuture) Start() time.Time { return f.start }

// Request implements raft.AppendFuture.
func (f *appendFuture) Request() *raft.AppendEntriesRequest {
	if f.original == nil {
		return f.request // the follower rejected this part
	}
	return f.original
}

// Response implements raft.AppendFuture.
func (f *appendFuture) Response() *raft.AppendEntriesResponse { return f.response }
