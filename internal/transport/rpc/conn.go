package rpc

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// readBufferSize is the size of one read, unless a body is larger.
	readBufferSize = 32 << 10
	// maxWriteSize is the maximum size of one write, and of a write buffer that is kept for reuse.
	maxWriteSize = 256 << 10
	// maxUnreadBytes is the size of the unwritten responses above which a connection is closed, if the pool
	// is also over its memory limit.
	maxUnreadBytes = 64 << 10
	// checkInterval is the time between health checks of a connection.
	checkInterval = 500 * time.Millisecond
	// maxSilentChecks is the number of checks after which a connection is closed if responses are
	// outstanding but nothing arrives, or if the peer reads nothing.
	maxSilentChecks = 3
	// maxPartialChecks is the number of checks after which a connection is closed if a request has arrived
	// only in part.
	maxPartialChecks = 10
	// maxIdleChecks is the number of checks after which an unused connection is closed.
	maxIdleChecks = 120
)

var (
	errReplaced          = errors.New("connection replaced by a newer one")
	errPeerNotResponding = errors.New("peer is not responding")
	errStalled           = errors.New("large request stalled")
	errIdle              = errors.New("connection is idle")
	errPeerNotReading    = errors.New("peer is not reading")
)

// conn is one network connection to a peer.
type conn struct {
	net.Conn
	peer    *peer
	remote  Sender
	connSeq uint64 // sequence number assigned by the dialer; newer connections have higher ones

	output
	reassembly     reassembly
	framesReceived atomic.Uint64 // see Pool.FramesReceived
	inbound        atomic.Int32  // inbound requests being handled
	receiving      atomic.Bool   // a partly received request holds memory
	readerState    atomic.Int32  // readerWaiting, readerBusy or readerMustFlush
	closed         atomic.Bool
	once           sync.Once
	closeReason    error // why the connection was closed
	checks         checkState
}

// States of a connection's reader goroutine.
const (
	readerWaiting   = iota // blocked on the network
	readerBusy             // processing frames
	readerMustFlush        // processing frames, and must flush the output before it blocks again
)

// output buffers the frames that have not been written yet. It is guarded by peer.mu.
type output struct {
	out, spare    []byte        // buffered frames, and an empty buffer to swap in during a write
	large         fragmenter    // sends the requests above maxUnfragmented
	writing       bool          // a goroutine is flushing the output; only one may do so at a time
	writes        atomic.Uint64 // completed writes
	responseBytes int64         // size of unwritten responses, charged to the pool's memory
}

// checkState is carried from one health check to the next. Only conn.check uses it. The int fields count
// consecutive checks.
type checkState struct {
	timer    *time.Timer
	frames   uint64 // conn.framesReceived at the last check
	writes   uint64 // conn.writes at the last check
	progress int64  // bytes received in fragments, in units of minProgress
	slow     int    // checks without progress while a large request holds memory
	silent   int    // checks since the last frame, while a response is outstanding
	stuck    int    // checks since the last write, while output is pending
	partial  int    // checks during which a request was partly received
	idle     int    // checks since the connection was last used
}

func newConn(nc net.Conn, pr *peer, remote Sender, connSeq uint64) *conn {
	c := &conn{Conn: nc, peer: pr, remote: remote, connSeq: connSeq}
	c.large.window = minWindow
	c.checks.timer = panics.AfterFunc(pr.pool.cfg.Fail, checkInterval, c.check)
	return c
}

// close closes the connection, which stops its reader.
func (c *conn) close(reason error) {
	c.once.Do(func() {
		c.closeReason = reason
		c.closed.Store(true)
		c.peer.pool.flushed.Broadcast()
		_ = c.Conn.Close() // outstanding requests are resent on the next connection
	})
}

// closedIdle reports whether the connection was closed for being unused.
func (c *conn) closedIdle() bool { return c.closeReason == errIdle }

// bufferRequest encodes req into the output. peer.mu must be held.
func (c *conn) bufferRequest(req *Request) error {
	if req.to.Incarnation != 0 && req.to.Incarnation != c.remote.Incarnation {
		return fmt.Errorf("%w: %s is incarnation %s, not %s", ErrWrongIncarnation, c.peer.addr, c.remote.Incarnation,
			req.to.Incarnation)
	}
	h := header{typ: typeCall, kind: req.to.Kind, group: req.to.Group, id: req.id}
	if req.Done == nil {
		h.typ = typeNotification
	} else if req.stream != nil {
		h.typ = typeOrdered
	}
	req.sendCount++
	req.sentAt = time.Now()
	if body, ok := req.Body.(SharedBody); ok && c.large.isNeeded(h, body.Size()) {
		c.large.add(h, body.Parts()...)
		return nil
	}
	out := &c.out
	if earlier := c.large.last(topic{h.group, h.kind}); earlier != nil && h.typ != typeCall {
		out = &earlier.heldFrames
	}
	offset := len(*out)
	b := appendHeader(*out, h)
	if req.Body != nil {
		b = req.Body.AppendTo(b)
	}
	if body := b[offset+headerSize:]; c.large.isNeeded(h, len(body)) {
		if len(b) <= cap(*out) { // the next frame would overwrite it
			body = slices.Clone(body)
		}
		c.large.add(h, body)
		return nil
	}
	c.large.credit = max(c.large.credit-(len(b)-offset), 0)
	var err error
	*out, err = finishFrame(b, offset)
	return err
}

// hasOutput reports whether anything can be written now. peer.mu must be held.
func (c *conn) hasOutput() bool { return len(c.out) > 0 || c.large.ready() }

// claimWriter makes the caller the connection's writer if there is output and no other writer, and reports
// whether it did. peer.mu must be held.
func (c *conn) claimWriter() bool {
	if c.writing || !c.hasOutput() {
		return false
	}
	c.writing = true
	return true
}

// write flushes the output in at most maxWrites writes, or in any number if maxWrites is negative. If
// output remains, another goroutine continues, so that the caller is not held up by frames that other
// goroutines keep adding. The caller must have become the connection's writer through claimWriter.
func (c *conn) write(maxWrites int) {
	out, responseBytes := c.nextWrite(nil, 0, maxWrites != 0)
	for len(out) > 0 {
		maxWrites--
		c.writeAll(out)
		out, responseBytes = c.nextWrite(out, responseBytes, maxWrites != 0)
	}
}

func (c *conn) writeAll(out []byte) {
	for len(out) > 0 && !c.closed.Load() {
		n, err := c.Write(out[:min(len(out), maxWriteSize)])
		out = out[n:]
		c.recordWrite(err)
	}
}

// recordWrite counts a write, and closes the connection if it failed.
func (c *conn) recordWrite(err error) {
	c.writes.Add(1)
	if err != nil {
		c.close(fmt.Errorf("writing: %w", err))
	}
}

// writeAsync flushes the output on another goroutine.
func (c *conn) writeAsync() { c.peer.pool.startWriter(func() { c.write(-1) }) }

// nextWrite recycles the buffer just written, which held releasedBytes bytes of responses. It returns the
// next buffer to write, and the size of the responses in it. If there is no more output, the caller stops
// being the connection's writer. If mayContinue is false, another goroutine writes any remaining output.
func (c *conn) nextWrite(written []byte, releasedBytes int64, mayContinue bool) (out []byte, responseBytes int64) {
	pr := c.peer
	pr.mu.Lock()
	defer pr.mu.Unlock()
	c.releaseResponses(releasedBytes)
	if written != nil && cap(written) <= maxWriteSize {
		c.spare = written[:0]
	}
	if mayContinue {
		c.out = c.large.appendNext(c.out, pr.outstanding)
	}
	if !c.hasOutput() || c.closed.Load() {
		c.writing = false
		pr.pool.flushed.Broadcast()
		return nil, 0
	}
	if !mayContinue {
		c.writeAsync()
		return nil, 0
	}
	out = c.out
	responseBytes = c.responseBytes
	c.out = c.spare
	c.spare = nil
	return out, responseBytes
}

// reply sends a response or control frame. If mayBlock is false, it does not block.
func (c *conn) reply(h header, code Code, body []byte, mayBlock bool) {
	isWriter, overLimit := c.bufferReply(h, code, body)
	if overLimit {
		c.close(errPeerNotReading)
	}
	c.flush(isWriter, mayBlock)
}

// bufferReply adds a response or control frame to the output. It reports whether the caller has become the
// connection's writer and must call flush, and whether the peer has left too many responses unread.
func (c *conn) bufferReply(h header, code Code, body []byte) (isWriter, overLimit bool) {
	pr := c.peer
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if c.closed.Load() {
		return false, false
	}
	offset := len(c.out)
	c.out = appendHeader(c.out, h)
	if h.typ == typeRejection {
		c.out = append(c.out, byte(code))
	}
	c.out = append(c.out, body...)
	if _, err := finishFrame(c.out, offset); err != nil {
		text := err.Error()
		c.out = append(appendHeader(c.out[:offset], header{typ: typeRejection, id: h.id}), byte(Failed))
		c.out, _ = finishFrame(append(c.out, text...), offset) // cannot exceed MaxBody
	}
	size := int64(len(c.out) - offset)
	c.responseBytes += size
	overLimit = pr.pool.memory.Add(size) > pr.pool.cfg.MaxMemory && c.responseBytes > maxUnreadBytes
	return c.claimWriter(), overLimit
}

// releaseResponses returns the memory charged for n bytes of responses to the pool. peer.mu must be held.
func (c *conn) releaseResponses(n int64) {
	n = min(n, c.responseBytes)
	c.responseBytes -= n
	c.peer.pool.memory.Add(-n)
}

// flush writes the output, unless isWriter, the result of claimWriter, is false. If mayBlock is false, it
// leaves the write to another goroutine.
func (c *conn) flush(isWriter, mayBlock bool) {
	if !isWriter {
		return
	}
	if mayBlock {
		c.write(1)
		return
	}
	readerFlushes := c.readerState.CompareAndSwap(readerBusy, readerMustFlush)
	if !readerFlushes {
		c.writeAsync()
	}
}

// Read reads from the network. It first flushes the responses to the frames read so far, so that they share
// one system call.
func (c *conn) Read(b []byte) (int, error) {
	previous := c.readerState.Swap(readerWaiting)
	if previous == readerMustFlush {
		c.writeAsync()
	}
	defer c.readerState.Store(readerBusy)
	return c.Conn.Read(b)
}

// readLoop handles incoming frames until the connection is closed, and returns the reason.
func (c *conn) readLoop() error {
	defer func() {
		c.checks.timer.Stop()
		c.reassembly.cancel()
		c.peer.detach(c)
	}()
	r := bufio.NewReaderSize(c, readBufferSize)
	for {
		if err := c.handleFrame(r); err != nil {
			c.close(err)
			return c.closeReason
		}
		c.framesReceived.Add(1)
	}
}

// handleFrame reads and handles one frame.
func (c *conn) handleFrame(r *bufio.Reader) error {
	b, err := r.Peek(headerSize)
	if err != nil {
		return err
	}
	h, err := parseHeader(b)
	if err != nil {
		return err
	}
	_, _ = r.Discard(headerSize) // cannot fail after Peek
	switch h.typ {
	case typeCall, typeOrdered, typeNotification:
		return c.handleRequest(r, h)
	case typeLarge:
		return c.startLarge(r, h)
	case typeFragment, typeCancel:
		return c.continueLarge(r, h)
	case typeAck:
		isWriter, err := c.handleAck()
		if err != nil {
			return err
		}
		c.flush(isWriter, false)
	case typePing:
		c.reply(header{typ: typePong}, 0, nil, false)
	case typeResponse, typeRejection:
		return c.handleResponse(r, h)
	case typeTransfer:
		return fmt.Errorf("%w: transfer frame on a shared connection", errMalformed)
	}
	_, err = r.Discard(h.size)
	return err
}

// handleResponse reads a response or rejection and completes its request. A body that fits in the read
// buffer is not copied.
func (c *conn) handleResponse(r *bufio.Reader, h header) error {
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
	if h.typ == typeRejection {
		c.peer.complete(c, h.id, nil, parseRejection(body))
	} else {
		c.peer.complete(c, h.id, body, nil)
	}
	if h.size <= r.Size() {
		_, err = r.Discard(h.size)
	}
	return err
}

// check is the periodic health check. It closes the connection if expected frames do not arrive, if writes
// make no progress, or if the connection is unused. TCP alone is too slow: a network that drops packets does
// not break a connection, and after the network heals, TCP may wait for seconds before it retransmits.
func (c *conn) check() {
	pr := c.peer
	st := &c.checks
	frames := c.framesReceived.Load()
	awaiting, pending, overdue := c.backlog()
	writes := c.writes.Load()
	quiet := frames == st.frames
	st.silent = incrementOrReset(st.silent, quiet && awaiting)
	st.stuck = incrementOrReset(st.stuck, writes == st.writes && pending)
	st.partial = incrementOrReset(st.partial, quiet && c.receiving.Load())
	st.idle = incrementOrReset(st.idle, quiet && !awaiting && c.inbound.Load() == 0)
	progress := c.reassembly.received.Load() / minProgress
	st.slow = incrementOrReset(st.slow, progress == st.progress && c.reassembly.holdsMemory.Load())
	st.frames = frames
	st.writes = writes
	st.progress = progress
	switch {
	case st.silent >= maxSilentChecks, st.stuck >= maxSilentChecks, st.partial >= maxPartialChecks:
		c.close(errPeerNotResponding)
	case overdue, st.slow >= int(stallTimeout/checkInterval):
		c.close(errStalled)
	case st.idle >= maxIdleChecks && pr.pool.isDialer(pr.addr), st.idle >= 2*maxIdleChecks:
		// The dialer should close an idle connection, so the other side waits twice as long.
		c.close(errIdle)
	case c.closed.Load():
	case st.silent+st.stuck+st.partial == 0:
		st.timer.Reset(wait.UntilNextTick(checkInterval))
	default: // the connection may be dead, so give it a full interval before the next check
		if st.silent > 0 { // ping asynchronously: the checks must continue even if the write blocks
			pr.pool.start(func() { c.reply(header{typ: typePing}, 0, nil, true) })
		}
		st.timer.Reset(checkInterval)
	}
}

// backlog reports whether a response is outstanding, whether output is pending, and whether a fragment's
// acknowledgement is overdue.
func (c *conn) backlog() (awaiting, pending, overdue bool) {
	pr := c.peer
	pr.mu.Lock()
	defer pr.mu.Unlock()
	return len(pr.outstanding) > 0, len(c.out) > 0 || c.writing, c.large.overdue()
}

func incrementOrReset(n int, cond bool) int {
	if cond {
		return n + 1
	}
	return 0
}
