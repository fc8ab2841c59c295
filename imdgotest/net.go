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

	ctx    context.Context // canceled by Close
	cancel context.CancelCauseFunc
	relays sync.WaitGroup

	mu        sync.Mutex // guards the fields below, and the contents of processes
	processes map[string]*process
	nics      map[string]*nic
	listeners map[string]*listener
	owners    map[string]string // maps each address to the node that last listened on it
	lastPort  int               // the last ephemeral port assigned
}

// process is one run of a node, from its first use of the network until Kill.
type process struct {
	name      string
	nic       *nic
	ctx       context.Context // canceled by Kill (cause errKilled) or Net.Close (cause net.ErrClosed)
	cancel    context.CancelCauseFunc
	conns     map[*conn]bool
	listeners map[*listener]bool
}

// errKilled is the cause with which Kill cancels a process's context.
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
		nics:     map[string]*nic{},
		lastPort: 49151, // just below the ephemeral range
	}
}

// process returns a node's current process, creating it if necessary. n.mu must be held.
func (n *Net) process(name string) *process {
	p, ok := n.processes[name]
	if !ok {
		p = &process{name: name, nic: n.nic(name), conns: map[*conn]bool{}, listeners: map[*listener]bool{}}
		p.ctx, p.cancel = context.WithCancelCause(n.ctx)
		n.processes[name] = p
	}
	return p
}

// resolve normalizes an address that node listens on or dials. An empty or unspecified host means the node
// itself.
func resolve(node, address string) (string, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return "", err
	}
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host = node
	}
	return net.JoinHostPort(host, port), nil
}

// newAddress returns an address with an unused port. n.mu must be held.
func (n *Net) newAddress(host string) string {
	n.lastPort++
	return net.JoinHostPort(host, strconv.Itoa(n.lastPort))
}

// owner returns the node that an address belongs to, even if nothing listens there now, so that a dial
// across a cut blocks instead of being refused.
func (n *Net) owner(address string) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if name, ok := n.owners[address]; ok {
		return name
	}
	host, _, _ := net.SplitHostPort(address) // validated by resolve
	return host
}

// addr is an address on a Net.
type addr string

func (a addr) Network() string { return "tcp" }

func (a addr) String() string { return string(a) }

var (
	errRefused = os.NewSyscallError("connect", syscall.ECONNREFUSED)
	errInUse   = os.NewSyscallError("bind", syscall.EADDRINUSE)

	// errCut makes dial retry, because the link was cut while it was connecting.
	errCut = errors.New("imdgotest: link cut")
)
