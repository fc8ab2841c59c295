package transport_test

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/inelpandzic/imdgo/internal/transport"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	alice transport.Incarnation = 0xa11ce
	bob   transport.Incarnation = 0xb0b
)

// testTimeout bounds the wait for an event. Only a failing test reaches it.
const testTimeout = 20 * time.Second

// open opens a Port, and closes it when the test finishes. By default, the Port uses the incarnation alice
// and a free TCP port.
func open(t *testing.T, cfg transport.Config) (*transport.Port, string) {
	t.Helper()
	if cfg.Network == nil {
		cfg.Network = transport.TCP{}
	}
	if cfg.Listener == nil {
		listener, err := cfg.Network.Listen("127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		cfg.Listener = listener
	}
	if cfg.Identity == nil {
		cfg.Identity = func() transport.Incarnation { return alice }
	}
	if cfg.Serve == nil {
		cfg.Serve = echo
	}
	p := transport.Open(cfg)
	t.Cleanup(func() { _ = p.Close() })
	return p, cfg.Listener.Addr().String()
}

// openDialer opens a Port without a listener, for outgoing connections.
func openDialer(t *testing.T, cfg transport.Config) *transport.Port {
	t.Helper()
	p := transport.Open(cfg)
	t.Cleanup(func() { _ = p.Close() })
	return p
}

func echo(_ transport.ConnInfo, c net.Conn) { _, _ = io.Copy(c, c) }

// testContext returns a context that expires after testTimeout.
func testContext(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	return ctx
}

// rawDial opens a connection without sending a preamble.
func rawDial(t *testing.T, network transport.Network, addr string) net.Conn {
	t.Helper()
	c, err := network.Dial(testContext(t), addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	_ = c.SetDeadline(time.Now().Add(testTimeout))
	return c
}

func mustDial(t *testing.T, p *transport.Port, addr string, purpose transport.Purpose) net.Conn {
	t.Helper()
	c, _, err := p.Dial(testContext(t), addr, purpose, bob)
	if err != nil {
		t.Fatalf("dial %v: %v", purpose, err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// wantRejected fails the test unless the dial is rejected for the reason want.
func wantRejected(t *testing.T, p *transport.Port, addr string, purpose transport.Purpose, want transport.Rejection) {
	t.Helper()
	c, _, err := p.Dial(testContext(t), addr, purpose, bob)
	var rejected *transport.RejectedError
	if !errors.As(err, &rejected) {
		if c != nil {
			_ = c.Close()
		}
		t.Fatalf("dial %v: got %v, want rejection %v", purpose, err, want)
	}
	if rejected.Reason != want || rejected.Addr != addr {
		t.Fatalf("got %+v, want %v from %s", rejected, want, addr)
	}
}

// wantEcho sends a message through c and waits for its echo.
func wantEcho(t *testing.T, c net.Conn) {
	t.Helper()
	if _, err := c.Write([]byte("hello")); err != nil {
		t.Fatal(err)
	}
	b := make([]byte, 5)
	if _, err := io.ReadFull(c, b); err != nil || string(b) != "hello" {
		t.Fatalf("echo: %q, %v", b, err)
	}
}

// wantClosed waits until the remote side closes c, and returns the bytes that it sent.
func wantClosed(t *testing.T, c net.Conn) []byte {
	t.Helper()
	_ = c.SetReadDeadline(time.Now().Add(testTimeout))
	b, err := io.ReadAll(c)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("connection still open after %v", testTimeout)
	}
	return b
}

// within fails the test if f does not return within testTimeout.
func within(t *testing.T, name string, f func()) {
	t.Helper()
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	select {
	case <-done:
	case <-time.After(testTimeout):
		t.Fatalf("%s did not return within %v", name, testTimeout)
	}
}

func eventually(t *testing.T, condition string, cond func() bool) {
	t.Helper()
	for deadline := time.Now().Add(testTimeout); !cond(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out after %v waiting until %s", testTimeout, condition)
		}
	}
}

// memory is a network of pipes. synctest needs it, because its clock does not advance while a goroutine
// waits for a socket.
type memory struct {
	mu        sync.Mutex // guards listeners
	listeners map[string]*memoryListener
}

type memoryListener struct {
	addr   string
	conns  chan net.Conn
	closed context.Context
	close  context.CancelFunc
}

var errNoListener = errors.New("no listener at this address")

func (m *memory) Listen(addr string) (net.Listener, error) {
	l := &memoryListener{addr: addr, conns: make(chan net.Conn)}
	l.closed, l.close = context.WithCancel(context.Background())
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.listeners == nil {
		m.listeners = make(map[string]*memoryListener)
	}
	m.listeners[addr] = l
	return l, nil
}

func (m *memory) Dial(ctx context.Context, addr string) (net.Conn, error) {
	m.mu.Lock()
	l := m.listeners[addr]
	m.mu.Unlock()
	if l == nil {
		return nil, errNoListener
	}
	near, far := net.Pipe()
	select {
	case l.conns <- far:
		return near, nil
	case <-l.closed.Done():
		return nil, errNoListener
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (l *memoryListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed.Done():
		return nil, net.ErrClosed
	}
}

func (l *memoryListener) Close() error   { l.close(); return nil }
func (l *memoryListener) Addr() net.Addr { return memoryAddr(l.addr) }

type memoryAddr string

func (memoryAddr) Network() string  { return "memory" }
func (a memoryAddr) String() string { return string(a) }

// network is a TCP network with a custom Dial.
type network struct {
	transport.TCP
	dial func(ctx context.Context, addr string) (net.Conn, error)
}

// blackHole is a network in which each dial blocks until its context is done.
var blackHole = network{dial: func(ctx context.Context, _ string) (net.Conn, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}}

func (n network) Dial(ctx context.Context, addr string) (net.Conn, error) { return n.dial(ctx, addr) }
