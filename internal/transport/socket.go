package transport

import (
	"net"
	"sync"
)

// socket is the connection of a Network. It lies below TLS, so that [conn.WriteAtOnce] works with
// and without encryption.
type socket struct {
	net.Conn
	direct direct

	mu      sync.Mutex // guards the fields below, because TLS also writes if a read fails
	hurried bool       // Write must not wait
	kept    []byte     // the bytes that a hurried Write could not pass to the kernel
}

func newSocket(c net.Conn) *socket {
	s := &socket{Conn: c}
	s.direct.init(c)
	return s
}

// Read implements [net.Conn].
func (s *socket) Read(b []byte) (int, error) { return s.direct.read(s.Conn, b) }

// Write implements [net.Conn], for one goroutine at a time.
func (s *socket) Write(b []byte) (int, error) {
	taken := s.take(b)
	if taken == len(b) {
		return taken, nil
	}
	n, err := s.Conn.Write(b[taken:])
	return taken + n, err
}

// take returns the number of bytes that it has written at once. A hurried socket keeps the others.
func (s *socket) take(b []byte) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.kept) == 0 {
		n = s.direct.write(b)
	}
	if !s.hurried {
		return n
	}
	s.kept = append(s.kept, b[n:]...)
	return len(b)
}

// setHurried returns the bytes that the socket has kept so far.
func (s *socket) setHurried(hurried bool) (kept []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	kept, s.kept, s.hurried = s.kept, nil, hurried
	return kept
}

// WriteAtOnce writes b as far as that is possible without waiting. It returns nil if all of b is
// written. Otherwise the caller must call rest, which may wait. No other write may be under way
// from the call of WriteAtOnce until rest has returned.
//
// A hostile node with a valid certificate can make TLS write during a read. WriteAtOnce then waits
// for that write, until the connection is closed.
func (c *conn) WriteAtOnce(b []byte) (rest func() error) {
	c.socket.setHurried(true)
	_, err := c.Write(b)
	kept := c.socket.setHurried(false)
	if err != nil {
		return func() error { return err }
	}
	if len(kept) == 0 {
		return nil
	}
	return func() error {
		_, err := c.socket.Write(kept)
		return err
	}
}
