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

// connBuffer is how many bytes a connection buffers per direction during a cut or a delay, before writes
// block.
const connBuffer = 256 << 10

// conn is one endpoint of a simulated connection. Write appends to out, and the endpoint's relay goroutine
// forwards the data when the link allows it. Read reads directly from the stream.
type conn struct {
	network       *Net
	process       *process
	stream        stream // closed only by relay
	edge          edge   // from the local to the remote node
	local, remote addr
	peer          *conn
	out           *queue

	ctx    context.Context // canceled when the data in out is dropped
	cancel context.CancelFunc
	closed chan struct{} // closed after closeErr is set

	mu             sync.Mutex // guards the fields below, and serializes changes to the stream's deadlines
	closeErr       error      // why the endpoint was shut down; returned by later calls; nil while open
	dropped        bool       // out was discarded, and the peer will be reset
	closeVisibleAt time.Time  // when the peer may observe the close
}

// newConn creates an endpoint and adds it to p. n.mu must be held.
func newConn(n *Net, p *process, s stream, e edge, local, remote addr) *conn {
	c := &conn{network: n, process: p, stream: s, edge: e, local: local, remote: remote,
		closed: make(chan struct{})}
	c.out = newQueue(connBuffer, c.arrivalTime)
	c.ctx, c.cancel = context.WithCancel(n.ctx)
	p.conns[c] = true
	return c
}

// arrivalTime returns when data sent now reaches the peer. The zero time means immediately.
func (c *conn) arrivalTime() time.Time {
	d := c.network.topology.delay(c.edge)
	if d <= 0 {
		return time.Time{}
	}
	return time.Now().Add(d)
}

func (c *conn) Read(p []byte) (int, error) {
	n, err := c.stream.Read(p)
	if reason := c.closeReason(); reason != nil {
		return 0, c.wrap("read", reason)
	}
	if err == nil || err == io.EOF {
		return n, err
	}
	return n, c.wrap("read", err)
}

func (c *conn) Write(p []byte) (int, error) {
	// Count first, so that the totals include all data that the peer has read.
	c.process.nic.writes.Add(1)
	c.process.nic.bytes.Add(int64(len(p)))
	n, err := c.out.write(p)
	if err == nil {
		return n, nil
	}
	c.process.nic.bytes.Add(int64(n - len(p)))
	if reason := c.closeReason(); reason != nil {
		err = reason
	}
	return n, c.wrap("write", err)
}

// Close closes the endpoint. The peer receives all data that was written, and then io.EOF.
func (c *conn) Close() error {
	c.shutdown(net.ErrClosed, false)
	return nil
}

// shutdown makes all calls on c fail with reason, unless it was shut down before. If drop is true, data in
// flight is lost and the peer is reset; otherwise the peer receives it first. Closing the stream is left to
// relay, because the peer would notice immediately, regardless of cuts and delays.
func (c *conn) shutdown(reason error, drop bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closeErr == nil {
		c.closeErr = reason
		c.closeVisibleAt = c.arrivalTime()
		close(c.closed)
		_ = c.stream.SetReadDeadline(expiredDeadline)
		c.out.close(reason)
	}
	if drop && !c.dropped {
		c.dropped = true
		c.cancel()
		c.out.fail(reason)
		_ = c.stream.SetWriteDeadline(expiredDeadline)
	}
}

// closeReason returns the error with which c was shut down, or nil while it is open.
func (c *conn) closeReason() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closeErr
}

// wrap returns a net.OpError with the simulated addresses instead of the stream's.
func (c *conn) wrap(op string, err error) error {
	if inner, ok := errors.AsType[*net.OpError](err); ok {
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
	if c.closeErr != nil {
		return c.wrap("set", c.closeErr)
	}
	return c.stream.SetReadDeadline(t)
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closeErr != nil {
		return c.wrap("set", c.closeErr)
	}
	c.out.setWriteDeadline(t)
	return nil
}

// relay forwards c's data to the peer, and then propagates the close. It also returns when the Net is
// closed.
func (c *conn) relay() {
	defer c.unregister()
	c.sendAll()
	<-c.closed
	// The peer must not observe the close during a cut, so wait for the link or for Net.Close. Closing the
	// stream looks like a graceful shutdown, so any reset must come first.
	if c.network.topology.waitOpen(c.network.ctx, c.edge) != nil {
		c.peer.shutdown(net.ErrClosed, true)
	} else if c.isDropped() {
		c.peer.shutdown(syscall.ECONNRESET, true)
	}
	_ = c.stream.Close()
}

// sendAll forwards the data in out until c is closed and drained, the data is dropped, or the peer is
// closed.
func (c *conn) sendAll() {
	transmitted := 0 // bytes at the front of out that have had their turn
	for {
		next, err := c.out.next()
		if err != nil {
			break
		}
		if err := sleepUntil(c.ctx, next.due); err != nil {
			break
		}
		if err := c.network.topology.waitOpen(c.ctx, c.edge); err != nil {
			break
		}
		if transmitted == 0 {
			transmitted = c.out.dueBytes()
			if err := c.awaitBandwidth(transmitted); err != nil {
				break
			}
		}
		transmitted -= len(next.data)
		if _, err := c.stream.Write(next.data); err != nil {
			c.out.fail(err)
			return
		}
		c.out.pop()
	}
	<-c.closed
	_ = sleepUntil(c.ctx, c.closeVisibleAt) // no lock needed: closeVisibleAt is set before c.closed is closed
}

// awaitBandwidth waits until the interfaces of both nodes have transmitted n bytes, and the link is open.
func (c *conn) awaitBandwidth(n int) error {
	if c.edge.from == c.edge.to {
		return nil
	}
	sending := c.process.nic.egress.reserve(n)
	receiving := c.peer.process.nic.ingress.reserve(n)
	wait := max(sending, receiving)
	if wait == 0 {
		return nil
	}
	if err := sleepUntil(c.ctx, time.Now().Add(wait)); err != nil {
		return err
	}
	return c.network.topology.waitOpen(c.ctx, c.edge)
}

func (c *conn) isDropped() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.dropped
}

// unregister removes c from its process.
func (c *conn) unregister() {
	c.cancel()
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	delete(c.process.conns, c)
}
