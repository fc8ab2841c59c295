package transport

import (
	"cmp"
	"net"
	"time"

	"github.com/hashicorp/go-hclog"
)

// The defaults of Config.
const (
	DefaultMaxHandshakes    = 256
	DefaultMaxConns         = 1024
	DefaultHandshakeTimeout = 2 * time.Second
)

// Config configures a Port. Open copies it.
type Config struct {
	// Network opens outgoing connections. Default: TCP.
	Network Network
	// Listener is an open listener. The Port closes it. If it is nil, the node accepts no
	// connections.
	Listener net.Listener
	// Addr is the address that other nodes dial to reach this node, as host:port.
	Addr string
	// ClusterName is the name that the user has given to the cluster. The Port rejects connections
	// of nodes with another name. Default: DefaultClusterName.
	ClusterName string
	// Fail stops the node after a panic.
	Fail func(error)
	// TLS secures all connections. Nil: they have no encryption and no authentication.
	TLS *TLS

	// Identity returns the current incarnation of this node. Every reply to a preamble contains it.
	// 0: the node has none at the moment, and rejects connections. Identity must not block.
	Identity func() Incarnation
	// Serve handles a connection of another node, in the goroutine of the connection. The
	// connection has no deadline: Serve sets its own. The Port closes the connection when Serve
	// returns. Close of the Port waits for Serve. Therefore Serve must return when its connection
	// fails, and must not close the Port.
	Serve func(Greeting, net.Conn)

	// MaxHandshakes is the maximum number of unfinished handshakes. If another client connects,
	// the Port closes the connection with the oldest handshake of the host that has the most, see
	// victim. If that handshake is younger than 25 ms, the new client waits first. Default: 256.
	MaxHandshakes int
	// MaxConns is the maximum number of admitted inbound connections. The Port rejects further
	// connections with Busy. Default: 1024.
	MaxConns int
	// HandshakeTimeout is the time limit for the handshake of TLS and the exchange of preamble and
	// reply together, on both sides. Default: 2 s.
	HandshakeTimeout time.Duration

	// Logger logs rejections and failed accepts at debug level, one warning for each host with a
	// node of another cluster, and at most one warning a second for each host that TLS refuses.
	// Default: no log.
	Logger hclog.Logger
}

func (c Config) withDefaults() Config {
	c = c.withLimits()
	if c.Network == nil {
		c.Network = TCP{}
	}
	c.ClusterName = cmp.Or(c.ClusterName, DefaultClusterName)
	if c.Identity == nil {
		c.Identity = func() Incarnation { return 0 }
	}
	if c.Logger == nil {
		c.Logger = hclog.NewNullLogger()
	}
	return c
}

func (c Config) withLimits() Config {
	orDefault := func(n *int, d int) {
		if *n <= 0 {
			*n = d
		}
	}
	orDefault(&c.MaxHandshakes, DefaultMaxHandshakes)
	orDefault(&c.MaxConns, DefaultMaxConns)
	if c.HandshakeTimeout <= 0 {
		c.HandshakeTimeout = DefaultHandshakeTimeout
	}
	return c
}
