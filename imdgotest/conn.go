package imdgotest

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"syscall"
	"time"
)

// connBuffer is the number of bytes in one direction that a connection holds back during a cut or a
// delay. Then the writer waits.
const connBuffer = 256 << 10

// conn is one end of a connection. Write puts data into the queue out. The relay of this end sends
// the data to the other end, when the link allows it. Read reads from the stream directly.
type conn struct {
	network       *Net
	process       *process
	stream        stream // only the relay closes it
	edge          edge   // from this node to the other node
	local, remote addr
	peer          *conn
	out           *queue

	ctx    context.Context // ends when the data in out is dropped
	cancel context.CancelFunc
	ended  chan struct{} // closed after reason is set

	mu      sync.Mutex // guards the fields below, and setting deadlines of stream
	reason  error      // the error of all further calls, nil while this end is open
	dropped bool       // the data in out is dropped, and the other end is reset
	due     time.Time  // when the other end may learn that this end is closed
}

// newConn makes one end of a connection and adds it to its process. The caller holds network.mu.
func newConn(n *Net, p *process, s stream, e edge, local, remote addr) *conn {
	c := &conn{network: n, process: p, stream: s, edge: e, local: local, remote: remote,
		ended: make(chan struct{})}
	c.out = newQueue(connBuffer, c.arrival)
	c.ctx, c.cancel = context.WithCancel(n.ctx)
	p.conns[c] = true
	return c
}

// arrival returns when data that is sent now arrives at the other end. The zero time means at once.
func (c *conn) arrival() time.Time {
	d := c.network.topology.delay(c.edge)
	if d <= 0 {
		return time.Time{}
	}
	return time.Now().Add(d)
}

func (c *conn) Read(p []byte) (int, error) {
	n, err := c.stream.Read(p)
	if reason := c.endReason(); reason != nil {
		return 0, c.wrap("read", reason)
	}
	if err == nil || err == io.EOF {
		return n, err
	}
	return n, c.wrap("read", err)
}

func (c *conn) Write(p []byte) (int, error) {
	n, err := c.out.write(p)
	if err == nil {
		return n, nil
	}
	if reason := c.endReason(); reason != nil {
		err = reason
	}
	return n, c.wrap("write", err)
}

// Close closes this end. The other end receives all data that was written, and then io.EOF.
func (c *conn) Close() error {
	c.end(net.ErrClosed, false)
	return nil
}

// end makes all calls at this end fail with reason, unless an earlier reason exists. If drop is
// true, the data on its way is lost, and the other end is reset. If drop is false, the other end
// receives the data first. end does not close the stream: the other end would notice that at once,
// without regard to cuts and delays. The relay closes it.
func (c *conn) end(reason error, drop bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reason == nil {
		c.reason = reason
		c.due = c.arrival()
		close(c.ended)
		_ = c.stream.SetReadDeadline(past)
		c.out.close(reason)
	}
	if drop && !c.dropped {
		c.dropped = true
		c.cancel()
		c.out.fail(reason)
		_ = c.stream.SetWriteDeadline(past)
	}
}

// endReason returns the error that ended this end, nil while it is open.
func (c *conn) endReason() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.reason
}

// wrap returns a net.OpError with the addresses of the Net, not those of the stream.
func (c *conn) wrap(op string, err error) error {
	var inner *net.OpError
	if errors.As(err, &inner) {
		err = inner.Err
	}
	return &net.OpError{Op: op, Net: "tcp", Source: c.local, Addr: c.remote, Err: err}
}

func (c *conn) LocalAddr() net.Addr  { return c.local }
func (c *conn) RemoteAddr() net.Addr { return c.remote }

func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reason != nil {
		return c.wrap("set", c.reason)
	}
	return c.stream.SetReadDeadline(t)
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reason != nil {
		return c.wrap("set", c.reason)
	}
	c.out.setWriteDeadline(t)
	return nil
}

// relay sends the data of this end to the other end, and then tells the other end that this end is
// closed. It returns after that, or when the Net closes.
func (c *conn) relay() {
	defer c.unregister()
	c.sendAll()
	<-c.ended
	// During a cut the other end learns nothing. Closing the Net ends that wait. A closed stream
	// looks like an orderly end, so a reset of the other end comes first.
	if c.network.topology.waitOpen(c.network.ctx, c.edge) != nil {
		c.peer.end(net.ErrClosed, true)
	} else if c.isDropped() {
		c.peer.end(syscall.ECONNRESET, true)
	}
	_ = c.stream.Close()
}

// sendAll sends the data of out, until this end is closed and out is empty, the data is dropped, or
// the other end is closed.
func (c *conn) sendAll() {
	for {
		next, err := c.out.next()
		if err != nil {
			break
		}
		if sleepUntil(c.ctx, next.due) != nil || c.network.topology.waitOpen(c.ctx, c.edge) != nil {
			break
		}
		if _, err := c.stream.Write(next.data); err != nil {
			c.out.fail(err)
			return
		}
		c.out.pop()
	}
	<-c.ended
	_ = sleepUntil(c.ctx, c.due) // due is set before ended is closed
}

func (c *conn) isDropped() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.dropped
}

// unregister removes this end from its process.
func (c *conn) unregister() {
	c.cancel()
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	delete(c.process.conns, c)
}
