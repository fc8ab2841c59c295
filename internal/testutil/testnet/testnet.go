// Package testnet runs processes in separate network namespaces, and injects partitions, latency
// and packet loss between them. The chaos tests and the benchmarks use it.
package testnet

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"time"
)

// mtu is the maximum size of a packet. Large packets take fewer system calls.
const mtu = 16 << 10

// A Network connects child processes. All their packets pass through this process, which can drop or delay
// them, and forge TCP resets. The zero value is an empty network.
type Network struct {
	mu    sync.Mutex // guards the fields below
	ports map[netip.Addr]*port
	links map[link]*Condition
}

// link is one direction between two addresses.
type link struct{ from, to netip.Addr }

// Condition describes the faults on one direction of a link.
type Condition struct {
	Cut        bool
	Delay      time.Duration
	Loss       float64   // fraction of packets that are dropped
	ResetUntil time.Time // until this time, every packet resets its connection
}

// A port attaches an address to the network. Its goroutine is locked to a thread in a network namespace.
// Processes started from that thread inherit the namespace, which lives until the last of them exits.
type port struct {
	device *os.File
	run    chan func()
}

// Start starts cmd with the given address. Several processes may share an address.
func (n *Network) Start(addr netip.Addr, cmd *exec.Cmd) error {
	p, err := n.attach(addr)
	if err != nil {
		return err
	}
	result := make(chan error)
	p.run <- func() { result <- cmd.Start() }
	return <-result
}

// Check returns an error if this process cannot create network namespaces, which requires administrator
// privileges.
func (n *Network) Check(addr netip.Addr) error {
	_, err := n.attach(addr)
	return err
}

// attach returns the port for addr, creating it if necessary.
func (n *Network) attach(addr netip.Addr) (*port, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if p := n.ports[addr]; p != nil {
		return p, nil
	}
	if n.ports == nil {
		n.ports = map[netip.Addr]*port{}
	}
	p := &port{run: make(chan func())}
	opened := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread exits with this goroutine
		fd, err := OpenDevice(addr)
		if err != nil {
			opened <- err
			return
		}
		p.device = os.NewFile(uintptr(fd), "tun")
		opened <- nil
		for f := range p.run {
			f()
		}
	}()
	if err := <-opened; err != nil {
		return nil, fmt.Errorf("creating a network namespace for %v: %w", addr, err)
	}
	n.ports[addr] = p
	go n.forward(addr, p)
	return p, nil
}

// forward routes the packets that p sends, until its device is closed.
func (n *Network) forward(from netip.Addr, p *port) {
	buffer := make([]byte, mtu)
	for {
		size, err := p.device.Read(buffer)
		if err != nil {
			return
		}
		if packet := buffer[:size]; size >= 20 && packet[0]>>4 == 4 {
			n.route(from, netip.AddrFrom4([4]byte(packet[16:20])), packet)
		}
	}
}

func (n *Network) route(from, to netip.Addr, packet []byte) {
	n.mu.Lock()
	target := n.ports[to]
	sender := n.ports[from]
	c := Condition{}
	if known := n.links[link{from, to}]; known != nil {
		c = *known
	}
	n.mu.Unlock()
	lost := c.Loss > 0 && rand.Float64() < c.Loss
	if target == nil || c.Cut || lost {
		return
	}
	if time.Now().Before(c.ResetUntil) {
		if toTarget, toSender, ok := forgeResets(packet); ok {
			_, _ = target.device.Write(toTarget)
			_, _ = sender.device.Write(toSender)
			return
		}
	}
	if c.Delay > 0 { // delayed packets may be slightly reordered
		packet = append([]byte(nil), packet...)
		time.AfterFunc(c.Delay, func() { _, _ = target.device.Write(packet) })
		return
	}
	_, _ = target.device.Write(packet) // if the queue is full, the packet is lost
}

// Update calls f to modify the condition of the link from one address to another.
func (n *Network) Update(from, to netip.Addr, f func(*Condition)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.links == nil {
		n.links = map[link]*Condition{}
	}
	c := n.links[link{from, to}]
	if c == nil {
		c = &Condition{}
		n.links[link{from, to}] = c
	}
	f(c)
}

// Heal removes all cuts.
func (n *Network) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.links {
		c.Cut = false
	}
}

// forgeResets forges two packets that reset both sides of packet's TCP connection. It returns false if packet is
// not part of an established connection.
func forgeResets(packet []byte) (toTarget, toSender []byte, ok bool) {
	header := int(packet[0]&15) * 4
	const tcp, syn, rst, ack = 6, 2, 4, 16
	if packet[9] != tcp || len(packet) < header+20 {
		return nil, nil, false
	}
	segment := packet[header:]
	if flags := segment[13]; flags&(syn|rst) != 0 || flags&ack == 0 {
		return nil, nil, false
	}
	build := func(from, to, ports []byte, sequence []byte) []byte {
		b := make([]byte, 40)
		b[0], b[3], b[8], b[9] = 4<<4|5, 40, 64, tcp
		copy(b[12:], from)
		copy(b[16:], to)
		copy(b[20:], ports)
		copy(b[24:], sequence)
		b[32], b[33] = 5<<4, rst
		binary.BigEndian.PutUint16(b[10:], checksum(0, b[:20]))
		binary.BigEndian.PutUint16(b[36:], checksum(tcp+20, b[12:]))
		return b
	}
	source := packet[12:16]
	target := packet[16:20]
	return build(source, target, segment[:4], segment[4:8]),
		build(target, source, []byte{segment[2], segment[3], segment[0], segment[1]}, segment[8:12]), true
}

// checksum returns the internet checksum of an even number of bytes.
func checksum(sum uint32, b []byte) uint16 {
	for i := 0; i < len(b); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(b[i:]))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}

// Close disconnects all processes.
func (n *Network) Close() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	var errs []error
	for _, p := range n.ports {
		close(p.run)
		errs = append(errs, p.device.Close())
	}
	return errors.Join(errs...)
}
