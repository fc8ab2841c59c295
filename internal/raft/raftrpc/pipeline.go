package raftrpc

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// pipelineDepth is the maximum number of requests without an answer. The second request travels
	// while the follower stores the first. Entries that come meanwhile are sent together with the
	// third.
	pipelineDepth = 2
	// maxUntaken is the maximum number of answers that Raft has not taken yet. Raft takes an answer
	// within microseconds, unless it has given up the pipeline.
	maxUntaken = 64
)

// pipeline is the raft.AppendPipeline to one follower. It carries the entries that a leader appends
// to the follower's log.
//
// A pipeline survives its connections, see internal/transport/rpc. It ends by itself if an answer is not a
// success, if the follower takes no more requests for answerTimeout, and with its incarnation. The
// schedule for the first case, in raft 1.7 and 1.8: the follower refuses request 1, and Raft's
// goroutine that takes the answers returns. Nobody takes the answer to request 2. So there is no
// room for request 3, and Raft's other goroutine, the only one that closes pipelines, would wait in
// AppendEntries for ever. The follower would get no more entries, and Shutdown would never return.
// Every leader that another one replaces can meet this schedule.
type pipeline struct {
	transport *Transport
	follower  raft.ServerID
	stream    *rpc.Stream
	stop      func() bool // ends the wait for the end of the incarnation

	open     chan struct{} // has a token for each request without an answer
	answered chan raft.AppendFuture
	heard    atomic.Bool // the follower has answered
	inOrder
	sentEntries

	over  atomic.Bool
	ended chan struct{} // closed when over is set
	once  sync.Once
}

func newPipeline(t *Transport, follower raft.ServerID, stream *rpc.Stream) *pipeline {
	p := &pipeline{transport: t, follower: follower, stream: stream,
		open: make(chan struct{}, pipelineDepth), answered: make(chan raft.AppendFuture, maxUntaken),
		ended: make(chan struct{})}
	t.Commits.add(p) // before anything can end the pipeline, and so remove it
	p.stop = panics.AfterEnd(t.cfg.Fail, t.ctx, p.end)
	return p
}

// AppendEntries implements raft.AppendPipeline. It waits until there is room for one more request.
//
// If there are too many entries for one message, AppendEntries sends several. If it only sent the
// first entries, as for a request outside a pipeline, Raft would send the others with the next
// entry. A follower was up to date only a minute after a burst of large writes.
func (p *pipeline) AppendEntries(args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) (future raft.AppendFuture, err error) {
	defer panics.Return(p.transport.cfg.Fail, &err)
	rest := args
	for {
		n := fitting(rest.Entries, p.transport.cfg.MaxRequest())
		if n == len(rest.Entries) {
			return p.send(rest, args, resp)
		}
		part, next, last := *rest, *rest, rest.Entries[n-1]
		part.Entries = rest.Entries[:n]
		if _, err := p.send(&part, nil, new(raft.AppendEntriesResponse)); err != nil {
			return nil, err
		}
		next.Entries, next.PrevLogEntry, next.PrevLogTerm = rest.Entries[n:], last.Index, last.Term
		rest = &next
	}
}

// send sends one message. whole is Raft's request that ends with the message, nil if others follow.
// If a message is refused, the next ones are, too. So Raft only needs the answer to the last one.
func (p *pipeline) send(args, whole *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if !p.reserve() {
		p.end()
		return nil, raft.ErrPipelineShutdown
	}
	x := &exchange{pipeline: p, at: time.Now(), request: args, whole: whole, response: resp, done: make(chan struct{})}
	p.expect(x)
	q := appendRequest{p.transport.cfg.Cluster(), args}
	x.sent = rpc.Request{Body: q, Done: x.take}
	if err := p.stream.Send(&x.sent, true); err != nil {
		p.end()
		return nil, err
	}
	p.record(args)
	p.sendCommit() // in case the entry was committed after Raft had made the request
	return x, nil
}

// expect adds a request to those whose answers Raft has not got yet.
func (p *pipeline) expect(x *exchange) {
	p.order.Lock()
	defer p.order.Unlock()
	p.sentInOrder = append(p.sentInOrder, x)
}

// reserve waits until there is room for one more request. It returns false if the pipeline has
// ended, or if for answerTimeout the follower has neither responded nor received a fragment.
func (p *pipeline) reserve() bool {
	if p.over.Load() {
		return false
	}
	select {
	case p.open <- struct{}{}:
		return true
	default:
	}
	ticker := time.NewTicker(answerTimeout)
	defer ticker.Stop()
	for {
		progress := p.stream.Progress()
		select {
		case <-p.ended:
			return false
		case p.open <- struct{}{}:
			return true
		case <-ticker.C:
			if p.stream.Progress() == progress {
				return false
			}
		}
	}
}

// end ends the pipeline. It waits for nothing.
func (p *pipeline) end() {
	p.once.Do(func() {
		p.over.Store(true)
		close(p.ended)
		p.stream.Close()
		p.transport.Commits.remove(p)
	})
}

// Consumer implements raft.AppendPipeline.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.answered }

// Close implements raft.AppendPipeline.
//
// Close reports once more that the pipeline has ended. The schedule: the pipeline ends by itself. A
// barrier makes Raft send something, and so Raft notices the end. That barrier is spent, and the
// requests that were on their way would wait for Raft's timer. If the follower never answered,
// Close reports nothing: a follower that refuses everything would cause another barrier in the log
// each time, without end.
func (p *pipeline) Close() error {
	p.stop()
	p.end()
	if p.heard.Load() {
		wait.Notify(p.transport.Commits.Changed)
	}
	return nil
}

// inOrder has the requests whose answers Raft has not got yet.
type inOrder struct {
	order       sync.Mutex // guards the fields below
	sentInOrder []*exchange
	refused     bool // Raft has got an answer that is no success; later answers say nothing new
}

// exchange is a request with its answer. It implements raft.AppendFuture.
type exchange struct {
	pipeline *pipeline
	sent     rpc.Request
	at       time.Time
	request  *raft.AppendEntriesRequest // that was sent
	whole    *raft.AppendEntriesRequest // Raft's request that ends with it, nil if others follow
	response *raft.AppendEntriesResponse
	done     chan struct{} // closed when there is an answer; Raft may use the request and the response again then
	goesOn   bool          // the answer is a success
	err      error
}

// take takes the answer. After an error, the pipeline only ends: Raft would take an answer with an
// error for a sign that the follower is there.
func (x *exchange) take(b []byte, err error) {
	p := x.pipeline
	var a answer
	if err == nil {
		a, err = decodeAnswer(b, p.transport.cfg.Term())
		p.heard.Store(true)
	}
	x.err = err
	a.toAppend(x.response)
	if a.yes {
		p.transport.Progress.confirm(p.follower, x.request.PrevLogEntry+uint64(len(x.request.Entries)))
	}
	x.goesOn = a.yes && a.term <= x.request.Term
	close(x.done)
	goOn := err == nil && p.pass()
	<-p.open
	if !goOn {
		p.end()
	}
}

// pass gives Raft the answers in the order of the requests. It returns false if the pipeline must
// end.
//
// The schedule that requires the order: the answers to entries 5 and 6 overtake each other. Raft
// takes the answer to 5 last, and notes that 6 is the next entry to send. Raft has sent 6 already.
// So a transfer of the leadership waits for an answer to 6 that never comes again.
func (p *pipeline) pass() (goOn bool) {
	p.order.Lock()
	defer p.order.Unlock()
	for !p.refused && len(p.sentInOrder) > 0 {
		x := p.sentInOrder[0]
		select {
		case <-x.done:
		default:
			return true // an earlier answer has yet to come
		}
		if x.err != nil {
			return false
		}
		p.sentInOrder = p.sentInOrder[1:]
		if p.refused = !x.goesOn; x.whole == nil && x.goesOn {
			continue
		}
		select {
		case p.answered <- x:
		default:
			return false
		}
	}
	return !p.refused
}

// Error implements raft.Future. It waits for the answer. If the pipeline has ended before, the
// answer never comes.
func (x *exchange) Error() error {
	<-x.done
	return x.err
}

// Start implements raft.AppendFuture.
func (x *exchange) Start() time.Time { return x.at }

// Request implements raft.AppendFuture.
func (x *exchange) Request() *raft.AppendEntriesRequest {
	if x.whole == nil {
		return x.request // the follower has refused it
	}
	return x.whole
}

// Response implements raft.AppendFuture.
func (x *exchange) Response() *raft.AppendEntriesResponse { return x.response }
