package rpc

import (
	"context"
	"encoding/binary"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// network connects pools in memory. Its connections are unbuffered, so a write blocks until it is read.
type network struct {
	mu    sync.Mutex // guards nodes and conns
	nodes map[string]*testNode
	conns []net.Conn
	dials atomic.Int32
	mute  atomic.Bool // drop all data without breaking connections
}

type testNode struct {
	*Pool
	incarnation transport.Incarnation
	handled     atomic.Int32
}

// add starts a node that echoes the requests for group 0.
func (n *network) add(t testing.TB, addr string, changes ...func(*Config)) *testNode {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.nodes == nil {
		n.nodes = make(map[string]*testNode)
	}
	node := &testNode{incarnation: transport.NewIncarnation()}
	cfg := Config{Addr: addr, Self: node.incarnation, Log: hclog.NewNullLogger(), MaxMemory: 64 << 20,
		Dial: func(_ context.Context, to string, transfer bool) (net.Conn, transport.Incarnation, error) {
			return n.dial(node.incarnation, to, transfer)
		}}
	for _, change := range changes {
		change(&cfg)
	}
	node.Pool = NewPool(cfg)
	node.Handle(0, 0, node.echo)
	n.nodes[addr] = node
	t.Cleanup(node.Close)
	return node
}

// echo responds with the request's body.
func (n *testNode) echo(req *Incoming, _ bool) bool {
	n.handled.Add(1)
	req.Respond(req.Body, false)
	return true
}

func (n *network) dial(from transport.Incarnation, to string, transfer bool) (net.Conn, transport.Incarnation, error) {
	n.dials.Add(1)
	n.mu.Lock()
	defer n.mu.Unlock()
	node := n.nodes[to]
	if node == nil || node.ctx.Err() != nil {
		return nil, 0, transport.ErrRefused
	}
	a, b := net.Pipe()
	near, far := &testConn{Conn: a, mute: &n.mute}, &testConn{Conn: b, mute: &n.mute}
	n.conns = append(n.conns, near, far)
	if transfer {
		go node.ServeTransfer(far, from)
	} else {
		go node.Serve(far, from)
	}
	return near, node.incarnation, nil
}

// open returns the number of open connections.
func (n *network) open() (count int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	counted := make(map[*testNode]bool)
	for _, node := range n.nodes {
		if counted[node] {
			continue
		}
		counted[node] = true
		node.mu.Lock()
		for _, s := range node.peers {
			s.mu.Lock()
			if s.conn != nil {
				count++
			}
			s.mu.Unlock()
		}
		node.mu.Unlock()
	}
	return count / 2
}

// breakAll closes all connections.
func (n *network) breakAll() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.conns {
		_ = c.Close()
	}
	n.conns = nil
}

// testConn is one side of a connection. Once it has dropped data, it delivers nothing more, which models
// TCP's exponential retransmission backoff.
type testConn struct {
	net.Conn
	mute    *atomic.Bool
	dropped atomic.Bool
}

func (c *testConn) Write(b []byte) (int, error) {
	if c.mute.Load() || c.dropped.Load() {
		c.dropped.Store(true)
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func number(n int) Bytes { return binary.BigEndian.AppendUint32(nil, uint32(n)) }

func numberOf(b []byte) int { return int(binary.BigEndian.Uint32(b)) }
