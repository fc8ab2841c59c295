package wire

import (
	"net"
	"sync"
)

// socket is the connection of a Network. It lies below TLS, so that [conn.WriteAtOnce] works with
// and without encryption.
type socket struct {
	net.Conn

	mu      sync.Mutex // guards the fields below, because TLS also writes if a read fails
	now     atOnce
	hurried bool   // Write must not wait
	kept    []byte // the bytes that a hurried Write could not pass to the kernel
}

// Write implements [net.Conn].
func (s *socket) Write(b []byte) (int, error) {
	if s.takes(b) {
		return len(b), nil
	}
	return s.Conn.Write(b)
}

// takes reports whether the socket is hurried. It then writes b, or keeps it.
func (s *socket) takes(b []byte) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hurried && len(s.kept) == 0 {
		b = b[s.now.write(s.Conn, b):]
	}
	if s.hurried {
		s.kept = append(s.kept, b...)
	}
	return s.hurried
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
