package rpc

import (
	"bufio"
	"errors"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
)

const (
	// maxInbound is the maximum number of concurrently handled requests per connection.
	maxInbound = 512
	// requestOverhead is the memory charged for each request in addition to its body.
	requestOverhead = 1 << 10
	// smallRequestReserve is extra memory for requests of up to requestOverhead bytes, so that large
	// requests cannot starve heartbeats.
	smallRequestReserve = 4 << 20
)

// A Handler handles a request, and reports whether it did. It is first called on the connection's reader
// goroutine with mayBlock false, and must not block. If it needs to block, it returns false and is called
// again on another goroutine with mayBlock true.
type Handler func(req *Incoming, mayBlock bool) bool

// A Sender identifies the remote node of a connection. Handlers must rely on it rather than on a sender
// named in the message, which could be forged.
type Sender struct {
	Addr        string // the node's name: the advertised address that identifies it
	Incarnation transport.Incarnation
	Origin      uint64 // the node's Config.Origin
}

// ID returns the node's ID. The node need not be a member of any cluster.
func (s Sender) ID() transport.NodeID { return transport.NewNodeID(s.Addr, s.Incarnation) }

// Incoming is a request from a peer. The handler must call [Incoming.Respond] or [Incoming.Reject] once,
// possibly after it has returned. If the sender will cancel the request instead of waiting for a response,
// the handler may call only [Incoming.Release].
type Incoming struct {
	Sender
	Group uint16
	Kind  Kind
	Body  []byte // owned by the handler
	// IsNotification is true if the sender expects no response. Responding or rejecting then only releases the
	// request.
	IsNotification bool

	// Content streams the Size bytes sent with [Pool.Transfer], and is closed soon after the handler returns.
	// It is nil for other requests.
	Content io.Reader
	Size    int64

	conn         *conn
	id           uint64
	chargedBytes int64       // bytes charged against Config.MaxMemory
	released     atomic.Bool // Release has been called
	responded    atomic.Bool
}

// Respond sends the response. If mayBlock is false, it does not block.
func (in *Incoming) Respond(resp []byte, mayBlock bool) {
	in.reply(header{typ: typeResponse, id: in.id}, 0, resp, mayBlock)
}

// Reject responds with an error. It does not block, unless the request came from [Pool.Transfer].
func (in *Incoming) Reject(code Code, err error) {
	in.reply(header{typ: typeRejection, id: in.id}, code, []byte(err.Error()), false)
}

func (in *Incoming) reply(h header, code Code, body []byte, mayBlock bool) {
	in.Release()
	hasResponded := in.responded.Swap(true)
	if hasResponded || in.IsNotification {
		return
	}
	if in.Content != nil { // write synchronously: the connection closes after the handler returns
		_ = in.conn.SetWriteDeadline(time.Now().Add(helloTimeout))
		mayBlock = true
	}
	in.conn.reply(h, code, body, mayBlock)
}

// Go runs f on a goroutine that [Pool.Close] waits for. If the pool is closed, it releases the request
// instead.
func (in *Incoming) Go(f func()) {
	started := in.conn.peer.pool.start(f)
	if !started {
		in.Release()
	}
}

// reserve counts the request against maxInbound and Config.MaxMemory, and returns false if either is
// exceeded. Release must be called either way.
func (in *Incoming) reserve() bool {
	pool := in.conn.peer.pool
	inbound := in.conn.inbound.Add(1)
	memory := pool.memory.Add(in.chargedBytes)
	limit := pool.cfg.MaxMemory
	if in.chargedBytes <= 2*requestOverhead {
		limit += smallRequestReserve
	}
	return inbound <= maxInbound && memory <= limit
}

// Release stops counting the request against the pool's limits on concurrent requests and memory, for example
// because the handler accounts for it elsewhere. The handler may still respond.
func (in *Incoming) Release() {
	wasReleased := in.released.Swap(true)
	if !wasReleased {
		in.conn.inbound.Add(-1)
		in.conn.peer.pool.memory.Add(-in.chargedBytes)
	}
}

var (
	errBusy    = errors.New("too many concurrent requests")
	errNoGroup = errors.New("no handler for the request's group and kind")
)

func (c *conn) newIncoming(h header) *Incoming {
	return &Incoming{Sender: c.remote, Group: h.group, Kind: h.kind, IsNotification: h.typ == typeNotification,
		conn: c, id: h.id, chargedBytes: int64(h.size) + requestOverhead}
}

// handleRequest reads a request and dispatches it.
func (c *conn) handleRequest(r *bufio.Reader, h header) error {
	req := c.newIncoming(h)
	reserved := req.reserve()
	if !reserved {
		_, err := r.Discard(h.size)
		req.Reject(Busy, errBusy)
		return err
	}
	req.Body = make([]byte, h.size)
	c.receiving.Store(true)
	_, err := io.ReadFull(r, req.Body)
	c.receiving.Store(false)
	if err != nil {
		req.Release()
		return err
	}
	c.dispatch(req, h.typ != typeCall)
	return nil
}

// dispatch passes a complete request to its handler.
func (c *conn) dispatch(req *Incoming, ordered bool) {
	pool := c.peer.pool
	handle := pool.registration(topic{req.Group, req.Kind}).handle
	switch {
	case handle == nil:
		req.Reject(NoGroup, errNoGroup)
	case ordered:
		c.peer.enqueue(handle, req)
	default:
		handled := handle(req, false)
		if handled {
			return
		}
		started := pool.start(func() { handle(req, true) })
		if !started {
			req.Release()
		}
	}
}

// orderedQueue holds the requests of one stream that are waiting to be handled.
type orderedQueue struct {
	busy    bool // a request is being handled
	waiting []*Incoming
}

// enqueue handles req after the previous request of its stream.
func (pr *peer) enqueue(handle Handler, req *Incoming) {
	q, busy := pr.acquireQueue(req)
	if busy {
		return
	}
	handled := handle(req, false)
	mustDrain := pr.releaseQueue(q, req, handled)
	if !mustDrain {
		return
	}
	started := pr.pool.start(func() { pr.drain(handle, q) })
	if !started {
		req.Release()
	}
}

// acquireQueue returns the queue for req, and reports whether it was already busy. If so, req has been
// appended to it.
func (pr *peer) acquireQueue(req *Incoming) (q *orderedQueue, busy bool) {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	q = pr.queues[topic{req.Group, req.Kind}]
	if q == nil {
		q = new(orderedQueue)
		pr.queues[topic{req.Group, req.Kind}] = q
	}
	if q.busy {
		q.waiting = append(q.waiting, req)
		return q, true
	}
	q.busy = true
	return q, false
}

// releaseQueue is called after a non-blocking call of the handler. If req was not handled, it puts req at
// the front of q. It reports whether requests are waiting, in which case q stays busy and the caller must
// drain it.
func (pr *peer) releaseQueue(q *orderedQueue, req *Incoming, handled bool) bool {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if !handled {
		q.waiting = slices.Insert(q.waiting, 0, req)
	}
	q.busy = len(q.waiting) > 0
	return q.busy
}

// dequeue removes and returns the next request in q, or nil if there is none.
func (pr *peer) dequeue(q *orderedQueue) *Incoming {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	q.busy = len(q.waiting) > 0
	if !q.busy {
		return nil
	}
	req := q.waiting[0]
	q.waiting = q.waiting[1:]
	return req
}

// drain handles the requests in q. It skips those from a closed connection, because the peer resends them.
func (pr *peer) drain(handle Handler, q *orderedQueue) {
	for req := pr.dequeue(q); req != nil; req = pr.dequeue(q) {
		if req.conn.closed.Load() {
			req.Release()
		} else {
			handle(req, true)
		}
	}
}
