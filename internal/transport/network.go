package transport

import (
	"context"
	"net"
	"net/netip"
	"time"
)

// Network opens sockets. Tests replace it with a network in memory or with one that injects
// faults. This package uses only the methods of net.Conn, so TLS works on every Network.
type Network interface {
	// Listen opens the port. Close of the listener must unblock Accept.
	Listen(addr string) (net.Listener, error)
	// Dial opens a connection. It must return soon after ctx ends. The connections of both sides
	// must support deadlines, and their Close must unblock reads and writes.
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// keepAlive detects within 30 s that the other side of an idle connection is unreachable, for
// example after a power failure or because of a firewall. Raft and the probes notice such a
// failure much sooner, but only keepAlive frees the sockets.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 15 * time.Second, Interval: 5 * time.Second, Count: 3}

// TCP is a Network of TCP sockets. imdgo batches its writes, so it needs TCP_NODELAY. Go sets that
// option on every TCP connection.
type TCP struct{}

// Listen opens a TCP port.
func (TCP) Listen(addr string) (net.Listener, error) {
	config := net.ListenConfig{KeepAliveConfig: keepAlive}
	config.SetMultipathTCP(false) // on by default for listeners, but imdgo never dials with it
	return config.Listen(context.Background(), "tcp", addr)
}

// Dial connects to a TCP port.
func (TCP) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return (&net.Dialer{KeepAliveConfig: keepAlive}).DialContext(ctx, "tcp", addr)
}

// Resolved is a Network that dials the IP addresses of a host name.
type Resolved struct {
	Network
	Lookup func(ctx context.Context, network, host string) ([]netip.Addr, error)
}

// Dial connects to the first IP address that accepts the connection.
func (r Resolved) Dial(ctx context.Context, addr string) (nc net.Conn, err error) {
	host, port, err := net.SplitHostPort(addr)
	if _, notIP := netip.ParseAddr(host); err != nil || notIP == nil {
		return r.Network.Dial(ctx, addr)
	}
	ips, err := r.Lookup(ctx, "ip", host)
	if _, isTCP := r.Network.(TCP); len(ips) == 0 && !isTCP {
		return r.Network.Dial(ctx, addr) // that network may have names of its own
	}
	for _, ip := range ips {
		if nc, err = r.Network.Dial(ctx, net.JoinHostPort(ip.String(), port)); err == nil {
			return nc, nil
		}
	}
	return nil, err
}
