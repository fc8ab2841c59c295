package imdgotest

import (
	"io"
	"net"
	"sync"
	"syscall"
	"time"
)

// A transport carries bytes reliably. Faults are injected by conn.
type transport interface {
	// pair returns both endpoints of a new stream.
	pair() (dialer, acceptor stream, err error)
	// close makes pair fail. Existing streams stay open.
	close() error
}

// stream is the subset of net.Conn that conn needs.
type stream interface {
	io.ReadWriteCloser
	SetReadDeadline(time.Time) error
	SetWriteDeadline(time.Time) error
}

// streamBuffer is the size of a stream's receive buffer. It is small, because a cut does not stop data that
// is already buffered.
const streamBuffer = 64 << 10

// memory is an in-process transport.
type memory struct{}

func (memory) pair() (stream, stream, error) {
	toAcceptor := newQueue(streamBuffer, nil)
	toDialer := newQueue(streamBuffer, nil)
	return &memoryStream{in: toDialer, out: toAcceptor}, &memoryStream{in: toAcceptor, out: toDialer}, nil
}

func (memory) close() error { return nil }

type memoryStream struct{ in, out *queue }

func (s *memoryStream) Read(p []byte) (int, error)  { return s.in.read(p) }
func (s *memoryStream) Write(p []byte) (int, error) { return s.out.write(p) }

// Close makes the peer's writes fail, but lets it read the data that was already written.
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

// tcpLoopback is a transport over loopback TCP. All nodes share one listener, because the Net does its own
// addressing.
type tcpLoopback struct {
	mu     sync.Mutex // serializes pair, so that accepted and dialed connections match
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

// accept returns the connection from the given address. It closes any others, which come from unrelated
// programs on this machine.
func (t *tcpLoopback) accept(from string) (net.Conn, error) {
	for {
		c, err := t.socket.Accept()
		if err != nil || c.RemoteAddr().String() == from {
			return c, err
		}
		_ = c.Close()
	}
}

// limitBuffers shrinks the kernel's socket buffers from their usual megabytes. A failure only makes the
// buffering limit less exact.
func limitBuffers(c net.Conn) net.Conn {
	tcp := c.(*net.TCPConn)
	_ = tcp.SetReadBuffer(streamBuffer)
	_ = tcp.SetWriteBuffer(streamBuffer)
	return c
}

func (t *tcpLoopback) close() error { return t.socket.Close() }
