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

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// helloTimeout bounds an attempt to find the other node: dialing, the hello, and until the
	// other node has dialed back.
	helloTimeout = time.Second
	// maxFarewell is how long Close waits for answers to be written.
	maxFarewell = 100 * time.Millisecond
)

// Config connects a Hub with the rest of the node. The functions may be called from many
// goroutines.
type Config struct {
	// Addr is the address that other nodes dial, and the name of this node.
	Addr string
	// Place is the address that other nodes dial if this node has moved since it got its name.
	// Empty: Addr.
	Place string
	// Self is this incarnation.
	Self transport.Incarnation
	// Origin identifies the operations of this process. 0: Self.
	Origin uint64
	// Dial opens a connection to the node at an address, and returns the incarnation of that node.
	// The other node must pass the connection to Receive if it is for a transfer, else to Serve.
	Dial func(ctx context.Context, addr string, transfer bool) (net.Conn, transport.Incarnation, error)
	// Verify checks that the node at the other end of a connection may use an address. Nil: each
	// node may use any address.
	Verify func(nc net.Conn, addr string) error
	// Disconnected is called when a connection has broken. It must not wait. May be nil.
	Disconnected func()
	// SharesAddress is called when a process with this node's own address has connected. May be
	// nil.
	SharesAddress func()
	// MaxMemory is the maximum size in bytes of all requests that are received or handled at the
	// same time.
	MaxMemory int64
	// Fail stops the node after a panic.
	Fail func(error)
	Log  hclog.Logger
}

// Hub has the sessions of one incarnation of this node.
type Hub struct {
	cfg      Config
	ctx      context.Context // ends when Close begins
	stop     context.CancelFunc
	jobs     chan func()   // taken by goroutines that wait for something to do
	waiting  atomic.Int32  // the number of these goroutines
	memory   atomic.Int64  // of the requests that are being handled
	attempts atomic.Uint64 // to open a connection

	mu       sync.Mutex // guards the fields below
	closed   bool       // no new work starts, except for writers
	stopped  bool       // no writers start either
	sessions map[string]*session
	aliases  map[string]alias // by the address at which a node with another address has answered
	routes   map[topic]route
	running  panics.Group
}

// New returns a hub without sessions.
func New(cfg Config) *Hub {
	h := &Hub{
		cfg:      cfg,
		jobs:     make(chan func()),
		sessions: make(map[string]*session),
		aliases:  make(map[string]alias),
		routes:   make(map[topic]route),
	}
	h.running.Fail = cfg.Fail
	h.ctx, h.stop = context.WithCancel(context.Background())
	// a process that goes on with the same incarnation has higher numbers
	h.attempts.Store(uint64(time.Now().UnixNano()))
	h.Handle(0, KindPing, func(q *Incoming, mayWait bool) bool { q.Answer(nil, mayWait); return true })
	return h
}

// alias is the address of a node that has answered at another one.
type alias struct {
	addr  string
	found time.Time
}

// aliasFor is how long an alias counts. A host name can lead to another node at any time, also
// while the former node still answers.
const aliasFor = time.Second

// topic is the subject of a request.
type topic struct {
	group uint16
	kind  Kind
}

// route is how this node handles the requests of a topic.
type route struct {
	handle Handler
	large  LargePolicy
}

// Handle sets the handler of the requests of one kind for one group. nil: this node handles them no
// more.
func (h *Hub) Handle(group uint16, kind Kind, f Handler) {
	h.HandleLarge(group, kind, f, LargePolicy{})
}

// HandleLarge is like Handle, but also accepts the requests above [MaxBody] that policy allows.
func (h *Hub) HandleLarge(group uint16, kind Kind, f Handler, policy LargePolicy) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if f == nil {
		delete(h.routes, topic{group, kind})
		return
	}
	h.routes[topic{group, kind}] = route{f, policy}
}

func (h *Hub) route(t topic) route {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.routes[t]
}

// Call sends a request to the node with a name, and waits for the answer. The answer belongs to the
// caller. If the connection breaks, the request is sent again. The error is a [*RefusedError] if
// the other node has refused the request.
func (h *Hub) Call(ctx context.Context, addr string, to Recipient, body Body) ([]byte, error) {
	answer, _, err := h.Ask(ctx, addr, true, to, body)
	return answer, err
}

// Ask is Call that also returns the node that has answered. If named is not set, the address may
// not be the name of that node.
func (h *Hub) Ask(ctx context.Context, addr string, named bool, to Recipient, body Body) ([]byte, Sender, error) {
	answer, by, err := h.session(addr, named).call(ctx, to, body)
	if errors.Is(err, errAlias) {
		answer, by, err = h.session(addr, named).call(ctx, to, body)
	}
	return answer, by, err
}

// KindPing is the kind of Ping.
const KindPing Kind = 0

// Ping returns nil if the node at an address answers.
func (h *Hub) Ping(ctx context.Context, addr string) error {
	_, err := h.Call(ctx, addr, Recipient{Kind: KindPing}, nil)
	return err
}

// Heard returns the number of frames that have arrived from the node at an address, and the
// incarnation of that node, 0 if there is no connection. While the number grows, the node lives.
func (h *Hub) Heard(addr string) (frames uint64, from transport.Incarnation) {
	s := h.session(addr, true)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn == nil {
		return s.heard, 0
	}
	return s.heard + s.conn.frames.Load(), s.conn.peer.From
}

// Stream returns a stream to the node at an address.
func (h *Hub) Stream(addr string, to Recipient) *Stream {
	return &Stream{session: h.session(addr, true), to: to}
}

// Identify returns the incarnation of the node at an address. It always opens a connection, which
// says more than an answer on the connection of a session: the address leads to that node now.
func (h *Hub) Identify(ctx context.Context, addr string) (transport.Incarnation, error) {
	return h.IdentifyAt(ctx, h.Place(addr))
}

// IdentifyAt is Identify that dials the address, also if a node with that name has moved.
func (h *Hub) IdentifyAt(ctx context.Context, addr string) (transport.Incarnation, error) {
	nc, peer, err := h.cfg.Dial(ctx, addr, true)
	if err != nil {
		return 0, fmt.Errorf("%w: %w", ErrUnreachable, err)
	}
	return peer, nc.Close()
}

// NameAt returns the name of an incarnation at an address. It opens a connection only for that
// question. If another incarnation answers, the error is ErrGone.
func (h *Hub) NameAt(ctx context.Context, addr string, of transport.Incarnation) (string, error) {
	nc, peer, err := h.cfg.Dial(ctx, addr, false)
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrUnreachable, err)
	}
	defer nc.Close()
	if peer != of {
		return "", ErrGone
	}
	defer panics.AfterEnd(h.cfg.Fail, ctx, func() { _ = nc.Close() })()
	other, err := greet(nc, h.hello(0, 0))
	if err == nil && other.addr != addr { // Dial has verified the address
		err = h.verify(nc, other.addr)
	}
	return other.addr, err
}

// Close ends all sessions. It waits for all goroutines, which includes the handlers. Open requests
// fail with ErrClosed. Answers that have yet to be written get a moment for that.
func (h *Hub) Close() {
	sessions := h.markClosed()
	for began := time.Now(); slices.ContainsFunc(sessions, (*session).writes) && time.Since(began) < maxFarewell; {
		wait.Pause(h.ctx, time.Millisecond)
	}
	h.markStopped()
	for _, s := range sessions {
		if c, _ := s.connection(); c != nil {
			c.close(ErrClosed)
		}
		s.fail(ErrClosed, func(*Request) bool { return true })
	}
	h.running.Wait()
}

// markClosed makes the hub take nothing new, and returns all sessions.
func (h *Hub) markClosed() []*session {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.closed = true
	return slices.Collect(maps.Values(h.sessions))
}

// markStopped ends the grace period for unwritten responses.
func (h *Hub) markStopped() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stopped = true
	h.stop()
}

// session returns the session with the node at an address. named: the address is the node's name.
//
// The schedule that requires the difference: three nodes come back from their data directories, and
// each has moved to the former address of the next one. A question to everybody at these addresses
// must not go to the nodes that have these names.
func (h *Hub) session(addr string, named bool) *session {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := h.find(addr, named)
	s.wanted, s.named = true, s.named || named
	return s
}

// find returns the session with the node at an address. The caller holds mu.
func (h *Hub) find(addr string, named bool) *session {
	if a, ok := h.aliases[addr]; ok && !named && time.Since(a.found) < aliasFor {
		addr = a.addr
	}
	s := h.sessions[addr]
	if s == nil {
		s = newSession(h, addr)
		h.sessions[addr] = s
	}
	return s
}

// Place returns where to dial the node with an address. A node with a data directory keeps its name
// if it moves.
func (h *Hub) Place(addr string) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if s := h.sessions[addr]; s != nil && s.place != "" {
		return s.place
	}
	return addr
}

// Moved records where another node has found the one with an address, unless this node knows a
// place. If the node was not there, this hub first dials the address. The others may not know yet
// that the node has moved again, and would tell each other the old place for ever.
func (h *Hub) Moved(addr, place string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if s := h.find(addr, true); s.place == "" && s.left != place {
		s.wanted, s.named, s.place = true, true, place
	}
}

// dials reports whether this node dials the connection to another one.
func (h *Hub) dials(addr string) bool { return h.cfg.Addr < addr }

// MovedError is [ErrMoved] with the name of the node that has answered.
type MovedError struct{ Found string }

// Error names the node that has answered.
func (e *MovedError) Error() string {
	return fmt.Sprintf("%v, and %s answers there", ErrMoved, e.Found)
}

// Unwrap returns [ErrMoved].
func (e *MovedError) Unwrap() error { return ErrMoved }

// errAlias is returned if the node at an address has another address. The next call uses that one.
var errAlias = errors.New("the node has another address")

// dial opens the connection of a session, or has the other node do so.
func (h *Hub) dial(s *session) error {
	ctx, cancel := context.WithTimeout(h.ctx, helloTimeout)
	defer cancel()
	place := h.Place(s.addr)
	nc, peer, err := h.cfg.Dial(ctx, place, false)
	if err != nil {
		h.missed(s, place)
		return fmt.Errorf("%w: %w", ErrUnreachable, err)
	}
	attempt := uint64(0)
	if !h.isAlias(s) {
		attempt = h.attempts.Add(1)
	}
	_, lost := s.connection()
	stop := panics.AfterEnd(h.cfg.Fail, ctx, func() { _ = nc.Close() })
	other, err := greet(nc, h.hello(attempt, lost))
	addr := other.addr
	if err == nil && addr != place { // Dial has verified the place
		err = h.verify(nc, addr)
	}
	if !stop() {
		err = ctx.Err()
	}
	if err != nil || addr != s.addr || !h.dials(addr) || attempt == 0 {
		_ = nc.Close()
	}
	if err == nil {
		h.setAlias(s, addr != s.addr)
	}
	switch {
	case err != nil:
		return fmt.Errorf("%w: the hello of %s: %w", ErrUnreachable, s.addr, err)
	case peer == h.cfg.Self:
		return fmt.Errorf("%w: %s is an address of this node", ErrSelf, s.addr)
	case addr == h.cfg.Addr:
		return fmt.Errorf("%w: %w, %s: check WithAdvertiseAddr on both", ErrUnreachable, ErrSameAddress, addr)
	case addr != s.addr:
		h.mu.Lock()
		defer h.mu.Unlock()
		if s.wanted { // else a stranger has sent this address
			found := h.find(addr, true)
			found.wanted, found.named, found.place = true, true, other.place
			h.aliases[s.addr] = alias{addr, time.Now()}
		}
		if s.named {
			s.leaves(place)
			return fmt.Errorf("%w: %s %w", ErrUnreachable, s.addr, &MovedError{Found: addr})
		}
		return errAlias
	case h.dials(addr) && attempt == 0:
		return h.dial(s)
	case h.dials(addr):
		if c := s.attach(nc, Sender{addr, peer, other.origin}, attempt); c == nil ||
			!h.startFor(s, func() { h.read(c) }) {
			_ = nc.Close()
		}
		return nil
	}
	select {
	case <-s.attached:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: %s answers, but cannot dial this node at %s", ErrUnreachable, s.addr, h.cfg.Addr)
	}
}

// isAlias reports whether the node at the address of a session had another name at the last look.
//
// This node finds such addresses in the name server, and asks again and again who is there. It
// must not open the connection of the two nodes for that, because it would end the present one.
func (h *Hub) isAlias(s *session) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return s.alias
}

func (h *Hub) setAlias(s *session, alias bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s.alias = alias
}

// missed records that the other node was not found at a place.
func (h *Hub) missed(s *session, place string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s.leaves(place)
	// they may lead to another node now
	maps.DeleteFunc(h.aliases, func(_ string, a alias) bool { return a.addr == s.addr })
}

// leaves records that the other node was not found at a place. It forgets the place, unless the
// node has told another one by now. The caller holds the hub's mutex.
func (s *session) leaves(place string) {
	s.left = place
	switch place {
	case s.place:
		s.place = ""
	case s.addr:
		s.left = ""
	}
}

// Serve serves a connection that another node has opened, until the connection ends.
func (h *Hub) Serve(nc net.Conn, peer transport.Incarnation) {
	defer nc.Close()
	_ = nc.SetDeadline(time.Now().Add(helloTimeout))
	other, err := h.hear(nc, nc)
	if err == nil {
		_, err = nc.Write(h.hello(0, 0).appendTo(nil))
	}
	addr := other.addr
	if err == nil && addr == h.cfg.Addr && peer != h.cfg.Self && h.cfg.SharesAddress != nil {
		h.cfg.SharesAddress()
	}
	if err != nil || addr == h.cfg.Addr {
		h.cfg.Log.Debug("a connection of another node ended at its hello", "from", nc.RemoteAddr(), "addr", addr,
			"error", err)
		return
	}
	_ = nc.SetDeadline(time.Time{})
	s := h.enter(addr, other.place)
	defer h.leave(s)
	if h.dials(addr) {
		s.redial(Sender{addr, peer, other.origin}, other.lost)
		return
	}
	if other.attempt == 0 {
		return // the other node only asks who is here
	}
	if c := s.attach(nc, Sender{addr, peer, other.origin}, other.attempt); c != nil {
		h.read(c)
	}
}

// enter begins a use of the session with a node that has dialed this one. leave ends it.
func (h *Hub) enter(addr, place string) *session {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := h.find(addr, true)
	s.named, s.place = true, place
	s.users++
	return s
}

// redial opens a new connection, unless the present one is as good. lost is the number of the last
// connection that the other node had, 0 if it had none.
//
// A node with several addresses gets such a call for each address that the other node finds in a
// name server. These calls must not end the connection that both nodes use.
func (s *session) redial(peer Sender, lost uint64) {
	c, _ := s.connection()
	if c == nil {
		s.look()
	}
	if c != nil && (c.peer != peer || c.attempt <= lost) {
		c.close(errReplaced) // and detach connects
	}
}

func (h *Hub) read(c *conn) {
	err := c.read()
	if h.ctx.Err() == nil {
		h.cfg.Log.Debug("a connection ended", "node", c.session.addr, "error", err)
	}
}
