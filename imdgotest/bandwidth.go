package imdgotest

import (
	"sync"
	"sync/atomic"
	"time"
)

// LimitBandwidth limits the rates at which a node sends and receives, in bytes per second. A rate of zero or
// less is unlimited, which is the default. The node's connections share each rate fairly, in turns of up to
// 16 KiB. There is no packet loss and no slow start.
//
// The limits also apply to existing connections, and remain in effect after [Net.Heal] and restarts.
func (n *Net) LimitBandwidth(node string, send, receive int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	nic := n.nic(node)
	nic.egress.setRate(send)
	nic.ingress.setRate(receive)
}

// Traffic counts what a node has sent, whether or not it has arrived.
type Traffic struct {
	Bytes  int64 // bytes written to connections
	Writes int64 // calls of Write, each of which would be a system call
	Dials  int64 // connection attempts
}

// Traffic returns the totals of a node since the network was created, across restarts.
func (n *Net) Traffic(node string) Traffic {
	n.mu.Lock()
	defer n.mu.Unlock()
	nic := n.nic(node)
	return Traffic{Bytes: nic.bytes.Load(), Writes: nic.writes.Load(), Dials: nic.dials.Load()}
}

// A nic is the network interface of a node. It outlives the node's processes.
type nic struct {
	egress, ingress      limiter
	bytes, writes, dials atomic.Int64
}

// nic returns a node's interface, creating it if necessary. n.mu must be held.
func (n *Net) nic(node string) *nic {
	if n.nics[node] == nil {
		n.nics[node] = new(nic)
	}
	return n.nics[node]
}

// A limiter transmits bytes at a fixed rate, in the order of their reservations.
type limiter struct {
	mu        sync.Mutex
	rate      int // bytes per second; unlimited unless positive
	busyUntil time.Time
}

func (l *limiter) setRate(rate int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rate = rate
}

// reserve queues n bytes, and returns how long it takes until they are transmitted.
func (l *limiter) reserve(n int) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.rate <= 0 {
		return 0
	}
	now := time.Now()
	wait := max(l.busyUntil.Sub(now), 0) + time.Duration(n)*time.Second/time.Duration(l.rate)
	l.busyUntil = now.Add(wait)
	return wait
}
