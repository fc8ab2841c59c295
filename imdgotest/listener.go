package imdgotest

import (
	"context"
	"net"
	"sync"
	"syscall"
)

// maxBacklog is the number of connections that can wait for Accept before dials are refused.
const maxBacklog = 1024

type listener struct {
	network *Net
	process *process
	address string
	backlog chan *conn
	done    chan struct{}
	once    sync.Once
}

func (n *Net) listen(p *process, address string) (*listener, error) {
	address, err := resolve(p.name, address)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if p.ctx.Err() != nil {
		return nil, context.Cause(p.ctx)
	}
	if host, port, _ := net.SplitHostPort(address); port == "0" {
		address = n.newAddress(host)
	}
	if n.listeners[address] != nil {
		return nil, errInUse
	}
	l := &listener{network: n, process: p, address: address,
		backlog: make(chan *conn, maxBacklog), done: make(chan struct{})}
	n.listeners[address] = l
	n.owners[address] = p.name
	p.listeners[l] = true
	return l, nil
}

// Accept returns the next connection.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case <-l.done: // checked first, because Close resets the backlog
		return nil, l.closedError()
	default:
	}
	select {
	case c := <-l.backlog:
		return c, nil
	case <-l.done:
		return nil, l.closedError()
	}
}

func (l *listener) closedError() error {
	return &net.OpError{Op: "accept", Net: "tcp", Addr: l.Addr(), Err: net.ErrClosed}
}

// Close frees the address and resets the connections in the backlog.
func (l *listener) Close() error {
	l.once.Do(func() {
		l.unregister()
		close(l.done)
		for {
			select {
			case c := <-l.backlog:
				c.shutdown(syscall.ECONNRESET, true)
			default:
				return
			}
		}
	})
	return nil
}

// unregister removes l from the network. Afterwards, nothing is added to its backlog.
func (l *listener) unregister() {
	l.network.mu.Lock()
	defer l.network.mu.Unlock()
	delete(l.network.listeners, l.address)
	delete(l.process.listeners, l)
}

func (l *listener) Addr() net.Addr { return addr(l.address) }
