package imdgotest

import (
	"io"
	"net"
	"sync"
	"syscall"
	"time"
)

// transport moves bytes without faults. The conns add the faults.
type transport interface {
	// pair returns the two ends of a new stream.
	pair() (dialer, acceptor stream, err error)
	// close makes pair fail. Existing streams stay open.
	close() error
}

// stream has the methods of net.Conn that a conn needs.
type stream interface {
	io.ReadWriteCloser
	SetReadDeadline(time.Time) error
	SetWriteDeadline(time.Time) error
}

// streamBuffer is the size of the receive buffer of a stream. It is small, because a cut does not
// hold back data that is in the buffer.
const streamBuffer = 64 << 10

// memory is a transport within this process.
type memory struct{}

func (memory) pair() (stream, stream, error) {
	there, back := newQueue(streamBuffer, nil), newQueue(streamBuffer, nil)
	return &memoryStream{in: back, out: there}, &memoryStream{in: there, out: back}, nil
}

func (memory) close() error { return nil }

type memoryStream struct{ in, out *queue }

func (s *memoryStream) Read(p []byte) (int, error)  { return s.in.read(p) }
func (s *memoryStream) Write(p []byte) (int, error) { return s.out.write(p) }

// Close lets the other end read the data that was written before, and makes its writes fail.
func (s *memoryStream) Close() error {
	s.out.close(net.ErrClosed)
	s.in.fail(syscall.EPIPE)
	return nil
}

func (s *memoryStream) SetReadDeadline(t time.Time) error {
	s.in.setReadDeadline(t)
	return nil
}

func (s *memoryStream) SetWriteDeadline(t time.Time) error {
	s.out.setWriteDeadline(t)
	return nil
}

// loopback is a transport over TCP within this machine. All nodes share one listener, because the
// Net maps its own addresses to nodes.
type tcpLoopback struct {
	mu     sync.Mutex // makes one pair at a time, so that the accepted connection belongs to the dialed one
	socket net.Listener
}

func newLoopback() (*tcpLoopback, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	return &tcpLoopback{socket: l}, nil
}

func (t *tcpLoopback) pair() (stream, stream, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	dialed, err := net.Dial("tcp", t.socket.Addr().String())
	if err != nil {
		return nil, nil, err
	}
	accepted, err := t.accept(dialed.LocalAddr().String())
	if err != nil {
		_ = dialed.Close()
		return nil, nil, err
	}
	return limitBuffers(dialed), limitBuffers(accepted), nil
}

// accept returns the connection from the given address. It closes connections of other programs on
// this machine, which can reach the port too.
func (t *tcpLoopback) accept(from string) (net.Conn, error) {
	for {
		c, err := t.socket.Accept()
		if err != nil || c.RemoteAddr().String() == from {
			return c, err
		}
		_ = c.Close()
	}
}

// limitBuffers makes the kernel buffer less than its usual megabytes. If the kernel refuses, only
// the test of the limit is less exact.
func limitBuffers(c net.Conn) net.Conn {
	tcp := c.(*net.TCPConn)
	_ = tcp.SetReadBuffer(streamBuffer)
	_ = tcp.SetWriteBuffer(streamBuffer)
	return c
}

func (t *tcpLoopback) close() error { return t.socket.Close() }
