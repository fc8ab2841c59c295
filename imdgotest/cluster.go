package imdgotest

import (
	"cmp"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
)

// maxWait limits each wait of a Cluster: for a leader, for ready nodes, for equal replicas, and
// for the end of a node. An election takes 1 to 3 s, and a busy machine makes it longer.
const maxWait = 30 * time.Second

// Option configures a [Cluster].
type Option func(*settings)

type settings struct {
	node      []imdgo.Option
	loopback  bool
	unstarted bool
	dataDir   string
}

// WithCacheOptions passes options to imdgo.New for every node. The Cluster itself sets the members, the bind
// address, the network, the clock and the logger. An option of With replaces the same option of the
// Cluster.
func WithCacheOptions(opts ...imdgo.Option) Option {
	return func(s *settings) { s.node = append(s.node, opts...) }
}

// WithLoopback connects the nodes over TCP connections within this machine. Default: in memory.
// A Cluster with WithLoopback does not work in a synctest bubble.
func WithLoopback() Option { return func(s *settings) { s.loopback = true } }

// WithManualStart makes [NewCluster] start no node. The test starts each node with [Cluster.Start].
func WithManualStart() Option { return func(s *settings) { s.unstarted = true } }

// WithDataDirs gives each node a data directory below dir, see imdgo.WithDataDir. A restarted node
// uses the directory of its predecessor. Default: everything is in memory.
func WithDataDirs(dir string) Option { return func(s *settings) { s.dataDir = dir } }

// Cluster is a cluster of imdgo nodes in this process, with a [Net] and a [Clock] of its own.
//
// The nodes that NewCluster starts are named n1, n2 and so on. A test can start further nodes under
// any other name with [Cluster.Start]. They join the cluster as new members.
//
// At the end of the test, the Cluster heals the network. It waits until all running nodes hold the
// same entries, and closes them. If the entries still differ after 30 s, the test fails. If the
// test has failed, the Cluster prints the last 4000 lines that the nodes have logged.
//
// A cluster that has lost its majority cannot make its nodes equal. If a test kills a majority, it
// must restart those nodes or stop the other nodes as well.
//
// All methods may be called concurrently. Start, Leader, Followers and WaitReady can end the test,
// as t.Fatal does. Call them on the goroutine of the test.
type Cluster struct {
	t        testing.TB
	settings settings
	members  []string // addresses
	network  *Net
	clock    *Clock
	logs     *recorder
	killed   sync.WaitGroup // until the killed nodes are closed

	mu    sync.Mutex // guards nodes and the stopped field of each node
	nodes map[string]*Node
}

// Node is one run of a node of a [Cluster]. After a restart, [Cluster.Node] returns another Node.
type Node struct {
	Name  string       // such as n1
	Cache *imdgo.Cache // closed when the node is stopped or killed

	stopped bool
}

func address(name string) string { return net.JoinHostPort(name, port) }

// Net returns the network of the nodes.
func (c *Cluster) Net() *Net { return c.network }

// Clock returns the clock of the nodes.
func (c *Cluster) Clock() *Clock { return c.clock }

func (c *Cluster) find(name string) (*Node, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n, ok := c.nodes[name]
	return n, ok
}

func (c *Cluster) isStopped(n *Node) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return n.stopped
}

// Node returns the latest run of a node. The node need not run any more.
func (c *Cluster) Node(name string) *Node {
	c.t.Helper()
	n, ok := c.find(name)
	if !ok {
		c.t.Fatalf("node %s: the test has not started it", name)
	}
	return n
}

// Nodes returns the running nodes, sorted by name: n2 comes before n10.
func (c *Cluster) Nodes() []*Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	var running []*Node
	for _, n := range c.nodes {
		if !n.stopped {
			running = append(running, n)
		}
	}
	slices.SortFunc(running, func(a, b *Node) int {
		return cmp.Or(cmp.Compare(len(a.Name), len(b.Name)), cmp.Compare(a.Name, b.Name))
	})
	return running
}

// port is the port of every node. The nodes have different hosts.
const port = "6701"
