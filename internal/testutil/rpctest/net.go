// Package rpctest provides an in-memory network for the tests of packages that use package rpc.
package rpctest

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// Net is an in-memory network of nodes. Its connections are unbuffered, so a write blocks until it is read.
// The zero value is ready for use.
type Net struct {
	mu    sync.Mutex // guards the fields below
	nodes map[string]*Node
	down  map[string]bool
	conns []net.Conn

	// Rate limits the dialer's writes on each connection, in bytes per second. Zero means no limit.
	Rate int
}

// slowConn writes at a limited rate.
type slowConn struct {
	net.Conn
	rate int
}

// Write implements io.Writer.
func (c slowConn) Write(b []byte) (n int, err error) {
	for n < len(b) && err == nil {
		part := b[n:min(n+16<<10, len(b))]
		time.Sleep(time.Duration(len(part)) * time.Second / time.Duration(c.rate))
		_, err = c.Conn.Write(part)
		n += len(part)
	}
	return n, err
}

// A Node is an RPC endpoint on a [Net].
type Node struct {
	*rpc.Pool
	Incarnation transport.Incarnation
}

// Add starts a node at addr. The node is closed when the test finishes.
func (n *Net) Add(t testing.TB, addr string) *Node {
	node := &Node{Incarnation: transport.NewIncarnation()}
	node.Pool = rpc.NewPool(rpc.Config{Addr: addr, Self: node.Incarnation, Log: hclog.NewNullLogger(),
		MaxMemory: 64 << 20,
		Dial: func(_ context.Context, to string, transfer bool) (net.Conn, transport.Incarnation, error) {
			return n.dial(node.Incarnation, to, transfer)
		}})
	t.Cleanup(node.Close)
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.nodes == nil {
		n.nodes = make(map[string]*Node)
		n.down = make(map[string]bool)
	}
	n.nodes[addr] = node
	return node
}

func (n *Net) dial(from transport.Incarnation, to string, transfer bool) (net.Conn, transport.Incarnation, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	node := n.nodes[to]
	if node == nil || n.down[to] {
		return nil, 0, transport.ErrRefused
	}
	near, far := net.Pipe()
	n.conns = append(n.conns, near, far)
	if transfer {
		go node.ServeTransfer(far, from)
	} else {
		go node.Serve(far, from)
	}
	if n.Rate > 0 {
		return slowConn{near, n.Rate}, node.Incarnation, nil
	}
	return near, node.Incarnation, nil
}

// Break closes all connections.
func (n *Net) Break() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.conns {
		_ = c.Close()
	}
	n.conns = nil
}

// SetDown sets whether the node at addr refuses new connections.
func (n *Net) SetDown(addr string, down bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.down[addr] = down
}
