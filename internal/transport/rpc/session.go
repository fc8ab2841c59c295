package rpc

import (
	"context"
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
	// minRedial and maxRedial bound the pause between two attempts to find the other node.
	minRedial = time.Millisecond
	maxRedial = 200 * time.Millisecond
)

// Kind says what a request is about. The packages that send requests agree on the numbers.
type Kind uint8

// Body is the content of a request. The session encodes it once for each connection. So it must not
// change until the request has been answered or forgotten.
type Body interface {
	// AppendTo appends the encoded content to dst.
	AppendTo(dst []byte) []byte
}

// Bytes is a Body that is encoded already.
type Bytes []byte

// AppendTo implements [Body].
func (b Bytes) AppendTo(dst []byte) []byte { return append(dst, b...) }

// Recipient says whom a request is for, and what it is about.
type Recipient struct {
	// Incarnation is that of the other node. 0: any.
	Incarnation transport.Incarnation
	Group       uint16
	Kind        Kind
}

// Request is a request without an answer.
type Request struct {
	Body Body // nil: empty
	// Done takes the answer, or the error. It runs once, unless the request is forgotten before. It
	// must not wait, and must not keep the answer. It is nil only in a notice, see
	// [Stream.Notify].
	Done func(answer []byte, err error)

	to        Recipient
	id        uint64
	stream    *Stream // nil: a call
	forgotten bool
	copies    int    // that have been sent
	by        Sender // of the answer
}

// Repeated reports whether the request was sent more than once. Then the answer says nothing about
// the earlier copies: the other node may have handled one, and refused the next. Only Done may call
// Repeated.
func (q *Request) Repeated() bool { return q.copies > 1 }

// session is this node's part of the session with another node.
type session struct {
	hub  *Hub
	addr string

	// The hub's mutex guards these. The hub drops a session without users that this node does not
	// want.
	wanted bool   // this node has called the other one
	place  string // where to dial the other node, if it has moved; "": addr
	left   string // the place where it was not found last; "" after an attempt at addr
	named  bool   // addr is the name of a node, and not only an address at which a node answers
	alias  bool   // see isAlias
	users  int    // connections, and goroutines that look for the other node

	mu         sync.Mutex // guards all below, and the buffers of conn
	conn       *conn      // nil: none
	open       map[uint64]*Request
	notices    map[topic]*Request // the last one of each stream
	last       uint64             // the id of the newest request
	attempt    uint64             // the number of the newest connection
	connecting bool               // a goroutine looks for the other node
	fruitless  int                // the latest connections that have ended before anything arrived
	heard      uint64             // frames that have arrived on former connections
	lanes      map[topic]*lane

	attached chan struct{} // has a token when there is a new connection
}

func newSession(h *Hub, addr string) *session {
	return &session{
		hub:      h,
		addr:     addr,
		open:     make(map[uint64]*Request),
		notices:  make(map[topic]*Request),
		lanes:    make(map[topic]*lane),
		attached: make(chan struct{}, 1),
	}
}

// send sends a request. Without a connection, the request is sent when there is one. If mayWait is
// false, send returns at once.
func (s *session) send(q *Request, mayWait bool) error {
	c, claimed, err := s.add(q)
	if c != nil {
		c.flush(claimed, mayWait)
	}
	return err
}

// add adds a request to the open ones, and to the unsent frames of the connection, if there is one.
func (s *session) add(q *Request) (c *conn, claimed bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hub.ctx.Err() != nil {
		return nil, false, ErrClosed
	}
	if q.forgotten || q.Done == nil && q.stream.closed.Load() {
		return nil, false, nil
	}
	s.last++
	q.id = s.last
	if s.conn == nil {
		s.connect()
	} else if err := s.conn.request(q); err != nil {
		return nil, false, err
	}
	if q.Done == nil {
		s.notices[topic{q.to.Group, q.to.Kind}] = q
	} else {
		s.open[q.id] = q
	}
	return s.conn, s.conn != nil && s.conn.claim(), nil
}

// call sends a request, and waits for the answer.
func (s *session) call(ctx context.Context, to Recipient, body Body) ([]byte, Sender, error) {
	type result struct {
		answer []byte
		by     Sender
		err    error
	}
	answered := make(chan result, 1)
	q := &Request{to: to, Body: body}
	q.Done = func(answer []byte, err error) { answered <- result{slices.Clone(answer), q.by, err} }
	if err := s.send(q, true); err != nil {
		return nil, Sender{}, err
	}
	select {
	case a := <-answered:
		return a.answer, a.by, a.err
	case <-ctx.Done():
		s.forget(func(open *Request) bool { return open == q })
		return nil, Sender{}, fmt.Errorf("waiting for the answer of %s: %w", s.addr, ctx.Err())
	}
}

// forget removes requests. They are not sent again, and their answers are ignored.
func (s *session) forget(which func(*Request) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.open, func(_ uint64, q *Request) bool { return which(q) })
	maps.DeleteFunc(s.notices, func(_ topic, q *Request) bool { return which(q) })
}

// answered completes a request.
func (s *session) answered(by *conn, id uint64, answer []byte, err error) {
	if q := s.take(id); q != nil {
		q.by = by.peer
		q.Done(answer, err)
	}
}

// take removes an open request. It returns nil if there is none.
func (s *session) take(id uint64) *Request {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.open[id]
	delete(s.open, id)
	return q
}

// fail completes some requests with an error.
func (s *session) fail(err error, which func(*Request) bool) {
	for _, q := range s.takeAll(which) {
		q.Done(nil, err)
	}
}

func (s *session) takeAll(which func(*Request) bool) (taken []*Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, q := range s.open {
		if which(q) {
			taken = append(taken, q)
			delete(s.open, id)
		}
	}
	return taken
}

// writes reports whether there is something to write.
func (s *session) writes() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.conn != nil && !s.conn.ended.Load() && (s.conn.writing || len(s.conn.out) > 0)
}

// connection returns the connection, nil if there is none, and the number of the newest one.
func (s *session) connection() (c *conn, attempt uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.conn, s.attempt
}

// look is connect for callers that do not hold mu.
func (s *session) look() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn == nil {
		s.connect()
	}
}

// connect starts a goroutine that looks for the other node, unless there is one. The caller holds
// mu.
func (s *session) connect() {
	if !s.connecting {
		s.connecting = s.hub.startFor(s, s.dial)
	}
}

// dial looks for the other node until there is a connection, or nobody wants one. Calls fail with
// the first attempt that fails. The requests of streams wait on.
func (s *session) dial() {
	for goOn := true; goOn; {
		// the first attempt may have found the end of a process, whose port still accepted a
		// connection
		if fruitless := s.attempts(); fruitless > 1 {
			wait.Pause(s.hub.ctx, min(minRedial<<min(fruitless, 10), maxRedial))
		}
		err := s.hub.dial(s)
		if err != nil {
			s.fail(err, func(q *Request) bool { return q.stream == nil })
		}
		goOn = s.dialsAgain(err != nil)
	}
}

// attempts returns the number of the latest connections that have ended before anything arrived.
func (s *session) attempts() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fruitless
}

// dialsAgain reports whether the goroutine that looks for the other node has to go on.
func (s *session) dialsAgain(failed bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if failed {
		s.fruitless++
	}
	s.connecting = s.conn == nil && len(s.open) > 0 && s.hub.ctx.Err() == nil
	return s.connecting
}

// attach makes a connection that of the session, and sends all open requests again. It returns nil
// if the other node has opened a newer connection since.
func (s *session) attach(nc net.Conn, peer Sender, attempt uint64) *conn {
	c, former, claimed, failed := s.replace(nc, peer, attempt)
	if c == nil {
		return nil
	}
	if former != nil {
		former.close(errReplaced)
	}
	for q, err := range failed {
		q.Done(nil, err)
	}
	c.flush(claimed, false)
	wait.Notify(s.attached)
	return c
}

// replace makes a connection that of the session. failed are the requests that cannot be sent on
// it.
func (s *session) replace(nc net.Conn, peer Sender,
	attempt uint64) (c, former *conn, claimed bool, failed map[*Request]error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	former = s.conn
	if s.hub.ctx.Err() != nil || former != nil && former.peer.From == peer.From && attempt < former.attempt {
		return nil, nil, false, nil
	}
	c = newConn(nc, s, peer, attempt)
	if former != nil {
		s.heard += former.frames.Load()
	}
	s.conn, s.attempt = c, attempt
	failed = make(map[*Request]error)
	for _, id := range slices.Sorted(maps.Keys(s.open)) {
		if err := c.request(s.open[id]); err != nil {
			failed[s.open[id]] = err
			delete(s.open, id)
		}
	}
	for _, q := range s.notices {
		_ = c.request(q) // a notice has no caller to get the error
	}
	return c, former, c.claim(), failed
}

// detach is called when a connection has ended. The node that dials opens the next one at once.
func (s *session) detach(c *conn) {
	if s.drop(c) && !c.idle() && s.hub.cfg.Disconnected != nil {
		s.hub.cfg.Disconnected()
	}
}

// drop reports whether the connection was the session's.
func (s *session) drop(c *conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.forgetAnswers(c.answers)
	if s.conn != c {
		return false
	}
	s.conn = nil
	s.heard += c.frames.Load()
	if s.fruitless++; c.frames.Load() > 0 {
		s.fruitless = 0
	}
	if len(s.open) > 0 || s.hub.dials(s.addr) && !c.idle() {
		s.connect()
	}
	return true
}

// Stream sends requests of one kind for one group. The other node handles them in their order.
type Stream struct {
	session *session
	to      Recipient
	closed  atomic.Bool // no answer would remove a later notice
}

// Send sends a request, and does not wait for the answer. If mayWait is false, Send does not wait
// for the network either. After an error, Done is not called. A request above [MaxBody] is
// fragmented; forgetting it cancels the fragments that have not been sent.
func (t *Stream) Send(q *Request, mayWait bool) error {
	q.to, q.stream = t.to, t
	return t.session.send(q, mayWait)
}

// Notify sends a request that gets no answer, and does not wait. If the connection breaks, the
// session sends only the stream's last notice again, after the other requests. So each notice must
// make the earlier ones unnecessary.
func (t *Stream) Notify(body Body) { _ = t.Send(&Request{Body: body}, false) }

// Forget makes the session forget a request that needs no answer any more. If the request has yet
// to be sent, Send will do nothing. When Forget returns, the session does not use the body any
// more.
func (t *Stream) Forget(q *Request) {
	t.session.mu.Lock()
	defer t.session.mu.Unlock()
	q.forgotten = true
	if t.session.open[q.id] == q {
		delete(t.session.open, q.id)
	}
}

// Close makes the session forget all requests of the stream.
func (t *Stream) Close() {
	t.closed.Store(true)
	t.session.forget(func(q *Request) bool { return q.stream == t })
}

// Abort ends a Send that hangs, because the other node reads nothing. The session opens another
// connection.
func (t *Stream) Abort() {
	if c := t.session.stuck(); c != nil {
		c.close(errUnread)
	}
}

// stuck returns the connection if a goroutine writes to it.
func (s *session) stuck() *conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn != nil && s.conn.writing {
		return s.conn
	}
	return nil
}
