package transport

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"syscall"
	"time"

	"github.com/inelpandzic/imdgo/internal/guard"
)

// A Network opens sockets. Tests substitute an in-memory or fault-injecting network. This package uses only
// the methods of net.Conn, so TLS works on any Network.
type Network interface {
	// Listen listens on addr. Closing the listener must unblock Accept.
	Listen(addr string) (net.Listener, error)
	// Dial opens a connection, and must return promptly once ctx is done. Both sides of the connection must
	// support deadlines, and Close must unblock reads and writes.
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// keepAlive detects within 30 s that the other side of an idle connection is unreachable, for example after a
// power failure or because of a firewall. Raft and the health probes notice such a failure much sooner, but
// only TCP keep-alive frees the sockets.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 15 * time.Second, Interval: 5 * time.Second, Count: 3}

// TCP is the Network of real TCP sockets. imdgo batches its own writes, so it relies on TCP_NODELAY, which
// Go sets by default.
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

// ResolvingNetwork is a Network that resolves host names with Lookup before dialing.
type ResolvingNetwork struct {
	Network
	Lookup func(ctx context.Context, host string) ([]netip.Addr, error)
}

// Dial connects to the first IP address that accepts the connection.
func (r ResolvingNetwork) Dial(ctx context.Context, addr string) (nc net.Conn, err error) {
	host, port, err := net.SplitHostPort(addr)
	if _, parseErr := netip.ParseAddr(host); err != nil || parseErr == nil {
		return r.Network.Dial(ctx, addr)
	}
	ips, err := r.Lookup(ctx, host)
	if _, isTCP := r.Network.(TCP); len(ips) == 0 && !isTCP {
		return r.Network.Dial(ctx, addr) // a test network may resolve the name itself
	}
	if len(ips) == 0 && errors.Is(classifyDialError(err), ErrRefused) {
		// The DNS server has refused the connection. The caller must not conclude that the host's process has exited.
		return nil, &net.DNSError{Err: err.Error(), Name: host}
	}
	for _, ip := range ips {
		nc, err = r.Network.Dial(ctx, net.JoinHostPort(ip.String(), port))
		if err == nil {
			return nc, nil
		}
	}
	return nil, err
}

// ErrRefused is returned if a host refuses a connection, as it does when no process listens on the port.
var ErrRefused = errors.New("transport: connection refused")

// These errors of Windows do not match their counterparts in package syscall. No other system uses their numbers.
const (
	wsaeaddrinuse   = syscall.Errno(10048)
	wsaeconnrefused = syscall.Errno(10061)
)

// IsAddrInUse reports whether a [Network] has failed to listen because another socket has the port.
func IsAddrInUse(err error) bool {
	return errors.Is(err, syscall.EADDRINUSE) || errors.Is(err, wsaeaddrinuse)
}

// classifyDialError makes the error of a [Network] match [ErrRefused] if the connection was refused.
func classifyDialError(err error) error {
	if errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, wsaeconnrefused) {
		return refusedError{err}
	}
	return err
}

// refusedError keeps the text of the network's error, which names the refusal already.
type refusedError struct{ error }

func (e refusedError) Unwrap() []error { return []error{ErrRefused, e.error} }

// dialNetwork dials addr on n, which may be the application's.
func dialNetwork(ctx context.Context, n Network, addr string) (_ net.Conn, err error) {
	defer guard.Catch("the network", &err)
	return n.Dial(ctx, addr)
}
