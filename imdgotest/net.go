package imdgotest

import (
	"context"
	"errors"
	"net"
	"os"
	"strconv"
	"sync"
	"syscall"
)

// A Net is a simulated network for the nodes of one cluster, with methods to inject faults. Each
// node accesses it through the view returned by [Net.Node]. Addresses such as "n1:6701" exist only
// within the Net and occupy no real port.
//
// A Net is safe for concurrent use. Severing a link is idempotent.
type Net struct {
	transport transport
	topology  *topology

	ctx    context.Context // ends with Close
	cancel context.CancelCauseFunc
	relays sync.WaitGroup

	mu        sync.Mutex // guards the fields below, and the contents of processes
	processes map[string]*process
	listeners map[string]*listener
	owners    map[string]string // the node that listened on an address last
	port      int               // the last port that the network chose
}

// process is one run of a node, from its first use of the network until Kill.
type process struct {
	name      string
	ctx       context.Context // ends with Kill or Net.Close, which is its cause
	cancel    context.CancelCauseFunc
	conns     map[*conn]bool
	listeners map[*listener]bool
}

// errKilled is the cause with which Kill ends the context of a process.
var errKilled = os.NewSyscallError("killed", syscall.ENETDOWN)

// NewNet returns an in-memory network. To use it in a synctest bubble, create it inside the bubble.
func NewNet() *Net { return newNet(memory{}) }

// NewLoopback returns a network that carries its traffic over loopback TCP connections. It cannot
// be used in a synctest bubble.
func NewLoopback() (*Net, error) {
	t, err := newLoopback()
	if err != nil {
		return nil, err
	}
	return newNet(t), nil
}

func newNet(t transport) *Net {
	ctx, cancel := context.WithCancelCause(context.Background())
	return &Net{
		transport: t, topology: newTopology(), ctx: ctx, cancel: cancel,
		processes: map[string]*process{}, listeners: map[string]*listener{}, owners: map[string]string{},
		port: 49151, // the private ports follow
	}
}

// process returns the current process of a node. The caller holds mu.
func (n *Net) process(name string) *process {
	p, ok := n.processes[name]
	if !ok {
		p = &process{name: name, conns: map[*conn]bool{}, listeners: map[*listener]bool{}}
		p.ctx, p.cancel = context.WithCancelCause(n.ctx)
		n.processes[name] = p
	}
	return p
}

// resolve completes an address that a node listens on or dials. An empty or unspecified host stands
// for the node itself.
func resolve(node, address string) (string, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return "", err
	}
	if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
		host = node
	}
	return net.JoinHostPort(host, port), nil
}

// newAddress returns an address with an unused port. The caller holds mu.
func (n *Net) newAddress(host string) string {
	n.port++
	return net.JoinHostPort(host, strconv.Itoa(n.port))
}

// owner returns the node that an address belongs to, also if no node listens there now. So a dial
// across a cut waits, and does not learn that no node listens.
func (n *Net) owner(address string) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if name, ok := n.owners[address]; ok {
		return name
	}
	host, _, _ := net.SplitHostPort(address) // resolve has checked it
	return host
}

// addr is an address on a Net.
type addr string

func (a addr) Network() string { return "tcp" }

func (a addr) String() string { return string(a) }

var (
	errRefused = os.NewSyscallError("connect", syscall.ECONNREFUSED)
	errInUse   = os.NewSyscallError("bind", syscall.EADDRINUSE)

	// errCut makes dial start again: the link was cut while the connection was made.
	errCut = errors.New("imdgotest: link cut")
)
