package imdgotest

import (
	"errors"
	"net"
	"syscall"
	"time"
)

// Cut cuts the link between two nodes in both directions. Neither side sees an error, as if a cable
// had been pulled: reads and dials wait, and writes wait once 256 KiB are on their way. [Net.Heal]
// delivers the waiting data.
//
// If one side closes a connection, the other side learns of that after Heal. Up to 64 KiB that
// reached a node before the cut can still be read there.
func (n *Net) Cut(a, b string) {
	n.topology.change(func() {
		n.topology.cuts[edge{a, b}] = true
		n.topology.cuts[edge{b, a}] = true
	})
}

// CutOneWay cuts one direction of a link. Data of the first node does not reach the second node any
// more. Data in the other direction still arrives. The two nodes cannot open new connections,
// because a new connection needs both directions.
func (n *Net) CutOneWay(from, to string) {
	n.topology.change(func() { n.topology.cuts[edge{from, to}] = true })
}

// Isolate cuts the links between a node and all other nodes, also those that start later.
func (n *Net) Isolate(node string) {
	n.topology.change(func() { n.topology.isolated[node] = true })
}

// Partition cuts the links between nodes that share no group. All nodes that are in none of the
// groups form one more group. So Partition([]string{"n1"}) separates n1 from all other nodes. A
// node can be in several groups.
//
// A partition replaces the previous partition. It does not change the cuts of the other methods.
func (n *Net) Partition(groups ...[]string) {
	sets := make([]map[string]bool, len(groups))
	for i, g := range groups {
		sets[i] = map[string]bool{}
		for _, node := range g {
			sets[i][node] = true
		}
	}
	n.topology.change(func() { n.topology.groups = sets })
}

// Heal ends all cuts, isolations and partitions. It does not end delays, and does not revive killed
// nodes.
func (n *Net) Heal() {
	n.topology.change(n.topology.heal)
}

// Delay delays all data between two nodes by d in each direction, and each dial by 2 × d. Data
// keeps its order. At most 256 KiB of a connection are on their way in one direction, which limits
// its bandwidth. Data that is on its way already keeps its old delay. Default: 0.
func (n *Net) Delay(a, b string, d time.Duration) {
	n.DelayOneWay(a, b, d)
	n.DelayOneWay(b, a, d)
}

// DelayOneWay delays the data that one node sends to another node, see [Net.Delay].
func (n *Net) DelayOneWay(from, to string, d time.Duration) {
	n.topology.change(func() { n.topology.delays[edge{from, to}] = d })
}

// Kill closes the listeners of a node and resets its connections, as if its process had died. Dials
// to the node fail with syscall.ECONNREFUSED. A node behind a cut learns of the death after
// [Net.Heal].
//
// Goroutines of the killed process cannot use the network any more, not even after [Net.Revive].
func (n *Net) Kill(node string) {
	conns, listeners := n.endProcess(node)
	for _, l := range listeners {
		_ = l.Close()
	}
	for _, c := range conns {
		c.end(syscall.ECONNRESET, true)
		if cut, _ := n.topology.isCut(c.edge); !cut {
			c.peer.end(syscall.ECONNRESET, true) // across a cut, the relay does that later
		}
	}
}

// Revive makes the name of a killed node usable again: [Net.Node] returns a working view. Revive
// does nothing for a node that was not killed.
func (n *Net) Revive(node string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if old, ok := n.processes[node]; ok && old.ctx.Err() != nil && n.ctx.Err() == nil {
		delete(n.processes, node)
	}
}

// Reset resets all connections between two nodes, as a restarted router does. Both sides see
// syscall.ECONNRESET, and data on its way is lost. The nodes can connect again at once.
func (n *Net) Reset(a, b string) {
	for _, c := range n.between(a, b) {
		c.end(syscall.ECONNRESET, true)
	}
}

// between returns both ends of all connections between two nodes.
func (n *Net) between(a, b string) (conns []*conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range n.processes {
		for c := range p.conns {
			if c.edge == (edge{a, b}) || c.edge == (edge{b, a}) {
				conns = append(conns, c)
			}
		}
	}
	return conns
}

// Close closes all listeners and connections, and waits for all goroutines of the network.
func (n *Net) Close() error {
	n.mu.Lock()
	n.cancel(net.ErrClosed)
	var names []string
	for name := range n.processes {
		names = append(names, name)
	}
	n.mu.Unlock()
	for _, name := range names {
		conns, listeners := n.endProcess(name)
		for _, l := range listeners {
			_ = l.Close()
		}
		for _, c := range conns {
			c.end(net.ErrClosed, true)
		}
	}
	n.relays.Wait()
	if err := n.transport.close(); !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}

// endProcess ends the current process of a node, and returns its connections and listeners. The
// process gets no new ones.
func (n *Net) endProcess(name string) (conns []*conn, listeners []*listener) {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.process(name)
	p.cancel(errKilled)
	for c := range p.conns {
		conns = append(conns, c)
	}
	for l := range p.listeners {
		listeners = append(listeners, l)
	}
	return conns, listeners
}
