package transport

import (
	"net"
	"strings"
	"sync"
)

// ConnInfo is the result of a successful handshake.
type ConnInfo struct {
	Purpose Purpose
	Version uint8       // negotiated protocol version
	Peer    Incarnation // the remote node's incarnation
	// Self is the local incarnation that was announced in the handshake. If the node has since started a new
	// incarnation, it must not use the connection.
	Self Incarnation
}

// conn is a connection tracked by a Port. Its owner must call Close to release it, even if the Port has
// already disconnected it.
type conn struct {
	net.Conn          // the TLS connection, or the same as the socket field if TLS is off
	socket   net.Conn // the underlying connection
	port     *Port
	quota    *quota // the limit that an admitted connection counts against; guarded by Port.mu
	once     sync.Once
	closeErr error // result of the first Close
}

// Close closes the connection, and is idempotent. It closes the socket rather than the TLS connection,
// whose Close could block for 5 s sending close_notify.
func (c *conn) Close() error {
	c.once.Do(func() {
		c.closeErr = c.socket.Close()
		c.port.untrack(c)
	})
	return c.closeErr
}

// disconnect unblocks all reads and writes. The owner must still call Close.
func (c *conn) disconnect() { _ = c.socket.Close() }

// hostOf returns the host part of addr, without any IPv6 zone.
func hostOf(addr string) string {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		host = addr
	}
	host, _, _ = strings.Cut(host, "%")
	return host
}
