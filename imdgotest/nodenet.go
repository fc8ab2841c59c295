package imdgotest

import (
	"context"
	"errors"
	"net"
	"time"
)

// A NodeNet is one node's view of a [Net]. It implements [imdgo.Network].
type NodeNet struct {
	network *Net
	process *process
}

// Listen listens on address, which must have the form "host:port". An empty host means the node's
// name, and port 0 selects an unused port.
func (v *NodeNet) Listen(address string) (net.Listener, error) {
	l, err := v.network.listen(v.process, address)
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Addr: addr(address), Err: err}
	}
	return l, nil
}

// Dial connects to address, which must have the form "host:port". If nothing listens there, the
// error wraps [syscall.ECONNREFUSED]. If the link is severed, Dial blocks until it is healed or ctx
// is done.
func (v *NodeNet) Dial(ctx context.Context, address string) (net.Conn, error) {
	v.process.nic.dials.Add(1)
	c, err := v.network.dial(ctx, v.process, address)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: addr(address), Err: err}
	}
	return c, nil
}

func (n *Net) dial(ctx context.Context, from *process, address string) (*conn, error) {
	address, err := resolve(from.name, address)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(from.ctx, cancel)()
	for {
		err := n.handshake(ctx, edge{from.name, n.owner(address)})
		if from.ctx.Err() != nil {
			return nil, context.Cause(from.ctx)
		}
		if err != nil {
			return nil, err
		}
		c, err := n.connect(from, address)
		if !errors.Is(err, errCut) {
			return c, err
		}
	}
}

// handshake simulates TCP's handshake. It waits until neither direction is cut, and then for one round
// trip.
func (n *Net) handshake(ctx context.Context, e edge) error {
	if err := n.topology.waitOpen(ctx, e, e.reverse()); err != nil {
		return err
	}
	if rtt := n.topology.delay(e) + n.topology.delay(e.reverse()); rtt > 0 {
		return sleepUntil(ctx, time.Now().Add(rtt))
	}
	return nil
}

// connect connects to the listener at address, and returns the dialer's endpoint.
func (n *Net) connect(from *process, address string) (*conn, error) {
	l := n.listenerAt(address)
	if l == nil {
		return nil, errRefused
	}
	dialing, accepting, err := n.transport.pair()
	if err != nil {
		return nil, err
	}
	c, err := n.register(from, l, dialing, accepting)
	if err != nil {
		_ = dialing.Close()
		_ = accepting.Close()
	}
	return c, err
}

func (n *Net) listenerAt(address string) *listener {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.listeners[address]
}

// register checks that no fault prevents the connection, adds both endpoints to their processes, and puts
// the accepting one in the listener's backlog. It holds the lock throughout, so a Kill either precedes the
// checks or finds both endpoints.
func (n *Net) register(from *process, l *listener, dialing, accepting stream) (*conn, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	forward := edge{from.name, l.process.name}
	cut, _ := n.topology.isCut(forward, forward.reverse())
	switch {
	case from.ctx.Err() != nil:
		return nil, context.Cause(from.ctx)
	case cut:
		return nil, errCut
	case n.listeners[l.address] != l, l.process.ctx.Err() != nil, len(l.backlog) == cap(l.backlog):
		return nil, errRefused
	}
	local := addr(n.newAddress(from.name))
	remote := addr(l.address)
	c := newConn(n, from, dialing, forward, local, remote)
	c.peer = newConn(n, l.process, accepting, forward.reverse(), remote, local)
	c.peer.peer = c
	n.relays.Go(c.relay)
	n.relays.Go(c.peer.relay)
	l.backlog <- c.peer
	return c, nil
}

// Node returns the named node's view of the network, to be passed to [imdgo.WithNetwork]. A node
// that restarts after [Net.Kill] and [Net.Revive] must call Node again for a new view.
func (n *Net) Node(name string) *NodeNet {
	n.mu.Lock()
	defer n.mu.Unlock()
	return &NodeNet{network: n, process: n.process(name)}
}
