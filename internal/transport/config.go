package transport

import (
	"cmp"
	"net"
	"time"

	"github.com/hashicorp/go-hclog"
)

// Defaults for Config.
const (
	DefaultMaxHandshakes    = 256
	DefaultMaxConns         = 1024
	DefaultHandshakeTimeout = 2 * time.Second
)

// MaxClients is the maximum number of admitted connections with [PurposeClient].
const MaxClients = 64

// Config configures a Port. Open copies it.
type Config struct {
	// Network dials outbound connections. The default is TCP.
	Network Network
	// Listener accepts inbound connections, and is closed with the Port. If it is nil, the Port only dials.
	Listener net.Listener
	// ClusterName is the configured cluster name. The Port rejects nodes with a different name. The default
	// is DefaultClusterName.
	ClusterName string
	// Fail is called after a panic, and must stop the node.
	Fail func(error)
	// TLS secures all connections. If it is nil, they are neither encrypted nor authenticated.
	TLS *TLS

	// Identity returns the node's current [Incarnation], which is sent in every handshake reply. While it
	// returns 0, connections are rejected. It must not block.
	Identity func() Incarnation
	// Serve handles an inbound connection, on that connection's goroutine. It must set its own deadlines.
	// The Port closes the connection when Serve returns. [Port.Close] waits for Serve, so Serve must return
	// when its connection fails, and must not close the Port.
	Serve func(ConnInfo, net.Conn)

	// MaxHandshakes is the maximum number of pending handshakes. At the limit, a new connection evicts the
	// oldest handshake of the host with the most pending handshakes, after waiting for that handshake to be
	// at least 25 ms old. The default is 256.
	MaxHandshakes int
	// MaxConns is the maximum number of admitted connections from nodes. Additional ones are rejected with
	// Busy. The default is 1024.
	MaxConns int
	// HandshakeTimeout bounds the whole handshake, including TLS, for both inbound and outbound connections.
	// The default is 2 s.
	HandshakeTimeout time.Duration

	// Logger receives rejections and accept errors at debug level. It also receives one warning for each
	// host that belongs to another cluster, and at most one warning per minute and address for TLS or
	// version mismatches. If it is nil, nothing is logged.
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
