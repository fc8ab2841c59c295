package rpc

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// readBuffer is the size of one read, unless a body is larger.
	readBuffer = 32 << 10
	// maxKept is the largest buffer that a connection keeps for the next write, and the maximum
	// size of one write.
	maxKept = 256 << 10
	// maxUnread is the maximum of answers that the other node may leave unread while all requests
	// together take too much memory.
	maxUnread = 64 << 10
	// fewRequests is the number of open requests up to which a frame is written at once.
	fewRequests = 8
	// checkPause is the time between two checks of a connection.
	checkPause = 500 * time.Millisecond
	// maxSilent is the number of checks after which a connection ends if nothing arrives, although
	// this node waits for something, or if the other node reads nothing.
	maxSilent = 3
	// maxPartial is the number of checks after which a connection ends if a request has begun to
	// arrive, and is not complete.
	maxPartial = 10
	// maxIdle is the number of checks after which an unused connection ends.
	maxIdle = 120
)

var (
	errReplaced = errors.New("the other node has opened another connection")
	errSilent   = errors.New("the other node does not answer")
	errSlow     = errors.New("large request makes too little progress")
	errIdle     = errors.New("unused")
	errUnread   = errors.New("the other node reads no answers")
)

// conn is one connection of a session.
type conn struct {
	net.Conn
	session *session
	peer    Sender
	attempt uint64

	unsent
	reassembly reassembly
	frames     atomic.Uint64 // that have arrived
	served     atomic.Int32  // requests of the other node that are being handled
	receiving  atomic.Bool   // a request has begun to arrive, and takes memory
	reader     atomic.Int32  // readerWaits, readerWorks or readerOwes
	ended      atomic.Bool
	once       sync.Once
	reason     error // why the connection has ended
	checked    checked
}

// The states of the goroutine that reads a connection.
const (
	readerWaits = iota // for bytes from the other node
	readerWorks        // on frames that have arrived
	readerOwes         // it works, and will write the unsent frames before it waits again
)

// unsent has the frames that have not been written. The session's mutex guards it.
type unsent struct {
	out, spare []byte
	large      fragmenter
	writing    bool          // a goroutine writes
	writes     atomic.Uint64 // the number of finished writes
	answers    int64         // bytes of answers that have not been written, and are accounted for
}

// checked is the state of the last check. Only check uses it.
type checked struct {
	timer   *time.Timer
	frames  uint64
	writes  uint64
	paces   int64 // multiples of minPace that have arrived in fragments
	slow    int   // checks since paces has changed, while a large request holds memory
	silent  int   // checks since the last frame, while this node waits for one
	stuck   int   // checks since the last write, while there is something to write
	partial int   // checks since a request has begun to arrive
	idle    int   // checks since the connection was used
}

func newConn(nc net.Conn, s *session, peer Sender, attempt uint64) *conn {
	c := &conn{Conn: nc, session: s, peer: peer, attempt: attempt}
	c.large.window = minWindow
	c.checked.timer = panics.AfterFunc(s.hub.cfg.Fail, checkPause, c.check)
	return c
}

// close ends the connection. The goroutine that reads it notices.
func (c *conn) close(reason error) {
	c.once.Do(func() {
		c.reason = reason
		c.ended.Store(true)
		_ = c.Conn.Close() // everything that was not answered is sent again
	})
}

// idle reports whether the connection was closed because nobody used it.
func (c *conn) idle() bool { return c.reason == errIdle }

// request adds a request to the unsent frames. The caller holds the session's mutex.
func (c *conn) request(q *Request) error {
	if q.to.Incarnation != 0 && q.to.Incarnation != c.peer.From {
		return fmt.Errorf("%w: %s is incarnation %s, not %s", ErrGone, c.session.addr, c.peer.From, q.to.Incarnation)
	}
	h := head{typ: typeCall, kind: q.to.Kind, group: q.to.Group, id: q.id}
	if q.Done == nil {
		h.typ = typeNotice
	} else if q.stream != nil {
		h.typ = typeOrdered
	}
	out := &c.out
	if earlier := c.large.last(topic{h.group, h.kind}); earlier != nil && h.typ != typeCall {
		out = &earlier.behind
	}
	at := len(*out)
	b := appendHead(*out, h)
	if q.Body != nil {
		b = q.Body.AppendTo(b)
	}
	q.copies++
	if body := b[at+headSize:]; len(body) > MaxBody && h.typ == typeOrdered {
		if len(b) <= cap(*out) { // the next frame would overwrite it
			body = slices.Clone(body)
		}
		c.large.queue = append(c.large.queue, &largeRequest{head: h, rest: body})
		return nil
	}
	var err error
	*out, err = finish(b, at)
	return err
}

// hasOutput reports whether something can be written now. The caller holds the session's mutex.
func (c *conn) hasOutput() bool { return len(c.out) > 0 || c.large.ready() }

// claim makes the caller the one who writes, if there is something to write and nobody does. The
// caller holds the session's mutex.
func (c *conn) claim() bool {
	if c.writing || !c.hasOutput() {
		return false
	}
	c.writing = true
	return true
}

// write writes the unsent frames. The caller has claimed the connection. Callers with a request of
// their own write once. If others have added frames meanwhile, another goroutine goes on.
func (c *conn) write(times int) {
	if c.isBusy() {
		runtime.Gosched() // so that others can add their frames: one system call costs as much as many frames
	}
	for out, answers := c.next(nil, 0, times != 0); len(out) > 0; out, answers = c.next(out, answers, times != 0) {
		times--
		c.writeAll(out)
	}
}

func (c *conn) writeAll(out []byte) {
	for len(out) > 0 && !c.ended.Load() {
		n, err := c.Write(out[:min(len(out), maxKept)])
		out = out[n:]
		c.wrote(err)
	}
}

// wrote takes the result of a write.
func (c *conn) wrote(err error) {
	c.writes.Add(1)
	if err != nil {
		c.close(fmt.Errorf("writing: %w", err))
	}
}

// writeAsync is write for a caller that must not block.
func (c *conn) writeAsync() { c.session.hub.startWriter(func() { c.write(-1) }) }

// isBusy reports whether several requests are open.
func (c *conn) isBusy() bool {
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	return len(c.session.open)+int(c.served.Load()) > fewRequests
}

// next ends a write, and returns the frames of the next one with the size of the answers among
// them. If the caller must not go on, another goroutine does.
func (c *conn) next(written []byte, answered int64, mayGoOn bool) (out []byte, answers int64) {
	s := c.session
	s.mu.Lock()
	defer s.mu.Unlock()
	c.forgetAnswers(answered)
	if written != nil && cap(written) <= maxKept {
		c.spare = written[:0]
	}
	if mayGoOn {
		c.out = c.large.appendNext(c.out, s.open)
	}
	if !c.hasOutput() || c.ended.Load() {
		c.writing = false
		return nil, 0
	}
	if !mayGoOn {
		c.writeAsync()
		return nil, 0
	}
	out, answers = c.out, c.answers
	c.out, c.spare = c.spare, nil
	return out, answers
}

// reply sends a frame that answers the other node. If mayWait is false, reply returns at once.
func (c *conn) reply(h head, code Code, body []byte, mayWait bool) {
	claimed, tooMuch := c.add(h, code, body)
	if tooMuch {
		c.close(errUnread)
	}
	c.flush(claimed, mayWait)
}

// add adds a frame to the unsent ones. It reports whether the caller has to write them, and whether
// the other node leaves too many answers unread.
func (c *conn) add(h head, code Code, body []byte) (claimed, tooMuch bool) {
	s := c.session
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.ended.Load() {
		return false, false
	}
	at := len(c.out)
	c.out = appendHead(c.out, h)
	if h.typ == typeRefusal {
		c.out = append(c.out, byte(code))
	}
	c.out = append(c.out, body...)
	if _, err := finish(c.out, at); err != nil {
		text := err.Error()
		c.out = append(appendHead(c.out[:at], head{typ: typeRefusal, id: h.id}), byte(Failed))
		c.out, _ = finish(append(c.out, text...), at) // short enough
	}
	size := int64(len(c.out) - at)
	c.answers += size
	tooMuch = s.hub.memory.Add(size) > s.hub.cfg.MaxMemory && c.answers > maxUnread
	return c.claim(), tooMuch
}

// forgetAnswers says that answers of so many bytes do not take memory any more. The caller holds
// the session's mutex.
func (c *conn) forgetAnswers(bytes int64) {
	bytes = min(bytes, c.answers)
	c.answers -= bytes
	c.session.hub.memory.Add(-bytes)
}

// flush writes the unsent frames if the caller has claimed the connection.
func (c *conn) flush(claimed, mayWait bool) {
	switch {
	case !claimed:
	case mayWait:
		c.write(1)
	case !c.reader.CompareAndSwap(readerWorks, readerOwes):
		c.writeAsync()
	}
}

// Read waits for bytes from the other node. It first writes the answers to the frames that have
// arrived, so they share one system call.
func (c *conn) Read(b []byte) (int, error) {
	if c.reader.Swap(readerWaits) == readerOwes {
		c.writeAsync()
	}
	defer c.reader.Store(readerWorks)
	return c.Conn.Read(b)
}

// read takes the frames of the other node until the connection ends, and returns the reason.
func (c *conn) read() error {
	defer func() {
		c.checked.timer.Stop()
		c.reassembly.cancel()
		c.session.detach(c)
	}()
	r := bufio.NewReaderSize(c, readBuffer)
	for {
		if err := c.frame(r); err != nil {
			c.close(err)
			return c.reason
		}
		c.frames.Add(1)
	}
}

// frame takes one frame.
func (c *conn) frame(r *bufio.Reader) error {
	b, err := r.Peek(headSize)
	if err != nil {
		return err
	}
	h, err := parseHead(b)
	if err != nil {
		return err
	}
	_, _ = r.Discard(headSize) // which Peek has read
	switch h.typ {
	case typeCall, typeOrdered, typeNotice:
		return c.serve(r, h)
	case typeLarge:
		return c.startLarge(r, h)
	case typeFragment, typeCancel:
		return c.continueLarge(r, h)
	case typeAck:
		claimed, err := c.acknowledged()
		if err != nil {
			return err
		}
		c.flush(claimed, false)
	case typePing:
		c.reply(head{typ: typePong}, 0, nil, false)
	case typeAnswer, typeRefusal:
		return c.answer(r, h)
	case typeTransfer:
		return fmt.Errorf("%w: a transfer on the connection of a session", errMalformed)
	}
	_, err = r.Discard(h.size)
	return err
}

// answer takes the answer to a request. Small answers are not copied.
func (c *conn) answer(r *bufio.Reader, h head) error {
	var body []byte
	var err error
	if h.size <= r.Size() {
		body, err = r.Peek(h.size)
	} else {
		body = make([]byte, h.size)
		_, err = io.ReadFull(r, body)
	}
	if err != nil {
		return err
	}
	if h.typ == typeRefusal {
		c.session.answered(c, h.id, nil, parseRefusal(body))
	} else {
		c.session.answered(c, h.id, body, nil)
	}
	if h.size <= r.Size() {
		_, err = r.Discard(h.size)
	}
	return err
}

// check ends a connection that is silent, stuck or unused. A network that drops packets breaks no
// connection, and after it has healed, TCP may wait for seconds before it sends again.
func (c *conn) check() {
	s, k := c.session, &c.checked
	frames := c.frames.Load()
	waits, unsent, overdue := c.expects()
	writes := c.writes.Load()
	quiet := frames == k.frames
	k.silent, k.stuck = next(k.silent, quiet && waits), next(k.stuck, writes == k.writes && unsent)
	k.partial = next(k.partial, quiet && c.receiving.Load())
	k.idle = next(k.idle, quiet && !waits && c.served.Load() == 0)
	paces := c.reassembly.received.Load() / minPace
	k.slow = next(k.slow, paces == k.paces && c.reassembly.holdsMemory.Load())
	k.frames, k.writes, k.paces = frames, writes, paces
	switch {
	case k.silent >= maxSilent, k.stuck >= maxSilent, k.partial >= maxPartial:
		c.close(errSilent)
	case overdue, k.slow >= int(maxStall/checkPause):
		c.close(errSlow)
	case k.idle >= maxIdle && s.hub.dials(s.addr), k.idle >= 2*maxIdle: // the other node should have ended it
		c.close(errIdle)
	case c.ended.Load():
	case k.silent+k.stuck+k.partial == 0:
		k.timer.Reset(wait.Beat(checkPause))
	default: // a suspect connection gets whole pauses
		if k.silent > 0 { // the checks must go on even if a write hangs
			s.hub.start(func() { c.reply(head{typ: typePing}, 0, nil, true) })
		}
		k.timer.Reset(checkPause)
	}
}

// expects reports whether this node awaits a response, whether there is something to write, and
// whether the acknowledgement of a fragment is overdue.
func (c *conn) expects() (waits, unsent, overdue bool) {
	s := c.session
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.open) > 0, len(c.out) > 0 || c.writing, c.large.overdue()
}

func next(n int, again bool) int {
	if again {
		return n + 1
	}
	return 0
}
