package rpc

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// minRedialBackoff and maxRedialBackoff bound the delay between dials.
	minRedialBackoff = time.Millisecond
	maxRedialBackoff = 200 * time.Millisecond
)

// Body is the payload of a request. It is encoded again for each connection, so it must not change until
// the request is completed or canceled.
type Body interface {
	// AppendTo appends the encoded content to dst.
	AppendTo(dst []byte) []byte
}

// A SharedBody is a Body that refers to immutable data. If it is fragmented, connections send that data without
// holding a copy each. They may refer to it even after the request is completed or canceled.
type SharedBody interface {
	Body
	// Size returns the size of the encoded content in bytes.
	Size() int
	// Parts returns a new list of slices whose concatenation is the encoded content.
	Parts() [][]byte
}

// Bytes is a Body that is already encoded.
type Bytes []byte

// AppendTo implements [Body].
func (b Bytes) AppendTo(dst []byte) []byte { return append(dst, b...) }

// Recipient addresses a request to a handler on the peer.
type Recipient struct {
	// Incarnation is the peer's expected incarnation, or 0 for any.
	Incarnation transport.Incarnation
	Group       uint16 // the Raft group's ID
	Kind        Kind   // selects the handler within the group
}

// Request is an outbound request.
type Request struct {
	Body Body // may be nil
	// Done receives the response or the error. It is called once, unless the request is canceled first. It
	// must not block or retain the response. It is nil only for a notification; see [Stream.Notify].
	Done func(resp []byte, err error)

	to        Recipient
	id        uint64
	stream    *Stream   // nil for a call
	canceled  bool      // set by Stream.Cancel
	sendCount int       // number of connections on which the request was sent
	sentAt    time.Time // when it was last buffered on a connection
	responder Sender    // the node that responded
}

// WasResent reports whether the request was sent more than once. If so, the response says nothing about the
// earlier transmissions: the peer may have handled one and rejected the next. It may be called only from
// Done.
func (req *Request) WasResent() bool { return req.sendCount > 1 }

// peer is the logical connection to one remote node. It outlives network connections, and resends its
// outstanding requests on each new one.
type peer struct {
	pool *Pool
	addr string

	// These fields are guarded by the pool's mutex. The pool deletes a peer that has no references:
	// immediately, or after peerTTL if it is pinned.
	pinned       bool // this node has sent requests to the peer, not just accepted its connections
	isAdvertised bool // addr is the peer's advertised address, which identifies it
	alias        bool // addr led to a node that advertises another address; see Pool.isAlias
	refs         int  // number of connections and dialing goroutines

	lastUsed time.Time // when it was last looked up, sent to while disconnected, or released

	mu            sync.Mutex              // guards the fields below, and conn's output
	conn          *conn                   // nil while disconnected
	outstanding   map[uint64]*Request     // requests that await a response, by ID
	notifications map[topic]*Request      // the latest notification of each stream
	lastID        uint64                  // the last request ID assigned
	connSeq       uint64                  // sequence number of the newest connection
	connecting    bool                    // a goroutine is running dialLoop
	failures      int                     // see failureCount
	lastRemote    transport.Incarnation   // the node on the newest connection
	refused       bool                    // a dial was refused since that connection broke
	prevFrames    uint64                  // frames received on previous connections
	queues        map[topic]*orderedQueue // inbound stream requests waiting to be handled

	attached  chan struct{} // signaled when a new connection is attached
	isSeeking atomic.Bool   // a goroutine is dialing the peer's sighting
}

func newPeer(pool *Pool, addr string) *peer {
	return &peer{
		pool:          pool,
		addr:          addr,
		outstanding:   make(map[uint64]*Request),
		notifications: make(map[topic]*Request),
		queues:        make(map[topic]*orderedQueue),
		attached:      make(chan struct{}, 1),
	}
}

// send sends req, or holds it until there is a connection. If mayBlock is false, it does not block.
func (pr *peer) send(req *Request, mayBlock bool) error {
	c, isWriter, err := pr.addRequest(req)
	if c != nil {
		c.flush(isWriter, mayBlock)
	}
	return err
}

// addRequest registers req as outstanding, and buffers it on the current connection, if any. If isWriter is
// true, the caller has become the connection's writer and must flush it.
func (pr *peer) addRequest(req *Request) (c *conn, isWriter bool, err error) {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if pr.pool.ctx.Err() != nil {
		return nil, false, ErrClosed
	}
	if req.canceled || (req.stream != nil && req.stream.closed.Load()) {
		return nil, false, nil
	}
	if pr.conn == nil {
		isCurrent := pr.pool.touch(pr)
		if !isCurrent { // its connection would displace that of its successor
			return nil, false, fmt.Errorf("%w: the stream to %s has expired", ErrUnreachable, pr.addr)
		}
	}
	pr.lastID++
	req.id = pr.lastID
	if pr.conn == nil {
		pr.connect()
	} else if err := pr.conn.bufferRequest(req); err != nil {
		return nil, false, err
	}
	if req.Done == nil {
		pr.notifications[topic{req.to.Group, req.to.Kind}] = req
	} else {
		pr.outstanding[req.id] = req
	}
	return pr.conn, pr.conn != nil && pr.conn.claimWriter(), nil
}

// call sends a request and waits for the response.
func (pr *peer) call(ctx context.Context, to Recipient, body Body) ([]byte, Sender, error) {
	type result struct {
		body   []byte
		sender Sender
		err    error
	}
	done := make(chan result, 1)
	req := &Request{to: to, Body: body}
	req.Done = func(resp []byte, err error) { done <- result{slices.Clone(resp), req.responder, err} }
	if err := pr.send(req, true); err != nil {
		return nil, Sender{}, err
	}
	select {
	case res := <-done:
		return res.body, res.sender, res.err
	case <-ctx.Done():
		pr.cancelRequests(func(outstanding *Request) bool { return outstanding == req })
		return nil, Sender{}, fmt.Errorf("waiting for a response from %s: %w", pr.addr, ctx.Err())
	}
}

// cancelRequests discards the matching requests. They are not resent, and their responses are ignored.
func (pr *peer) cancelRequests(match func(*Request) bool) {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	maps.DeleteFunc(pr.outstanding, func(_ uint64, req *Request) bool { return match(req) })
	maps.DeleteFunc(pr.notifications, func(_ topic, req *Request) bool { return match(req) })
}

// complete delivers a response to the outstanding request with the given ID, if any.
func (pr *peer) complete(from *conn, id uint64, resp []byte, err error) {
	if req := pr.take(id); req != nil {
		req.responder = from.remote
		req.Done(resp, err)
	}
}

// take removes and returns an outstanding request, or nil if there is none.
func (pr *peer) take(id uint64) *Request {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	req := pr.outstanding[id]
	delete(pr.outstanding, id)
	if req != nil && pr.conn != nil {
		pr.conn.large.recordResponse(req.sentAt)
	}
	return req
}

// fail completes the matching requests with err.
func (pr *peer) fail(err error, match func(*Request) bool) {
	for _, req := range pr.takeAll(match) {
		req.Done(nil, err)
	}
}

func (pr *peer) takeAll(match func(*Request) bool) (taken []*Request) {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	for id, req := range pr.outstanding {
		if match(req) {
			taken = append(taken, req)
			delete(pr.outstanding, id)
		}
	}
	return taken
}

// isFlushing reports whether the connection has unwritten output.
func (pr *peer) isFlushing() bool {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	return pr.conn != nil && !pr.conn.closed.Load() && (pr.conn.writing || len(pr.conn.out) > 0)
}

// connection returns the current connection or nil, and the sequence number of the newest connection.
func (pr *peer) connection() (c *conn, connSeq uint64) {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	return pr.conn, pr.connSeq
}

// ensureConnected starts connecting if there is no connection.
func (pr *peer) ensureConnected() {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if pr.conn == nil {
		pr.connect()
	}
}

// connect starts dialLoop unless it is already running. pr.mu must be held.
func (pr *peer) connect() {
	if !pr.connecting {
		pr.connecting = pr.pool.startFor(pr, pr.dialLoop)
	}
}

// dialLoop dials until there is a connection or no request needs one. Calls fail as soon as a dial fails,
// while stream requests keep waiting.
func (pr *peer) dialLoop() {
	for again := true; again; {
		// The first retry is immediate, because the failed dial may have reached an exiting process whose
		// port still accepted connections.
		if failures := pr.failureCount(); failures > 1 {
			wait.Sleep(pr.pool.ctx, min(minRedialBackoff<<min(failures, 10), maxRedialBackoff))
		}
		err := pr.pool.dial(pr, byName)
		if err != nil {
			pr.seek()
			pr.fail(err, func(req *Request) bool { return req.stream == nil })
		}
		again = pr.shouldRedial(err)
	}
}

// failureCount returns the number of consecutive dials that failed, or whose connection closed before a
// frame arrived.
func (pr *peer) failureCount() int {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	return pr.failures
}

// shouldRedial records the result of a dial, and reports whether dialLoop must continue.
func (pr *peer) shouldRedial(err error) bool {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if err != nil {
		pr.failures++
	}
	if pr.conn == nil && errors.Is(err, transport.ErrRefused) {
		pr.refused = true
	}
	// The dialing side replaces a broken connection. While dialLoop runs, removeConn leaves that to it.
	mustReconnect := err == nil && pr.pool.isDialer(pr.addr)
	pr.connecting = pr.conn == nil && (mustReconnect || len(pr.outstanding) > 0) && pr.pool.ctx.Err() == nil
	return pr.connecting
}

// attach makes nc the peer's connection and resends all outstanding requests. It returns nil if the pool is
// closed or a newer connection is already attached.
func (pr *peer) attach(nc net.Conn, remote Sender, connSeq uint64) *conn {
	c, prev, isWriter, failed := pr.swapConn(nc, remote, connSeq)
	if c == nil {
		return nil
	}
	if prev != nil {
		prev.close(errReplaced)
	}
	for req, err := range failed {
		req.Done(nil, err)
	}
	c.flush(isWriter, false)
	wait.Notify(pr.attached)
	return c
}

// swapConn is the part of attach that runs under the lock. If isWriter is true, the caller must flush c.
// The failed map holds the requests that cannot be sent on the new connection.
func (pr *peer) swapConn(nc net.Conn, remote Sender,
	connSeq uint64) (c, prev *conn, isWriter bool, failed map[*Request]error) {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	prev = pr.conn
	isOutdated := prev != nil && prev.remote.Incarnation == remote.Incarnation && connSeq < prev.connSeq
	if isOutdated || pr.pool.ctx.Err() != nil {
		return nil, nil, false, nil
	}
	c = newConn(nc, pr, remote, connSeq)
	if prev != nil {
		pr.prevFrames += prev.framesReceived.Load()
	}
	pr.conn = c
	pr.connSeq = connSeq
	pr.lastRemote = remote.Incarnation
	pr.refused = false
	failed = make(map[*Request]error)
	for _, id := range slices.Sorted(maps.Keys(pr.outstanding)) {
		if err := c.bufferRequest(pr.outstanding[id]); err != nil {
			failed[pr.outstanding[id]] = err
			delete(pr.outstanding, id)
		}
	}
	for _, req := range pr.notifications {
		_ = c.bufferRequest(req) // a notification has no caller to report to
	}
	return c, prev, c.claimWriter(), failed
}

// detach is called when c has been closed. The dialing side reconnects immediately, unless c was idle.
func (pr *peer) detach(c *conn) {
	wasCurrent := pr.removeConn(c)
	if wasCurrent && !c.closedIdle() && pr.pool.cfg.OnDisconnect != nil {
		pr.pool.cfg.OnDisconnect()
	}
}

// removeConn removes c from the peer, and reports whether it was the current connection.
func (pr *peer) removeConn(c *conn) bool {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	c.releaseResponses(c.responseBytes)
	if pr.conn != c {
		return false
	}
	pr.conn = nil
	pr.prevFrames += c.framesReceived.Load()
	pr.failures++
	if c.framesReceived.Load() > 0 {
		pr.failures = 0
	}
	if len(pr.outstanding) > 0 || (pr.pool.isDialer(pr.addr) && !c.closedIdle()) {
		pr.connect()
	}
	return true
}

// A Stream sends requests of one group and kind, which the peer handles in order.
type Stream struct {
	peer   *peer
	to     Recipient
	closed atomic.Bool // set by Close; later requests are discarded, or they would never be freed
}

// Send sends a request without waiting for the response. If mayBlock is false, it does not block on the
// network either. If it returns an error, Done is not called. A request larger than 16 KiB may be
// fragmented; canceling it discards the unsent fragments.
func (s *Stream) Send(req *Request, mayBlock bool) error {
	req.to = s.to
	req.stream = s
	return s.peer.send(req, mayBlock)
}

// Notify sends a request that gets no response, without blocking. After a reconnect, only the stream's latest
// notification is resent, so each notification must supersede the earlier ones. It is resent after the
// outstanding requests.
func (s *Stream) Notify(body Body) { _ = s.Send(&Request{Body: body}, false) }

// Cancel cancels a request whose response is no longer needed. A later Send of the request does nothing. Once
// Cancel returns, the stream no longer uses the request's body, unless it is a [SharedBody].
func (s *Stream) Cancel(req *Request) {
	s.peer.mu.Lock()
	defer s.peer.mu.Unlock()
	req.canceled = true
	if s.peer.outstanding[req.id] == req {
		delete(s.peer.outstanding, req.id)
	}
}

// Close discards all of the stream's requests, including those sent later.
func (s *Stream) Close() {
	s.closed.Store(true)
	s.peer.cancelRequests(func(req *Request) bool { return req.stream == s })
}

// Abort unblocks a Send that is stuck because the peer is not reading. It closes the connection, which the
// pool then redials.
func (s *Stream) Abort() {
	if c := s.peer.writingConn(); c != nil {
		c.close(errPeerNotReading)
	}
}

// writingConn returns the connection if a write is in progress, and nil otherwise.
func (pr *peer) writingConn() *conn {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if pr.conn != nil && pr.conn.writing {
		return pr.conn
	}
	return nil
}
