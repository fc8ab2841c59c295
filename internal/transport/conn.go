package transport

import (
	"net"
	"strings"
	"sync"
)

// Greeting says what two nodes have agreed on at the beginning of a connection.
type Greeting struct {
	Purpose Purpose
	Version uint8       // of the protocol
	Peer    Incarnation // of the other node
	// of this node. The other node believes to talk to this one, so no other one may use the
	// connection
	Self Incarnation
}

// conn is a connection of a Port. Its user must call Close, which tells the Port that the
// connection is no longer in use. The Port can disconnect it earlier. The user must call Close even
// then.
type conn struct {
	net.Conn          // the connection of TLS, if the Port uses TLS
	socket   net.Conn // the connection below TLS
	port     *Port
	accepted bool // counts against Config.MaxConns; guarded by the Port's mutex
	once     sync.Once
	err      error
}

// Close closes the connection. Further calls do nothing. The connection of TLS is not closed,
// because it would first send a last message, and could wait for 5 s.
func (c *conn) Close() error {
	c.once.Do(func() {
		c.err = c.socket.Close()
		c.port.untrack(c)
	})
	return c.err
}

// disconnect ends all reads and writes. The user still has to call Close.
func (c *conn) disconnect() { _ = c.socket.Close() }

// hostOf returns the host of an address, without the zone of an IPv6 address.
func hostOf(addr string) string {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		host = addr
	}
	host, _, _ = strings.Cut(host, "%")
	return host
}
