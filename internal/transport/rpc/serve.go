package rpc

import (
	"bufio"
	"errors"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/transport"
)

const (
	// maxServed is the maximum number of requests of one node that are handled at the same time.
	maxServed = 512
	// requestCost is accounted for each request, beside its body.
	requestCost = 1 << 10
	// smallRequests is the memory that only requests of up to requestCost bytes may take, such as
	// heartbeats. Large requests must not keep them out.
	smallRequests = 4 << 20
)

// Handler handles requests. First it runs on the goroutine that reads the connection, with mayWait
// false. Then it must return at once. If it would have to wait, it returns false, and is called
// again on another goroutine, with mayWait true.
type Handler func(q *Incoming, mayWait bool) bool

// Sender is the node at the other end of a session. Only the session says who has sent a message: a
// message that names its own sender could name any node.
type Sender struct {
	Addr   string                // the node's name
	From   transport.Incarnation // of the node
	Origin uint64                // identifies the operations of the node's process
}

// ID returns the ID under which the node is, or would be, in a configuration of Raft.
func (s Sender) ID() raft.ServerID { return raft.ServerID(transport.Address(s.Addr, s.From)) }

// Incoming is a request of another node. The handler must call Answer or Refuse once. It may do so
// later. If the other node forgets the request by itself, Release is enough.
type Incoming struct {
	Sender
	Group uint16
	Kind  Kind
	Body  []byte // belongs to the handler
	// Notice says that the sender wants no answer. Answer and Refuse then only call Release.
	Notice bool

	// Content is the rest of a transfer, with Size bytes. It ends with the handler. Nil: the
	// request is none.
	Content io.Reader
	Size    int64

	conn *conn
	id   uint64
	cost int64
	over atomic.Bool // the request is not accounted for any more
	said atomic.Bool // there is an answer
}

// Answer answers the request. If mayWait is false, Answer returns at once.
func (q *Incoming) Answer(answer []byte, mayWait bool) {
	q.say(head{typ: typeAnswer, id: q.id}, 0, answer, mayWait)
}

// Refuse answers the request with an error.
func (q *Incoming) Refuse(code Code, err error) {
	q.say(head{typ: typeRefusal, id: q.id}, code, []byte(err.Error()), false)
}

func (q *Incoming) say(h head, code Code, body []byte, mayWait bool) {
	q.Release()
	if q.said.Swap(true) || q.Notice {
		return
	}
	if q.Content != nil { // the connection ends with the handler, so the answer is written at once
		_ = q.conn.SetWriteDeadline(time.Now().Add(helloTimeout))
		mayWait = true
	}
	q.conn.reply(h, code, body, mayWait)
}

// Go runs f on a goroutine for which the hub waits at its end. If the hub has ended, f does not
// run.
func (q *Incoming) Go(f func()) {
	if !q.conn.session.hub.start(f) {
		q.Release()
	}
}

// reserve accounts for the request. It returns false if a limit is exceeded. Release must follow in
// any case.
func (q *Incoming) reserve() bool {
	hub := q.conn.session.hub
	served, memory, limit := q.conn.served.Add(1), hub.memory.Add(q.cost), hub.cfg.MaxMemory
	if q.cost <= 2*requestCost {
		limit += smallRequests
	}
	return served <= maxServed && memory <= limit
}

// Release says that the request does not count against the limits any more, for example because
// another limit counts it. An answer may still follow.
func (q *Incoming) Release() {
	if !q.over.Swap(true) {
		q.conn.served.Add(-1)
		q.conn.session.hub.memory.Add(-q.cost)
	}
}

var (
	errBusy    = errors.New("this node handles too many requests at the moment")
	errNoGroup = errors.New("this node does not handle such a request, or has no part in its group")
)

func (c *conn) newIncoming(h head) *Incoming {
	return &Incoming{Sender: c.peer, Group: h.group, Kind: h.kind, Notice: h.typ == typeNotice, conn: c, id: h.id,
		cost: int64(h.size) + requestCost}
}

// serve reads a request, and has it handled.
func (c *conn) serve(r *bufio.Reader, h head) error {
	q := c.newIncoming(h)
	if !q.reserve() {
		_, err := r.Discard(h.size)
		q.Refuse(Busy, errBusy)
		return err
	}
	q.Body = make([]byte, h.size)
	c.receiving.Store(true)
	_, err := io.ReadFull(r, q.Body)
	c.receiving.Store(false)
	if err != nil {
		q.Release()
		return err
	}
	c.dispatch(q, h.typ != typeCall)
	return nil
}

// dispatch passes a complete request to its handler.
func (c *conn) dispatch(q *Incoming, ordered bool) {
	hub := c.session.hub
	handle := hub.route(topic{q.Group, q.Kind}).handle
	switch {
	case handle == nil:
		q.Refuse(NoGroup, errNoGroup)
	case ordered:
		c.session.enqueue(handle, q)
	case !handle(q, false):
		if !hub.start(func() { handle(q, true) }) {
			q.Release()
		}
	}
}

// lane has the requests of one stream that wait for their turn.
type lane struct {
	busy    bool // a request is being handled
	waiting []*Incoming
}

// enqueue handles a request after the previous one of its stream.
func (s *session) enqueue(handle Handler, q *Incoming) {
	l, busy := s.occupy(q)
	if busy {
		return
	}
	handled := handle(q, false)
	if s.goesOn(l, q, handled) && !s.hub.start(func() { s.drain(handle, l) }) {
		q.Release()
	}
}

// occupy returns the lane of a request. If the lane is busy, the request waits there.
func (s *session) occupy(q *Incoming) (l *lane, busy bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l = s.lanes[topic{q.Group, q.Kind}]
	if l == nil {
		l = new(lane)
		s.lanes[topic{q.Group, q.Kind}] = l
	}
	if l.busy {
		l.waiting = append(l.waiting, q)
		return l, true
	}
	l.busy = true
	return l, false
}

// goesOn reports whether requests wait in a lane. A request that was not handled is the first of
// them.
func (s *session) goesOn(l *lane, q *Incoming, handled bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !handled {
		l.waiting = slices.Insert(l.waiting, 0, q)
	}
	l.busy = len(l.waiting) > 0
	return l.busy
}

// nextIn returns the next request in a lane, nil if there is none.
func (s *session) nextIn(l *lane) *Incoming {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l.busy = len(l.waiting) > 0; !l.busy {
		return nil
	}
	q := l.waiting[0]
	l.waiting = l.waiting[1:]
	return q
}

// drain handles the waiting requests of a stream. Requests of a connection that has ended are
// skipped: the other node sends them again.
func (s *session) drain(handle Handler, l *lane) {
	for q := s.nextIn(l); q != nil; q = s.nextIn(l) {
		if q.conn.ended.Load() {
			q.Release()
		} else {
			handle(q, true)
		}
	}
}
